# Copies the shop's programs from the directory $1 to $2, which becomes their artifact.
set -eu
mkdir -p "$2"
cp -p "$1/shop-order" "$1/shop-payment" "$1/shop-stock" "$2"

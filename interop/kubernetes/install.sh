#!/usr/bin/env bash
# Installs the programs of the Kubernetes suite: Kubernetes from conda-forge into DIRECTORY/kubernetes, and the
# container runtime from Debian. Requires root, Go and micromamba. They take 1 GB, so ../install.sh leaves them out.
set -euo pipefail
prefix=$(realpath --canonicalize-missing "$1/kubernetes")
version=1.34.3

install_debian_packages() {
    local packages=(buildah busybox-static conntrack containerd containernetworking-plugins docker-registry iproute2
        iptables python3 runc skopeo tzdata)
    ! dpkg -s "${packages[@]}" >/dev/null 2>&1 || return 0
    # The registry's package would start a server on all addresses.
    [ ! -d /run/systemd/system ] || hash docker-registry 2>/dev/null || systemctl mask docker-registry
    apt-get update -qq
    # Debian's containerd conflicts with Docker's, which must not be removed.
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends --no-remove "${packages[@]}"
}

hash apt-get go micromamba
install_debian_packages &
if [ ! -e "$prefix/$version" ]; then
    rm -rf "$prefix"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
        kubernetes-{client,node,server}=$version coredns=1.8.4 docker-compose=5.5.1
    touch "$prefix/$version"
fi
# test_render.py reads the definitions of Gateway API from Go's cache.
go mod download sigs.k8s.io/gateway-api@v1.3.0
wait $!

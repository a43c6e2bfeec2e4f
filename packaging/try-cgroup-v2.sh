#!/usr/bin/env bash
# Boots Debian 13 in QEMU, without a network, and tests containers and limits on cgroup v2.
# Usage: try-cgroup-v2.sh SYNOD. Requires root, debootstrap and qemu-system-x86_64.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
root=$work/root
trap 'rm -rf --one-file-system "$work"' EXIT

packages=linux-image-cloud-amd64,systemd-sysv,dbus,libpam-systemd,crun,runc,iptables,uidmap,busybox-static
debootstrap --variant=minbase --include="$packages" trixie "$root" >"$work/debootstrap.log"

install --strip "$1" "$root/usr/bin/synod"
install "$here/cgroup-v2-guest.sh" "$root/test"
cp "$here/systemd/synod@.service" "$root/usr/lib/systemd/system/"
cp "$here/systemd/synod.service" "$root/usr/lib/systemd/user/"
mkfs.ext4 -qF -d "$root" "$work/disk" 3G
timeout 900 qemu-system-x86_64 -accel tcg -m 1G -nic none -nographic -no-reboot \
    -kernel "$root"/boot/vmlinuz-* -initrd "$root"/boot/initrd.img-* -drive "file=$work/disk,format=raw,if=virtio,cache=unsafe" \
    -append "root=/dev/vda rw console=ttyS0 quiet panic=-1 systemd.run=/test" </dev/null | tee "$work/console"
grep -q "all checks passed" "$work/console"

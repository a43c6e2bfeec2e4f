#!/usr/bin/env bash
# Usage: sandbox.sh DIRECTORY COMMAND...
#
# Runs a command in its own namespaces and cgroups, without a route out. Writes to system directories go to
# DIRECTORY. When the command ends, the kernel removes the remaining processes and mounts. Requires root.
set -eu

inside() {
    local dir=$1 hierarchies
    shift
    # New mounts start at this namespace's cgroups, so the kubelet cannot reach the machine's.
    hierarchies=$(findmnt --raw --noheadings --submounts --output TARGET,FSTYPE,FS-OPTIONS /sys/fs/cgroup)
    umount --recursive /sys
    mount -t sysfs sysfs /sys
    while read -r target type options; do
        mkdir -p "$target"
        mount -t "$type" -o "$options,rw" "$type" "$target"
    done <<<"$hierarchies"
    mount -t tmpfs -o mode=755 tmpfs /run
    mount -t tmpfs tmpfs /dev/shm
    for path in /etc /opt /usr/libexec /var; do
        mkdir -p "$dir/upper$path" "$dir/work$path"
        mount -t overlay -o "lowerdir=$path,upperdir=$dir/upper$path,workdir=$dir/work$path" overlay "$path"
    done
    mount --make-rshared /
    hostname box
    rm -f /etc/hosts /etc/resolv.conf
    echo '127.0.0.1 localhost box' >/etc/hosts
    touch /etc/resolv.conf
    ip link set lo up
    mkdir "$dir/home" "$dir/tmp"
    unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
    # This shell remains process 1, and reaps orphans.
    HOME=$dir/home TMPDIR=$dir/tmp "$@" &
    wait $!
}

create_cgroups() {
    local controllers path root group
    while IFS=: read -r _ controllers path; do
        root=/sys/fs/cgroup/${controllers#name=}
        [ -n "$controllers" ] || [ ! -d "$root/unified" ] || root+=unified
        group=$root$path/synod-test-$$
        mkdir "$group"
        cgroups+=("$group")
        [ "$controllers" != cpuset ] || cp "$group"/../cpuset.{cpus,mems} "$group"
    done </proc/self/cgroup
}

remove_cgroups() {
    for group in "${cgroups[@]}"; do
        # A cgroup is busy until its killed processes are gone.
        for _ in {1..100}; do
            find "$group" -depth -type d -delete 2>/dev/null && break
            sleep 0.1
        done
    done
}

if [ $$ = 1 ]; then
    inside "$@"
    exit
fi
cgroups=()
trap remove_cgroups EXIT
create_cgroups
(
    for group in "${cgroups[@]}"; do echo $BASHPID >"$group/cgroup.procs"; done
    exec unshare --cgroup --ipc --mount --net --pid --uts --kill-child --mount-proc bash "$0" "$@"
) &
trap 'kill -KILL $!' INT TERM
wait $!

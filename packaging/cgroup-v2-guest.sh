#!/usr/bin/env bash
# The checks of try-cgroup-v2.sh, which run inside the guest.
set -euo pipefail
trap 'echo "failed at line $LINENO: $BASH_COMMAND"; journalctl --sync' ERR
set -E

check_app() {
    mkdir -p ~/app && cd ~/app
    cat >app.toml <<'END'
app = "limits"

[service.web]
image = "oci:/image"
run = ["/busybox", "sh", "-c", "cp /sys/fs/cgroup/*.max / && exec httpd -f -p 80"]
ports.http = 80
resources = { memory = "64MiB", cpu = 0.5, pids = 50 }

[service.client]
kind = "task"
image = "oci:/image"
run = ["/busybox", "sh", "-c", "for file in memory cpu pids; do wget -qO- http://web/$file.max; done | xargs"]
needs = ["web"]

[profile.process.service.greedy]
kind = "task"
run = "/usr/bin/dd if=/dev/zero of=/dev/null bs=100M count=1"
resources.memory = "32MiB"
restart.tries = 1

[profile.container.service.greedy]
kind = "task"
image = "oci:/image"
run = "/busybox dd if=/dev/zero of=/dev/null bs=100M count=1"
resources.memory = "32MiB"
restart.tries = 1
END
    synod up --detach
    synod logs client
    if [ "$UID" = 0 ]; then
        # Outside a unit, systemd has not enabled the CPU controller.
        synod logs client | grep '67108864 50$'
        synod ps 2>&1 | grep 'not enforced for cpu'
    else
        synod logs client | grep '67108864 50000 100000 50'
    fi
    synod exec web -- /busybox true
    for profile in process container; do
        synod up --detach --profile "$profile" >/dev/null 2>&1 && false
        (synod why || true) | grep -i 'out of memory\|memory limit'
    done
    synod up --detach
}

if [ $# -gt 0 ]; then
    export XDG_RUNTIME_DIR=/run/user/$UID
    "$@"
    exit
fi
as() { systemd-run --quiet --wait --pipe --uid "$1" -p KillMode=process /test "${@:2}" </dev/null 2>&1 | cat; }

mkdir /image && cd /image
tar -cf layer -C /usr/bin busybox
echo '[{"Config": "config", "Layers": ["layer"]}]' >manifest.json
printf '{"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": ["sha256:%.64s"]}}' \
    "$(sha256sum layer)" >config
useradd --create-home shop
systemctl start systemd-logind systemd-user-sessions

echo "== root, without a unit, with runc"
as root env SYNOD_OCI_RUNTIME=runc /test check_app
as root synod down limits

echo "== the system unit"
systemctl start synod@shop
as shop check_app
systemctl restart synod@shop
as shop synod down limits
systemctl stop synod@shop

echo "== a user's own unit"
systemctl start "user@$(id -u shop)"
as shop systemctl --user start synod
as shop check_app
as shop systemctl --user restart synod
as shop synod down limits

test -z "$(find /sys/fs/cgroup -name 'synod-*')"
echo "all checks passed"
journalctl --sync

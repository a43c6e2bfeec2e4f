#!/usr/bin/env bash
# Installs the Debian package in a new Debian system, boots it without a network, and tests the units.
# Usage: try-systemd.sh DEB. Requires root, debootstrap and systemd-nspawn.
set -euo pipefail
deb=$(realpath "$1")
work=$(mktemp -d)
root=$work/root
machine=
trap 'shut_down; rm -rf --one-file-system "$work"' EXIT

eventually() {
    for _ in $(seq 600); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.1
    done
    echo "never came true: $*" >&2
    return 1
}
inside() {
    local init
    init=$(pgrep --parent "$machine" --exact systemd) || return
    nsenter --all --target "$init" env -i PATH=/usr/sbin:/usr/bin "$@"
}
# Runs a command like a login of that user, in a cgroup separate from the units.
as_shop() {
    inside systemd-run --quiet --wait --pipe --uid shop -p WorkingDirectory=/home/shop -p KillMode=process bash -ec "$1"
}
own_systemctl() { as_shop "XDG_RUNTIME_DIR=/run/user/\$UID systemctl --user $*"; }
boot() {
    systemd-nspawn --quiet --boot --directory "$root" --private-network --register=no --keep-unit \
        --console=passive >"$work/console.log" 2>&1 &
    machine=$!
    eventually inside systemctl is-active multi-user.target
}
shut_down() {
    [ -n "$machine" ] || return 0
    kill "$machine"
    wait "$machine" || true
    machine=
}
greets() { inside curl --silent --fail http://hello.localhost:8080 | grep -q '^Hello from api-'; }
instances() { as_shop 'synod ps --output json' | grep -o '"pid": *[0-9]*' | sort; }
is_back() { [ "$(inside systemctl show synod@shop | grep -cx -e NRestarts=1 -e SubState=running)" = 2 ]; }
member_pid() { inside systemctl show --property=MainPID synod-server; }
has_logged() { inside journalctl --unit synod-server --grep "$1"; }
check() {
    echo "== $1"
    shift
    "$@" || { inside journalctl --no-pager --lines 20; exit 1; }
}

debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,libpam-systemd,python3,curl,man-db \
    "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$root" >"$work/debootstrap.log"
cp "$deb" "$root/synod.deb"
boot
check "the package installs" inside dpkg --install /synod.deb
check "it has manual pages" inside man --where synod-up
check "the units are well-formed" inside systemd-analyze verify synod-server.service synod@shop.service

inside useradd --create-home --shell /bin/bash shop
check "the example runs" as_shop 'synod init --example && synod up --detach'
before=$(instances)
check "the unit takes over from a daemon that runs" inside systemctl enable --now synod@shop
check "a restart of the unit succeeds" inside systemctl restart synod@shop
check "and keeps the instances" test -n "$before" -a "$(instances)" = "$before"
check "the daemon is not restarted outside its unit" \
    as_shop 'synod daemon restart 2>&1 | grep "systemctl restart synod@shop"'
check "instances start in the unit" as_shop 'synod restart'
check "each in a control group of its own" inside sh -c "grep -h ^0:: /proc/*/cgroup | grep -E 'synod@shop.service/(daemon/)?synod-'"
before=$(instances)
check "the unit restarts with them in it" inside systemctl restart synod@shop
check "a daemon that is killed" inside systemctl kill --kill-whom=main --signal=KILL synod@shop
check "comes back" eventually is_back
check "to the same instances" test "$(instances)" = "$before"

inside mkdir /etc/systemd/system/synod@shop.service.d
inside tee /etc/systemd/system/synod@shop.service.d/public.conf >/dev/null <<END
[Service]
AmbientCapabilities=CAP_NET_BIND_SERVICE
Environment=SYNOD_WITHHOLD_BIND=1
Environment=SYNOD_GATEWAY_LISTEN=http://127.0.0.1:80,https://127.0.0.1:443
END
inside systemctl daemon-reload
check "the unit restarts with public listeners" inside systemctl restart synod@shop
check "a route with TLS is applied" as_shop \
    'printf "[route.tls]\nhost = \"shop.test\"\ntls = \"local\"\nto = \"web\"\n" >>app.toml && synod up --detach && synod restart'
check "port 80 redirects to port 443" eventually inside curl --silent --fail --insecure --location \
    --resolve shop.test:80:127.0.0.1 --resolve shop.test:443:127.0.0.1 http://shop.test/
for pid in $(instances | grep -o '[0-9]*$'); do
    check "an instance has no capability" inside grep -qx 'CapEff:.0*' "/proc/$pid/status"
done
inside sed -i 's/LISTEN=.*/LISTEN=/' /etc/systemd/system/synod@shop.service.d/public.conf
inside systemctl daemon-reload
check "the unit restarts without public listeners" inside systemctl restart synod@shop

check "a stopped unit" inside systemctl stop synod@shop
check "leaves the app serving" greets

check "a member starts" inside systemctl enable --now synod-server
check "and serves as soon as systemd says so" inside curl --silent --fail http://127.0.0.1:2379/health
check "root can look after it" inside synod --data-dir /var/lib/synod member list
member=$(member_pid)
check "it reloads" inside systemctl reload synod-server
check "says so" eventually has_logged "nothing to reload"
check "and runs on" test "$(member_pid)" = "$member"
inside sh -c 'echo ONCE=--force-new-cluster > /run/synod-server'
check "a flag for one start" inside systemctl restart synod-server
check "acts" eventually has_logged "forced the new cluster"
check "and is forgotten" inside test ! -e /run/synod-server
inside sh -c 'echo ONCE=--force-new-cluster --no-such-flag > /run/synod-server'
inside systemctl restart synod-server 2>/dev/null || true
check "a force that failed is forgotten too" inside test ! -s /run/synod-server
check "and the member starts without it" inside systemctl start synod-server

shut_down
boot
check "after a reboot the app is back" eventually greets
check "and the member" inside systemctl is-active synod-server

inside loginctl enable-linger shop
eventually own_systemctl is-active default.target
before=$(instances)
inside systemctl disable synod@shop
check "a user's own unit takes over" own_systemctl enable --now synod
check "and restarts" own_systemctl restart synod
check "with the same instances" test "$(instances)" = "$before"
check "the app goes down" as_shop 'synod down'
check "the package is removed" inside dpkg --purge synod

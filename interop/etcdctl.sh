#!/usr/bin/env bash
# Exercises etcdctl. The output must be identical for Synod and etcd, apart from ids and times.
# ETCDCTL_ENDPOINTS must point to a new cluster.

# Prints a command and its output.
ctl() {
    echo "\$ etcdctl $*"
    etcdctl "$@" 2>&1 || echo "(exit status $?)"
}

# Prints a command that queries one member, and its output.
ctl_one() {
    local member=${ETCDCTL_ENDPOINTS%%,*}
    ETCDCTL_ENDPOINTS=$member ctl "$@"
}

# Prints the first lines of a command that does not exit.
first() {
    local lines=$1 process
    shift
    echo "\$ etcdctl $*"
    coproc etcdctl "$@" 2>&1
    process=$COPROC_PID
    timeout 10 head -n "$lines" <&"${COPROC[0]}" || echo "(nothing more came)"
    { kill "$process" && wait "$process"; } 2>/dev/null
}

echo "== keys"
ctl put fruit/apple green
ctl put fruit/apple red --prev-kv
ctl put fruit/pear yellow -w json
ctl put fruit/plum blue
ctl put nothing --ignore-value
ctl put empty ""
ctl get fruit/apple
ctl get fruit/apple -w json
ctl get fruit/apple -w fields
ctl get fruit/apple --print-value-only
ctl get fruit/ --prefix --keys-only
ctl get fruit/ --prefix --limit 2 -w json
ctl get fruit/ --prefix --sort-by=VALUE --order=DESCEND
ctl get fruit/apple fruit/plum
ctl get fruit/pear --from-key
ctl get fruit/apple --rev=2
ctl get fruit/apple --rev=1000
ctl get fruit/apple --consistency=s --hex
ctl get missing -w json
ctl del fruit/plum --prev-kv
ctl del missing
ctl del fruit/ --prefix -w json

echo "== transactions"
ctl put balance 10
ctl txn <<< $'value("balance") = "10"\n\nput balance 5\nget balance\n\nput refused yes\n\n'
ctl txn -w json <<< $'value("balance") = "10"\n\nput balance 5\n\nget balance\ndel balance\n\n'
ctl txn <<< $'create("balance") = "0"\nmod("balance") > "3"\n\nput balance 1\n\nget balance --prefix\n\n'
ctl txn <<< $'version("balance") = "0"\n\nput balance 1\nput balance 2\n\n\n'

echo "== watches"
first 3 watch balance --rev=1
first 6 watch balance --rev=1 --prev-kv
first 1 watch "" --prefix --rev=2 -w json
first 4 watch balance --rev=1 -- sh -c 'echo "$ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY"'

echo "== leases"
ctl lease grant 600
lease=$(etcdctl lease grant 600 | cut -d' ' -f2)
ctl put session up --lease="$lease"
ctl get session -w json
ctl lease list
ctl lease timetolive "$lease" --keys
ctl lease timetolive "$lease" --keys -w json
ctl lease keep-alive --once "$lease"
ctl lease revoke "$lease"
ctl lease revoke "$lease"
ctl lease timetolive "$lease"
ctl lease keep-alive --once "$lease"
ctl get session
ctl put session up --lease="$lease"

echo "== locks and elections"
ctl lock door -- echo "the door is ours"
ctl lock door --ttl=5 -- sh -c 'exit 3'
first 1 lock door
first 2 elect office alice

echo "== history"
ctl compaction 5
ctl compaction 5
ctl compaction 1000
ctl get balance --rev=3
first 1 watch balance --rev=2
ctl compaction 7 --physical

echo "== maintenance"
ctl endpoint health | sort
ctl endpoint status -w json
ctl endpoint hashkv
ctl alarm list
ctl alarm disarm
ctl defrag
ctl_one snapshot save "$WORK/snapshot"

echo "== leadership"
follower=$(etcdctl endpoint status | grep -m 1 'false, false' | cut -d' ' -f2 | tr -d ,)
endpoints=$ETCDCTL_ENDPOINTS
(
    # etcdctl 3.5.1 reads the variable twice here, and rejects it as a duplicate.
    unset ETCDCTL_ENDPOINTS
    ctl move-leader "$follower" --endpoints "$endpoints"
    ctl move-leader 1234 --endpoints "$endpoints"
)
echo "leads now: $(etcdctl endpoint status | grep "$follower" | cut -d, -f5)"

echo "== members"
ctl member list
ctl member list -w json
# etcd accepts membership changes only after its members have been connected for a few seconds.
SECONDS=0
until etcdctl member add n4 --peer-urls=http://127.0.0.1:1 --learner 2>/dev/null; do
    [ "$SECONDS" -lt 20 ] || break
done
learner=$(etcdctl member list | grep 127.0.0.1:1, | cut -d, -f1)
ctl member add n5 --peer-urls=http://127.0.0.1:3 --learner
ctl member promote "$learner"
ctl member update "$learner" --peer-urls=http://127.0.0.1:2
ctl member remove "$learner"
ctl member remove "$learner"

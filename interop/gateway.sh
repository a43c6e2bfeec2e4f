#!/usr/bin/env bash
# Calls the JSON gateway with curl, as APISIX and Patroni use it: bytes are base64, 64-bit numbers are
# strings, and zero values are omitted. The output must be identical for Synod and etcd.
url=${ETCDCTL_ENDPOINTS%%,*}

# Prints the request, the response and its status.
ask() { # PATH [MESSAGE]
    echo "\$ $*"
    curl -sS -w '\n%{http_code} %{content_type}\n' "$url$1" ${2+-d "$2"}
}

# Both servers reject a malformed message, but with different error texts.
refused() {
    echo "\$ $*"
    curl -sS -o /dev/null -w '%{http_code}\n' "$url$1" -d "$2"
}

# Prints the first lines of a watch stream.
watch() { # LINES MESSAGE
    echo "\$ /v3/watch $2"
    coproc curl -sSN "$url/v3/watch" -d "$2"
    local process=$COPROC_PID
    timeout 10 head -n "$1" <&"${COPROC[0]}" || echo "(nothing more came)"
    { kill "$process" && wait "$process"; } 2>/dev/null
}

b64() { printf %s "$1" | base64; }
key=$(b64 /apisix/routes/1) prefix=$(b64 /apisix/routes/) end=$(b64 /apisix/routes0) value=$(b64 '{"uri":"/"}')

echo "== versions"
ask /version
curl -sS "$url/health"

echo "== keys"
ask /v3/kv/put "{\"key\":\"$key\",\"value\":\"$value\"}"
ask /v3/kv/put "{\"key\":\"$key\",\"value\":\"$value\",\"prev_kv\":true}"
ask /v3/kv/range "{\"key\":\"$key\"}"
ask /v3/kv/range "{\"key\":\"$prefix\",\"range_end\":\"$end\",\"limit\":10,\"serializable\":true}"
ask /v3/kv/range "{\"key\":\"$(b64 /missing)\"}"
ask /v3/kv/range "{\"key\":\"$key\",\"revision\":\"2\",\"unknown_field\":1}"
ask /v3/kv/range "{\"key\":\"$key\",\"revision\":1000}"
ask /v3/kv/range "{}"
refused /v3/kv/range "{"
refused /v3/kv/range '{"key":7}'
refused /v3/kv/nothing "{}"

echo "== transactions"
create="{\"key\":\"$key\",\"target\":\"CREATE\",\"create_revision\":\"0\"}"
put="{\"request_put\":{\"key\":\"$key\",\"value\":\"$value\"}}"
get="{\"request_range\":{\"key\":\"$key\"}}"
ask /v3/kv/txn "{\"compare\":[$create],\"success\":[$put],\"failure\":[$get]}"
ask /v3/kv/txn "{\"compare\":[{\"key\":\"$key\",\"target\":\"MOD\",\"result\":\"GREATER\",\"mod_revision\":1}],\"success\":[$put]}"
ask /v3/kv/txn "{\"success\":[$put,$put]}"

echo "== leases"
ask /v3/lease/grant '{"TTL":600,"ID":7}'
ask /v3/lease/grant '{"TTL":"600","ID":"7"}'
ask /v3/kv/put "{\"key\":\"$(b64 up)\",\"lease\":7}"
ask /v3/lease/keepalive '{"ID":7}'
ask /v3/lease/timetolive '{"ID":7,"keys":true}'
ask /v3/lease/revoke '{"ID":7}'
ask /v3/lease/revoke '{"ID":7}'
ask /v3/lease/keepalive '{"ID":7}'

echo "== watches"
watch 2 "{\"create_request\":{\"key\":\"$prefix\",\"range_end\":\"$end\",\"start_revision\":2,\"prev_kv\":true}}"
ask /v3/kv/deleterange "{\"key\":\"$prefix\",\"range_end\":\"$end\"}"
ask /v3/kv/compaction '{"revision":5}'
watch 2 "{\"create_request\":{\"key\":\"$prefix\",\"start_revision\":\"2\"}}"

echo "== cluster"
ask /v3/cluster/member/list "{}"
ask /v3/maintenance/status "{}"

//! Keys, transactions and sessions.

use serde_json::{Value, json};
use synod_member::MemberAnnouncement;
use synod_store::{KeyRange, Op, RangeRequest, SYNOD, Store, Txn};
use tokio::time::timeout;

use crate::fixture::{Fixture, TIMEOUT};

async fn create_session(f: &Fixture, body: &str) -> String {
    f.put("/v1/session/create", body).await.json()["ID"].as_str().unwrap().into()
}

#[tokio::test]
async fn keys_are_written_listed_and_deleted() {
    let f = Fixture::start().await;
    assert_eq!(f.get("/v1/kv/?keys").await.body, "[]");
    for (key, value) in [("a/b/c", ""), ("a/b/d", ""), ("a/%C3%BC?flags=18446744073709551615", "1")]
    {
        assert_eq!(f.put(&format!("/v1/kv/{key}"), value).await.body, "true");
    }
    let read = f.get("/v1/kv/a/%C3%BC").await;
    let index = read.index();
    let expected = json!([{
        "Key": "a/ü", "Value": "MQ==", "Flags": u64::MAX,
        "LockIndex": 0, "CreateIndex": index, "ModifyIndex": index,
    }]);
    assert_eq!(read.json(), expected);
    assert_eq!(f.get("/v1/kv/a/%C3%BC?raw").await.body, "1");
    assert_eq!(f.get("/v1/kv/a/?keys&separator=/").await.json(), json!(["a/b/", "a/ü"]));
    assert_eq!(f.put("/v1/kv/a/b/c?cas=0", "").await.body, "false");

    let blocked = f.block("/v1/kv/a/b?recurse").await;
    f.delete("/v1/kv/?recurse").await;
    let woken = blocked.await.unwrap();
    assert!(woken.status == 404 && woken.index() > index, "{woken:?}");
}

#[tokio::test]
async fn extra_slashes_are_ignored_in_reads_and_refused_in_writes() {
    let f = Fixture::start().await;
    f.put("/v1/kv/a/b", "1").await;
    f.put("/v1/kv/%2Fa/b", "2").await;
    assert_eq!(f.get("/v1/kv//a///b?raw").await.body, "1");
    assert_eq!(f.get("/v1/kv/%2Fa/b?raw").await.body, "2");
    assert_eq!(f.put("/v1/kv//c", "").await.status, 400);
    assert_eq!(f.delete("/v1/kv/a//?recurse").await.status, 400);
    assert_eq!(f.get("/v1/kv//?keys").await.json(), json!(["/a/b", "a/b"]));
}

#[tokio::test]
async fn largest_transaction_is_atomic() {
    let f = Fixture::start().await;
    // As on a server, the announcement raises the feature level, and with it the store's limits.
    f.member.announce(MemberAnnouncement { name: "node1".into(), ..MemberAnnouncement::default() });
    let large = Txn::new(vec![Op::Range(RangeRequest::new(SYNOD, KeyRange::key("a"))); 512]);
    let raised = async {
        while f.member.store().txn(large.clone()).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, raised).await.unwrap();

    let session = create_session(&f, "").await;
    let lock = |n| json!({"KV": {"Verb": "lock", "Key": format!("k{n}"), "Session": session}});
    let mut ops: Value = (0..128).map(lock).collect();
    ops[127] = json!({"KV": {"Verb": "check-not-exists", "Key": "k0"}});
    let failed = f.put("/v1/txn", &ops.to_string()).await;
    assert_eq!(failed.status, 409);
    assert_eq!(failed.json()["Errors"], json!([{"OpIndex": 127, "What": "key \"k0\" exists"}]));
    assert_eq!(f.get("/v1/kv/k0").await.status, 404);

    ops[127]["KV"]["Verb"] = "get".into();
    let applied = f.put("/v1/txn", &ops.to_string()).await.json();
    assert_eq!(applied["Results"][127]["KV"], f.get("/v1/kv/k0").await.json()[0]);
}

#[tokio::test]
async fn critical_check_ends_the_session_and_starts_the_lock_delay() {
    let f = Fixture::start().await;
    f.put("/v1/agent/check/register", r#"{"Name": "c", "TTL": "1h", "Status": "warning"}"#).await;
    let holder =
        create_session(&f, r#"{"Checks": ["c"], "Behavior": "delete", "LockDelay": 60}"#).await;
    let renew = format!("/v1/session/renew/{holder}");
    assert_eq!(f.put(&renew, "").await.json()[0]["LockDelay"], 60_000_000_000_u64);
    assert_eq!(f.put(&format!("/v1/kv/lock?acquire={holder}"), "").await.body, "true");

    let blocked = f.block("/v1/kv/lock").await;
    f.put("/v1/agent/check/fail/c", "").await;
    assert_eq!(blocked.await.unwrap().status, 404);
    assert_eq!(f.put(&renew, "").await.status, 404);
    let other = f.add_agent("node2").await;
    let next = create_session(&other, "").await;
    assert_eq!(other.put(&format!("/v1/kv/lock?acquire={next}"), "").await.body, "false");
    assert_eq!(f.get("/v1/session/node/node1").await.body, "[]");
}

#[tokio::test]
async fn invalid_writes_are_refused() {
    let f = Fixture::start().await;
    let too_many = Value::from(vec![json!({"KV": {"Verb": "set", "Key": "a"}}); 129]).to_string();
    for (path, body, status) in [
        ("kv/", "", 400),
        ("kv/a?cas=", "", 400),
        ("kv/a?cas=1&acquire=x", "", 400),
        ("kv/a?acquire=", "", 500),
        ("kv/a?acquire=00000000-0000-000%C3%BC", "", 500),
        ("kv/a", &"x".repeat((512 << 10) + 1), 413),
        (&format!("kv/{}", "x".repeat(4097)), "", 413),
        ("txn", &too_many, 413),
        ("txn", r#"[{"KV": {"Verb": "put", "Key": "a"}}]"#, 400),
        ("txn", r#"[{"KV": {"Verb": "set", "Key": "a", "Value": "?"}}]"#, 400),
        ("txn", r#"[{"Node": {"Verb": "get"}}]"#, 501),
        ("session/create", r#"{"TTL": "9s"}"#, 500),
        ("session/create", r#"{"Node": "unknown"}"#, 500),
        ("session/create", r#"{"ServiceChecks": [{"ID": "unknown"}]}"#, 500),
        ("session/create", r#"{"LockDelay": -1}"#, 400),
    ] {
        let reply = f.put(&format!("/v1/{path}"), body).await;
        assert_eq!(reply.status, status, "{path}: {reply:?}");
    }
    assert_eq!(f.get("/v1/kv/?keys").await.body, "[]");
    assert_eq!(f.put("/v1/kv/a", &"x".repeat(512 << 10)).await.body, "true");
}

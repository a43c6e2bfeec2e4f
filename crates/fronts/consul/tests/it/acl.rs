//! Tokens and policies.

use serde_json::{Value, json};
use synod_consul::AclConfig;

use crate::fixture::{Fixture, Reply};

pub(crate) const ROOT: &str = "the-management-token";
const ANONYMOUS: &str = "acl/token/00000000-0000-0000-0000-000000000002";
const READ_KEYS: &str = r#"key_prefix "" { policy = "read" }"#;

pub(crate) struct TestToken {
    path: String,
    policy_path: String,
    pub(crate) secret: String,
}

pub(crate) async fn start() -> Fixture {
    Fixture::with_acl(AclConfig { default_allow: false, management_token: Some(ROOT.into()) }).await
}

/// `request` is a method, a path after `/v1/`, and an optional body.
pub(crate) async fn call(fixture: &Fixture, token: &str, request: &str) -> Reply {
    let (method, rest) = request.split_once(' ').unwrap();
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    fixture.send(method, &format!("/v1/{path}"), &[("x-consul-token", token)], body).await
}

pub(crate) async fn ok(fixture: &Fixture, token: &str, request: &str) -> Value {
    let reply = call(fixture, token, request).await;
    assert_eq!(reply.status, 200, "{request}: {}", reply.body);
    reply.json()
}

pub(crate) async fn token_with_rules(fixture: &Fixture, name: &str, rules: &str) -> TestToken {
    let policy =
        ok(fixture, ROOT, &format!("PUT acl/policy {}", json!({ "Name": name, "Rules": rules })))
            .await;
    let token =
        ok(fixture, ROOT, &format!("PUT acl/token {}", json!({ "Policies": [{ "Name": name }] })))
            .await;
    TestToken {
        path: format!("acl/token/{}", text(&token["AccessorID"])),
        policy_path: format!("acl/policy/{}", text(&policy["ID"])),
        secret: text(&token["SecretID"]).into(),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[tokio::test]
async fn without_acls_tokens_are_ignored() {
    let fixture = Fixture::start().await;
    ok(&fixture, "anything", "PUT kv/a").await;
    let reply = fixture.put("/v1/acl/bootstrap", "").await;
    assert_eq!((reply.status, &*reply.body), (401, "ACL support disabled"));
}

#[tokio::test]
async fn bootstrap_works_once() {
    let fixture = Fixture::with_acl(AclConfig::default()).await;
    assert_eq!(fixture.put("/v1/kv/a", "").await.status, 403);
    let token = ok(&fixture, "", "PUT acl/bootstrap").await;
    let secret = text(&token["SecretID"]);
    let bearer = format!("Bearer {secret}");
    assert_eq!(
        fixture.send("PUT", "/v1/kv/a", &[("authorization", &bearer)], "").await.status,
        200
    );
    ok(&fixture, secret, &format!("DELETE acl/token/{}", text(&token["AccessorID"]))).await;
    assert_eq!(fixture.put("/v1/acl/bootstrap", "").await.status, 403);
}

#[tokio::test]
async fn a_token_can_be_read_written_back_and_cloned() {
    let fixture = start().await;
    let create =
        r#"PUT acl/token {"ExpirationTTL":"1h","ServiceIdentities":[{"ServiceName":"web"}]}"#;
    let token = ok(&fixture, ROOT, create).await;
    assert_eq!(ok(&fixture, text(&token["SecretID"]), "GET acl/token/self").await, token);
    let path = format!("acl/token/{}", text(&token["AccessorID"]));
    let read = ok(&fixture, ROOT, &format!("GET {path}")).await;
    assert_eq!(read["SecretID"], "<hidden>");
    assert_eq!(ok(&fixture, ROOT, "GET acl/tokens?servicename=web").await, json!([read]));
    assert_eq!(ok(&fixture, ROOT, &format!("PUT {path} {read}")).await, read);

    let clone = ok(&fixture, ROOT, &format!("PUT {path}/clone")).await;
    assert_eq!(text(&clone["ExpirationTime"]), token["ExpirationTime"]);
    for (name, status) in [("web", 200), ("db", 403)] {
        let request = format!("PUT agent/service/register {}", json!({ "Name": name }));
        assert_eq!(call(&fixture, text(&clone["SecretID"]), &request).await.status, status);
    }
}

#[tokio::test]
async fn the_anonymous_token_follows_its_policies() {
    let fixture = start().await;
    let token = token_with_rules(&fixture, "keys", READ_KEYS).await;
    let list = fixture.block(&format!("/v1/acl/tokens?token={ROOT}")).await;
    ok(&fixture, ROOT, &format!(r#"PUT {ANONYMOUS} {{"Policies":[{{"Name":"keys"}}]}}"#)).await;
    assert_eq!(list.await.unwrap().json()[0]["Policies"][0]["Name"], "keys");
    assert_eq!(fixture.get("/v1/kv/a").await.status, 404);
    ok(&fixture, ROOT, &format!("DELETE {}", token.policy_path)).await;
    assert_eq!(fixture.get("/v1/kv/a").await.status, 403);
}

#[tokio::test]
async fn a_blocked_query_does_not_outlive_its_permission() {
    let fixture = start().await;
    let rules = format!(r#"{READ_KEYS} service_prefix "" {{ policy = "read" }}"#);
    for (path, write) in [
        ("kv/a?raw", "PUT kv/a classified"),
        ("kv/b?keys", "PUT kv/b/classified"),
        ("catalog/services?stale", r#"PUT agent/service/register {"Name":"classified"}"#),
    ] {
        let token = token_with_rules(&fixture, "reader", &rules).await;
        let query = fixture.block(&format!("/v1/{path}&token={}", token.secret)).await;
        ok(&fixture, ROOT, &format!("DELETE {}", token.policy_path)).await;
        assert_eq!(call(&fixture, ROOT, write).await.status, 200);
        assert!(!query.await.unwrap().body.contains("classified"), "{path}");
    }
}

#[tokio::test]
async fn invalid_changes_are_refused() {
    let fixture = start().await;
    let token = token_with_rules(&fixture, "keys", READ_KEYS).await;
    let index = call(&fixture, ROOT, "GET acl/tokens").await.index();
    for (request, status, message) in [
        (r#"PUT acl/policy {"Name":"KEYS"}"#, 400, "already exists"),
        (r#"PUT acl/policy {"Name":"a b"}"#, 400, "policy name"),
        (r#"PUT acl/policy {"Name":"a","Rules":"key {"}"#, 400, "line 1"),
        (r#"PUT acl/policy {"Name":"a","Datacenters":["dc2"]}"#, 400, "datacenter"),
        (r#"PUT acl/token {"Policies":[{"Name":"a"}]}"#, 400, "No such"),
        (r#"PUT acl/token {"SecretID":"short"}"#, 400, "UUID"),
        (r#"PUT acl/token {"SecretID":"$SECRET"}"#, 400, "in use"),
        (r#"PUT acl/token {"ExpirationTTL":"1s"}"#, 400, "1 minute"),
        (r#"PUT acl/token {"Roles":[{"Name":"a"}]}"#, 501, "Roles"),
        (r#"PUT $TOKEN {"SecretID":"other"}"#, 400, "cannot change"),
        (r#"PUT $TOKEN {"ExpirationTTL":"1h"}"#, 400, "cannot change"),
        ("PUT $TOKEN", 400, "body"),
        ("DELETE acl/token/$SECRET", 400, "AccessorID"),
        ("DELETE acl/policy/name/keys", 400, "UUID"),
        (&format!("DELETE {ANONYMOUS}"), 400, "built-in"),
        ("POST acl/login", 501, "login"),
        ("GET acl/roles", 501, "roles"),
    ] {
        let request = request.replace("$SECRET", &token.secret).replace("$TOKEN", &token.path);
        let reply = call(&fixture, ROOT, &request).await;
        assert!(reply.status == status && reply.body.contains(message), "{request}: {reply:?}");
    }
    assert_eq!(call(&fixture, ROOT, "GET acl/tokens").await.index(), index);
}

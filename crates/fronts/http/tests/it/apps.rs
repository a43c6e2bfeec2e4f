//! Tests of the app routes.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use http::{Method, StatusCode};
use serde_json::{Value, json};
use synod_registry::{AddressKey, AddressStore, StableAddress};

use crate::fixture::{ApiFixture, BodyEnd, empty_request, shop};

fn actions(plan: &Value) -> Vec<(String, String)> {
    let rows = plan["rows"].as_array().expect("a plan has rows");
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    rows.iter().map(|row| (text(&row["name"]), text(&row["change"]["action"]))).collect()
}

fn desired(status: &Value, service: &str) -> Value {
    let services = status["services"].as_array().expect("a status has services");
    let found = services.iter().find(|row| row["name"] == service);
    found.expect("the service is there")["desired"].clone()
}

#[tokio::test]
async fn plan_previews_apply() {
    let fixture = ApiFixture::new().await;
    let body = json!({ "app": shop(), "builds": {}, "orphan_after_ms": null, "force": false });
    let mut planned = fixture.post("/v1/plan", &body).await.json();
    let create = |name: &str| (name.to_owned(), "create".to_owned());
    assert_eq!(actions(&planned), [create("stock"), create("web"), create("main")]);
    fixture.get("/v1/apps/shop").await.problem(404, "app-not-found");
    planned["release"] = json!(1);
    assert_eq!(fixture.post("/v1/apply", &body).await.json(), planned);
    let status = fixture.get("/v1/apps/shop").await.json();
    assert_eq!((&status["app"], &status["path"]), (&json!("shop"), &json!("/srv/shop/app.toml")));
    assert_eq!(desired(&status, "web"), "run");
    let apps = fixture.get("/v1/apps").await.json();
    assert_eq!(apps.as_array().map(Vec::len), Some(1), "{apps}");
    assert_eq!(apps[0]["app"], "shop");
    let again = fixture.post("/v1/apply", &body).await.json();
    assert!(actions(&again).iter().all(|(_, action)| action == "unchanged"), "{again}");
}

#[tokio::test]
async fn rejects_name_used_by_other_manifest() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let mut other = shop();
    other["path"] = json!("/srv/other/app.toml");
    let problem =
        fixture.post("/v1/apply", &json!({ "app": other })).await.problem(409, "SYN-0002");
    assert_eq!(problem["type"], "urn:synod:problem:app-name-taken");
    let detail = problem["detail"].as_str().expect("text");
    assert!(detail.contains("/srv/shop/app.toml") && detail.contains("/srv/other"), "{detail}");
}

#[tokio::test]
async fn rejects_unknown_user() {
    let fixture = ApiFixture::new().await;
    let mut app = shop();
    app["services"]["web"]["user"] = json!("no-such-user");
    let problem =
        fixture.post("/v1/apply", &json!({ "app": app })).await.problem(422, "unsupported");
    let detail = problem["detail"].as_str().expect("text");
    assert!(detail.starts_with("service web: there is no user no-such-user"), "{detail}");
    fixture.get("/v1/apps/shop").await.problem(404, "app-not-found");
}

#[tokio::test]
async fn stops_and_restarts_services() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let stopped = fixture.send(Method::POST, "/v1/apps/shop/services/web/stop").await;
    assert_eq!(stopped.status, StatusCode::ACCEPTED);
    assert_eq!(stopped.json(), json!({ "services": ["web"] }));
    assert_eq!(desired(&fixture.get("/v1/apps/shop").await.json(), "web"), "stop");
    let all = fixture.send(Method::POST, "/v1/apps/shop/restart").await.json();
    assert_eq!(all, json!({ "services": ["stock"] }), "a stopped service stays stopped");
    let one = fixture.send(Method::POST, "/v1/apps/shop/services/web/restart").await.json();
    assert_eq!(one, json!({ "services": ["web"] }));
    assert_eq!(desired(&fixture.get("/v1/apps/shop").await.json(), "web"), "run");
}

#[tokio::test]
async fn not_found_suggests_similar_name() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    for (method, target) in [
        (Method::GET, "/v1/apps/shopp"),
        (Method::GET, "/v1/apps/shopp/watch"),
        (Method::DELETE, "/v1/apps/shopp"),
        (Method::POST, "/v1/apps/shopp/restart"),
        (Method::POST, "/v1/apps/shopp/services/web/stop"),
    ] {
        let problem = fixture.send(method, target).await.problem(404, "app-not-found");
        assert_eq!(problem["detail"], "there is no app `shopp`; did you mean `shop`?", "{target}");
    }
    for verb in ["restart", "stop"] {
        let target = format!("/v1/apps/shop/services/stok/{verb}");
        let problem = fixture.send(Method::POST, &target).await.problem(404, "service-not-found");
        assert_eq!(problem["detail"], "there is no service `stok`; did you mean `stock`?");
    }
}

#[tokio::test]
async fn rejects_changes_during_removal() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let down = fixture.send(Method::DELETE, "/v1/apps/shop").await;
    assert_eq!(down.status, StatusCode::ACCEPTED);
    assert_eq!(down.json(), json!({ "services": ["stock", "web"] }));
    assert_eq!(fixture.get("/v1/apps/shop").await.json()["state"], "remove");
    let restart = fixture.send(Method::POST, "/v1/apps/shop/restart").await;
    restart.problem(409, "app-being-removed");
}

#[tokio::test]
async fn watch_streams_changes_until_removal() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let mut watch = fixture.open(empty_request(Method::GET, "/v1/apps/shop/watch")).await;
    assert_eq!(watch.status, StatusCode::OK);
    assert_eq!(watch.headers["content-type"], "application/x-ndjson");
    let first = watch.next_json().await.expect("initial status");
    assert_eq!(desired(&first, "web"), "run");
    fixture.jobs().stop("shop", "web").await.expect("stopped");
    let second = watch.next_json().await.expect("a change");
    assert_eq!(desired(&second, "web"), "stop");
    assert!(second["revision"].as_u64() > first["revision"].as_u64());
    fixture.jobs().down("shop").await.expect("is taken down");
    assert_eq!(watch.next_json().await.expect("a change")["state"], "remove");
    fixture.delete_app("shop").await;
    assert_eq!(watch.next_json().await, Err(BodyEnd::Clean));
}

#[tokio::test]
async fn shutdown_aborts_watch() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let mut watch = fixture.open(empty_request(Method::GET, "/v1/apps/shop/watch")).await;
    watch.next_json().await.expect("initial status");
    let aborted_tasks = fixture.shutdown().await;
    assert_eq!(aborted_tasks.0, Vec::<&str>::new());
    assert_eq!(watch.next_json().await, Err(BodyEnd::Aborted));
}

#[tokio::test]
async fn environment_lists_bound_addresses() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    let key = AddressKey::service("shop", "stock", "http");
    let address = StableAddress::from(SocketAddr::from((Ipv4Addr::LOCALHOST, 20_001)));
    let addresses = AddressStore::for_node(Arc::new(fixture.store.clone()), "local");
    addresses.put(&key, address).await.expect("written");
    let environment = fixture.get("/v1/apps/shop/environment").await.json();
    let expected = json!({
        "STOCK_HOST": "127.0.0.1", "STOCK_PORT": "20001", "STOCK_URL": "http://127.0.0.1:20001",
    });
    assert_eq!(environment, expected);
    let stock = &fixture.get("/v1/apps/shop/addresses").await.json()["stock"];
    assert_eq!(*stock, json!({ "http": "http://127.0.0.1:20001" }));
    fixture.get("/v1/apps/nobody/environment").await.problem(404, "app-not-found");
}

#[tokio::test]
async fn returns_applied_manifest() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    assert_eq!(fixture.get("/v1/apps/shop/manifest").await.json(), json!({ "app": shop() }));
    fixture.get("/v1/apps/nobody/manifest").await.problem(404, "app-not-found");
}

#[tokio::test]
async fn rejects_newer_manifest_format() {
    let fixture = ApiFixture::new().await;
    let response = fixture.post("/v1/apply", &json!({ "format": 999, "app": shop() })).await;
    let problem = response.problem(422, "unsupported");
    let detail = problem["detail"].as_str().expect("text");
    assert!(detail.contains("synod daemon restart"), "{detail}");
    fixture.get("/v1/apps/shop").await.problem(404, "app-not-found");
}

#[tokio::test]
async fn requires_and_hides_caller_environment() {
    let fixture = ApiFixture::new().await;
    let mut app = shop();
    let reference = json!({ "env": { "name": "SHOP_KEY", "default": null } });
    app["services"]["web"]["env"]["KEY"] = json!({ "segments": [reference] });
    app["services"]["web"]["env_files"] = json!(["/srv/shop/web.env"]);
    let apply = async |caller_env: Value| {
        fixture.post("/v1/apply", &json!({ "app": app, "surroundings": caller_env })).await
    };
    let assert_rejected = async |caller_env: Value, expected: &str| {
        let problem = apply(caller_env).await.problem(422, "invalid-body");
        assert!(problem["detail"].as_str().expect("text").contains(expected), "{problem}");
    };
    assert_rejected(Value::Null, "service web refers to ${env.SHOP_KEY}, which is not set").await;
    let environment = json!({ "SHOP_KEY": "hush" });
    assert_rejected(json!({ "environment": environment }), "`surroundings.env_files.web`").await;
    fixture.get("/v1/apps/shop").await.problem(404, "app-not-found");

    let files = json!({ "web": { "MORE": "hush" } });
    let plan = apply(json!({ "environment": environment, "env_files": files })).await.json();
    let status = fixture.get("/v1/apps/shop").await.json();
    assert!(!format!("{plan}{status}").contains("hush"), "{plan}{status}");
}

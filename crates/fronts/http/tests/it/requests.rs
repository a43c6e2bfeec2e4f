//! Tests of invalid requests, health and version.

use http::{Method, Request};
use http_body_util::Full;
use serde_json::{Value, json};

use crate::fixture::{ApiFixture, empty_request, shop};

#[tokio::test]
async fn reports_health_and_version() {
    let fixture = ApiFixture::new().await;
    let health = fixture.get("/v1/health").await.json();
    assert_eq!((&health["pid"], &health["gateway_port"]), (&json!(4711), &json!(8080)));
    assert_eq!(fixture.get("/v1/version").await.json(), json!({ "version": "1.2.3" }));
}

#[tokio::test]
async fn unknown_endpoints_and_methods_are_problems() {
    let fixture = ApiFixture::new().await;
    let problem = fixture.get("/v1/nothing").await.problem(404, "endpoint-not-found");
    assert_eq!(problem["type"], "urn:synod:problem:endpoint-not-found");
    let response = fixture.send(Method::PUT, "/v1/apps").await;
    assert_eq!(response.headers["allow"], "GET,HEAD");
    response.problem(405, "method-not-allowed");
}

#[tokio::test]
async fn distinguishes_malformed_from_invalid_body() {
    let fixture = ApiFixture::new().await;
    for endpoint in ["/v1/plan", "/v1/apply"] {
        let problem =
            fixture.post_text(endpoint, "{\"app\": ").await.problem(400, "malformed-body");
        assert!(problem["detail"].as_str().expect("text").contains("column 8"), "{problem}");
        fixture.post_text(endpoint, "").await.problem(400, "malformed-body");
        let problem = fixture.post(endpoint, &json!({})).await.problem(422, "invalid-body");
        assert!(problem["detail"].as_str().expect("text").contains("`app`"), "{problem}");
        let body = json!({ "app": shop(), "apps": 1 });
        let problem = fixture.post(endpoint, &body).await.problem(422, "invalid-body");
        assert!(problem["detail"].as_str().expect("text").contains("`apps`"), "{problem}");
        let untyped = Request::post(endpoint).header("host", "localhost");
        let untyped = untyped.body(Full::from("{}")).expect("well-formed");
        let response = fixture.open(untyped).await.read_to_end().await;
        response.problem(415, "unsupported-media-type");
    }
    assert_eq!(fixture.get("/v1/apps").await.json(), json!([]));
}

#[tokio::test]
async fn rejects_oversized_body() {
    let fixture = ApiFixture::new().await;
    let mut app = shop();
    app["services"]["web"]["env"] = json!({ "BIG": { "segments": [
        { "literal": "x".repeat(4 << 20) }
    ] } });
    let problem =
        fixture.post("/v1/apply", &json!({ "app": app })).await.problem(413, "body-too-large");
    assert_eq!(problem["detail"], "the request body exceeds 4 MiB");
}

#[tokio::test]
async fn rejects_invalid_apps() {
    fn app(change: impl FnOnce(&mut Value)) -> Value {
        let mut app = shop();
        change(&mut app);
        app
    }
    let fixture = ApiFixture::new().await;
    for (app, expected) in [
        (app(|app| app["name"] = json!("../up")), "\"../up\" is not a valid app name"),
        (app(|app| app["name"] = json!("a/b")), "\"a/b\" is not a valid app name"),
        (app(|app| app["services"]["web"]["name"] = json!("other")), "mismatched name \"other\""),
        (app(|app| app["services"]["web"]["dir"] = json!("here")), "absolute path"),
        (app(|app| app["services"]["web"]["run"] = json!([])), "must run something"),
        (
            app(|app| app["services"]["web"]["ports"][0]["name"] = json!("")),
            "not a valid port name",
        ),
        (
            app(|app| app["services"]["web"]["needs"][0]["service"] = json!("gone")),
            "service web needs \"gone\"",
        ),
        (
            app(|app| app["routes"]["main"]["to"][0]["service"] = json!("gone")),
            "route main leads to \"gone\"",
        ),
    ] {
        let response = fixture.post("/v1/apply", &json!({ "app": app })).await;
        let problem = response.problem(422, "invalid-body");
        let detail = problem["detail"].as_str().expect("text");
        assert!(detail.contains(expected), "expected {expected:?} in {detail:?}");
    }
    assert_eq!(fixture.get("/v1/apps").await.json(), json!([]));
}

#[tokio::test]
async fn rejects_path_traversal() {
    let fixture = ApiFixture::new().await;
    fixture.apply_shop().await;
    for app in ["..", "%2e%2e", "a%2Fb", "..%2F..", "Shop", "a%00", "%FF", "shop%20"] {
        for (method, rest) in [
            (Method::GET, ""),
            (Method::GET, "/watch"),
            (Method::GET, "/logs"),
            (Method::DELETE, ""),
        ] {
            let target = format!("/v1/apps/{app}{rest}");
            let response = fixture.open(empty_request(method, &target)).await.read_to_end().await;
            assert_eq!(response.status.as_u16(), 404, "{target}: {response:?}");
        }
    }
    let stop = fixture.send(Method::POST, "/v1/apps/shop/services/..%2Fx/stop").await;
    stop.problem(404, "service-not-found");
}

#[tokio::test]
async fn health_lists_rejected_routes() {
    let fixture = ApiFixture::new().await;
    let health = fixture.get("/v1/health").await.json();
    let expected =
        serde_json::json!([{ "object": "route shop/web", "reason": "its host is taken" }]);
    assert_eq!(health["rejected"], expected);
}

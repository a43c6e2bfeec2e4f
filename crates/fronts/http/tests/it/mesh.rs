//! Tests of the mesh's report and metrics.

use serde_json::json;
use synod_mesh::{EdgeKey, EdgeVerdict, MeshEdge};

use crate::fixture::{ApiFixture, app_json};

fn edge(caller: &str, target: &str, port: &str) -> MeshEdge {
    let [caller, target, port] = [caller, target, port].map(str::to_owned);
    let key = EdgeKey { caller, target, port, verdict: EdgeVerdict::Denied, ..EdgeKey::default() };
    MeshEdge { key, count: 2, ..MeshEdge::default() }
}

async fn apply(fixture: &ApiFixture, app: &str, rules: &str) {
    let text = format!(
        "app = '{app}'\nmesh = true\n{rules}\n[service.web]\nrun = 'x'\nports.http = 'auto'"
    );
    let applied = fixture.post("/v1/apply", &json!({ "app": app_json(&text) })).await;
    assert!(applied.status.is_success(), "{applied:?}");
}

#[tokio::test]
async fn judges_each_call_by_the_current_rules_of_its_target() {
    let fixture = ApiFixture::new().await;
    fixture.api.observe_mesh(|| {
        vec![edge("blog/web", "shop/web", "http"), edge("node.a", "other/web", "http")]
    });
    apply(&fixture, "shop", "").await;
    apply(&fixture, "blog", "").await;
    let shop = fixture.get("/v1/apps/shop/mesh").await.json();
    assert_eq!(shop["rules"], json!({ "web": { "is_derived": true, "allow": ["web"] } }));
    assert_eq!(shop["suggestion"]["allow"], json!({ "web": ["web", "blog/web :http"] }));
    let blog = fixture.get("/v1/apps/blog/mesh").await.json();
    assert_eq!((&blog["edges"], &blog["edges"][1]), (&shop["edges"], &json!(null)));
    assert_eq!(blog["edges"][0]["lacks_rule"], true);
    assert_eq!(blog["suggestion"]["allow"], json!({}));

    apply(&fixture, "shop", shop["suggestion"]["toml"].as_str().expect("text")).await;
    assert_eq!(fixture.get("/v1/apps/blog/mesh").await.json()["edges"][0]["lacks_rule"], false);
    fixture.get("/v1/apps/other/mesh").await.problem(404, "app-not-found");
}

#[tokio::test]
async fn metrics_name_no_outside_host() {
    let fixture = ApiFixture::new().await;
    fixture.api.observe_mesh(|| {
        vec![edge("shop/web", "a.example.org", "80"), edge("shop/web", "b.example.org", "443")]
    });
    let page = String::from_utf8(fixture.get("/metrics").await.body.into()).expect("text");
    let line = r#"synod_mesh_calls_total{caller="shop/web",target="outside",verdict="denied"} 4"#;
    assert!(page.lines().any(|found| found == line) && !page.contains("example"), "{page}");
}

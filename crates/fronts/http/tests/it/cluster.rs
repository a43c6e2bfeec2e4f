//! Tests of the cluster routes on a single member.

use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::fixture::ApiFixture;

async fn members(fixture: &ApiFixture) -> Vec<Value> {
    let response = fixture.get("/v1/members").await;
    assert_eq!(response.status, StatusCode::OK, "{response:?}");
    response.json()["members"].as_array().expect("a list").clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn adds_and_removes_members() {
    let fixture = ApiFixture::new().await;
    let status = fixture.get("/v1/status").await.json();
    assert_eq!(status["leader"], status["id"]);
    assert_eq!(members(&fixture).await.len(), 1);

    let body = json!({ "peer_urls": ["http://10.0.0.4:2380"], "learner": true });
    let added = fixture.post("/v1/members", &body).await;
    assert_eq!(added.status, StatusCode::CREATED, "{added:?}");
    let id = added.json()["id"].as_str().expect("an id").to_owned();
    assert_eq!(members(&fixture).await.len(), 2);
    let again = fixture.post("/v1/members", &body).await;
    again.problem(409, "member-conflict");
    let early = fixture.send(Method::POST, &format!("/v1/members/{id}/promote")).await;
    early.problem(409, "SYN-0013");

    let removed = fixture.send(Method::DELETE, &format!("/v1/members/{id}")).await;
    assert_eq!(removed.status, StatusCode::NO_CONTENT, "{removed:?}");
    let gone = fixture.send(Method::DELETE, &format!("/v1/members/{id}")).await;
    gone.problem(404, "member-not-found");
    assert_eq!(members(&fixture).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_membership_changes() {
    let fixture = ApiFixture::new().await;
    let own_id = members(&fixture).await[0]["id"].as_str().expect("an id").to_owned();
    let last = fixture.send(Method::DELETE, &format!("/v1/members/{own_id}")).await;
    last.problem(409, "SYN-0013");
    let invalid_id = fixture.send(Method::DELETE, "/v1/members/x").await;
    invalid_id.problem(404, "member-not-found");
    let body = json!({ "peer_urls": ["nowhere"] });
    let invalid_url = fixture.post("/v1/members", &body).await;
    invalid_url.problem(422, "invalid-body");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_has_content_length() {
    let fixture = ApiFixture::new().await;
    let response = fixture.get("/v1/snapshot").await;
    assert_eq!(response.status, StatusCode::OK);
    let len: usize = response.headers["content-length"].to_str().unwrap().parse().unwrap();
    assert!(len > 100 && response.body.len() == len, "content-length is {len}");
}

/// The member has not announced its feature level, so the cluster is at level 1.
#[tokio::test(flavor = "multi_thread")]
async fn revision_skip_requires_feature_level_2() {
    let fixture = ApiFixture::new().await;
    assert_eq!(fixture.get("/v1/status").await.json()["feature_level"], 1);
    let refused = fixture.post("/v1/revision", &json!({ "past": 1000 })).await;
    let detail = refused.problem(422, "unsupported")["detail"].to_string();
    assert!(detail.contains("needs feature level 2, and the cluster has 1"), "{detail}");
    let too_large = fixture.post("/v1/revision", &json!({ "past": u64::MAX })).await;
    too_large.problem(422, "invalid-body");
}

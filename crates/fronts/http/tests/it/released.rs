//! Replays requests of the first release's CLI, and compares the responses with
//! `testdata/released`.

use std::fs;
use std::path::Path;

use http::Method;
use serde_json::{Value, json};
use synod_store::{Op, Put, SYNOD, Store, Txn};

use crate::fixture::{ApiFixture, empty_request};

fn released(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../testdata/released").join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Removes store revisions, which may differ between releases.
fn without_revision(mut response: Value) -> Value {
    if let Value::Object(fields) = &mut response {
        fields.remove("revision");
        fields.remove("index");
    }
    response
}

/// Hides a deliberate change: an apply now retries failed services, which the first release
/// reported as unchanged.
fn without_retries(mut response: Value) -> Value {
    let rows = response.get_mut("rows").and_then(Value::as_array_mut);
    for row in rows.into_iter().flatten() {
        if row["change"] == json!({"action": "restart", "why": "retrying after a failure"}) {
            row["change"] = json!({"action": "unchanged"});
        }
    }
    response
}

/// Blanks human-readable text, which may be reworded.
fn without_text(value: Value) -> Value {
    let field = |(name, value): (String, Value)| {
        let is_text = value.is_string() && ["detail", "reason", "title", "why"].contains(&&*name);
        (name, if is_text { json!("") } else { without_text(value) })
    };
    match value {
        Value::Array(items) => items.into_iter().map(without_text).collect(),
        Value::Object(fields) => Value::Object(fields.into_iter().map(field).collect()),
        other => other,
    }
}

/// Fills the store with the running app `shop`, as the first release stored it.
pub(crate) async fn fill(fixture: &ApiFixture) {
    for line in released("running.txt").lines() {
        let (key, value) = line.split_once(' ').expect("a key and a value");
        // The first release stored addresses without a node. The gateway migrates them at startup,
        // but this fixture has no gateway.
        let key = key.replacen("addresses/", "node-addresses/local/", 1);
        let put = Put::new(SYNOD, key, value);
        fixture.store.txn(Txn::new(vec![Op::Put(put)])).await.expect("written");
    }
}

#[tokio::test]
async fn responses_match_first_release() {
    let fixture = ApiFixture::on_node("local-a8c7b35f", true).await;
    fill(&fixture).await;
    let text = released("rest.txt");
    // Order matters, because the last requests change the app.
    for request in [
        "GET /v1/apps 200",
        "GET /v1/apps/shop 200",
        "GET /v1/apps/shop/environment 200",
        "GET /v1/apps/nothing 404",
        "GET /v1/services 200",
        "POST /v1/plan 200",
        "POST /v1/apply 200",
        "POST /v1/apps/shop/services/late/stop 202",
        "POST /v1/apps/shop/restart 202",
        "DELETE /v1/apps/shop 202",
    ] {
        let mut lines = text.lines().skip_while(|line| *line != request).skip(1);
        let mut next = || lines.next().and_then(|line| line.get(2..)).expect("a body");
        let (body, expected) = (next(), next());
        let words: Vec<_> = request.split(' ').collect();
        let response = match body {
            "" => {
                fixture
                    .open(empty_request(words[0].parse::<Method>().expect("a method"), words[1]))
                    .await
                    .read_to_end()
                    .await
            }
            body => fixture.post_text(words[1], body).await,
        };
        assert_eq!(json!(response.status.as_u16()).to_string(), words[2], "{request}");
        let read = |bytes: &[u8]| without_revision(serde_json::from_slice(bytes).expect("JSON"));
        let actual = without_text(without_retries(read(&response.body)));
        let mut expected = without_text(read(expected.as_bytes()));
        if words[1] == "/v1/apply" {
            // An added field. The app's state before this apply becomes release 1.
            expected["release"] = json!(2);
        }
        assert_eq!(actual, expected, "{request}");
    }
}

//! Tests of the log route.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use http::Method;
use serde_json::Value;

use crate::fixture::{ApiFixture, BodyEnd, StreamingResponse, empty_request};

/// Opens the log segment of a service's slot 0 for appending.
fn segment(fixture: &ApiFixture, service: &str) -> fs::File {
    let slot: PathBuf = fixture.dir.path().join("data/logs/shop").join(service).join("0");
    fs::create_dir_all(&slot).expect("a directory");
    let path = slot.join("0000000001.log");
    fs::File::options().create(true).append(true).open(path).expect("a segment")
}

pub(crate) fn write_line(fixture: &ApiFixture, service: &str, at_us: u64, text: &str) {
    let mut file = segment(fixture, service);
    writeln!(file, "{at_us} o {service}-0-1 {text}").expect("written");
}

async fn texts(mut response: StreamingResponse) -> Vec<String> {
    let mut texts = Vec::new();
    loop {
        match response.next_json().await {
            Ok(line) => texts.push(text(&line)),
            Err(end) => {
                assert_eq!(end, BodyEnd::Clean);
                return texts;
            }
        }
    }
}

fn text(line: &Value) -> String {
    line["text"].as_str().expect("a line has text").to_owned()
}

async fn logs(fixture: &ApiFixture, query: &str) -> Vec<String> {
    let target = format!("/v1/apps/shop/logs{query}");
    texts(fixture.open(empty_request(Method::GET, &target)).await).await
}

#[tokio::test]
async fn merges_and_filters_lines() {
    let fixture = ApiFixture::new().await;
    write_line(&fixture, "web", 1_000_000, "one");
    write_line(&fixture, "stock", 2_000_000, "two");
    write_line(&fixture, "web", 3_000_000, "three");
    assert_eq!(logs(&fixture, "").await, ["one", "two", "three"]);
    assert_eq!(logs(&fixture, "?service=web").await, ["one", "three"]);
    assert_eq!(logs(&fixture, "?service=web,stock&tail=2").await, ["two", "three"]);
    assert_eq!(logs(&fixture, "?since_ms=2000").await, ["two", "three"]);
    assert_eq!(logs(&fixture, "?instance=stock-0-1").await, ["two"]);
    assert_eq!(logs(&fixture, "?service=none").await, Vec::<String>::new());
    fixture.get("/v1/apps/shop/logs?service=..%2Fother").await.problem(400, "bad-query");
    fixture.get("/v1/apps/shop/logs?tail=few").await.problem(400, "bad-query");
}

#[tokio::test]
async fn follows_until_shutdown() {
    let fixture = ApiFixture::new().await;
    write_line(&fixture, "web", 1_000_000, "before");
    let mut response =
        fixture.open(empty_request(Method::GET, "/v1/apps/shop/logs?follow=true")).await;
    assert_eq!(text(&response.next_json().await.expect("a line")), "before");
    write_line(&fixture, "web", 2_000_000, "after");
    assert_eq!(text(&response.next_json().await.expect("a line")), "after");
    assert_eq!(fixture.shutdown().await.0, Vec::<&str>::new());
    assert_eq!(response.next_json().await, Err(BodyEnd::Aborted));
}

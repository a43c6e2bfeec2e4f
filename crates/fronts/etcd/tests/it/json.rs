//! Tests of the JSON API.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::stream::iter;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};

use crate::test_server::{EtcdTestServer, TIMEOUT};

/// A streaming response, read line by line.
struct JsonLines {
    status: StatusCode,
    body: Incoming,
    buffer: Vec<u8>,
}

impl JsonLines {
    /// Returns the next line, or `None` at the end of the body.
    async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<_> = self.buffer.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let frame = tokio::time::timeout(TIMEOUT, self.body.frame())
                .await
                .expect("timed out waiting for a line");
            self.buffer.extend(frame?.unwrap().into_data().unwrap());
        }
    }
}

async fn send<B>(server: &EtcdTestServer, request: Request<B>) -> JsonLines
where
    B: http_body::Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let (mut sender, connection) = http1::handshake(TokioIo::new(server.dial())).await.unwrap();
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    assert_eq!(head.headers["content-type"], "application/json");
    JsonLines { status: head.status, body, buffer: Vec::new() }
}

async fn post(server: &EtcdTestServer, path: &str, body: impl ToString) -> JsonLines {
    let request = Request::post(path).header("host", "etcd.test");
    send(server, request.body(Full::<Bytes>::from(body.to_string())).unwrap()).await
}

/// Posts `body`, and returns the status and the parsed response.
async fn call_json(server: &EtcdTestServer, path: &str, body: impl ToString) -> (u16, Value) {
    let JsonLines { status, body, .. } = post(server, path, body).await;
    let body = body.collect().await.unwrap().to_bytes();
    (status.as_u16(), serde_json::from_slice(&body).unwrap())
}

fn without_header((status, mut response): (u16, Value)) -> Value {
    assert_eq!(status, 200, "{response}");
    response.as_object_mut().unwrap().remove("header").expect("there is a header");
    response
}

#[tokio::test]
async fn responses_match_grpc_gateway() {
    let server = EtcdTestServer::new().await;
    let (_, put) = call_json(&server, "/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#).await;
    assert_eq!(put["header"]["revision"], "2", "64-bit integers are strings");
    assert!(put["header"]["member_id"].is_string(), "{put}");
    let kv = json!({
        "key": "Zm9v", "value": "YmFy", "create_revision": "2", "mod_revision": "2", "version": "1",
    });
    let found = call_json(&server, "/v3/kv/range", r#"{"key": "Zm9v"}"#).await;
    assert_eq!(without_header(found), json!({"kvs": [kv], "count": "1"}), "zeros are left out");
    let nothing = call_json(&server, "/v3/kv/range", r#"{"key": "Zm8="}"#).await;
    assert_eq!(without_header(nothing), json!({}));

    let txn = json!({
        "compare": [{"target": "CREATE", "key": "Zm9v", "createRevision": "2"}],
        "success": [
            {"request_put": {"key": "Zm9v", "value": "MQ==", "prev_kv": true}},
            {"requestDeleteRange": {"key": "YQ==", "newer": 1}},
        ],
    });
    let done = without_header(call_json(&server, "/v3/kv/txn", txn).await);
    let header = json!({"revision": "3"});
    let responses = json!([
        {"response_put": {"header": header, "prev_kv": kv}},
        {"response_delete_range": {"header": header}},
    ]);
    assert_eq!(done, json!({"succeeded": true, "responses": responses}));
}

#[tokio::test]
async fn accepts_all_request_spellings() {
    let server = EtcdTestServer::new().await;
    server.put("a/1", "x").await;
    server.put("a/2", "x").await;
    let last = "YS8y";
    for request in [
        r#"{"key":"YS8=","range_end":"YTA=","limit":"1","sort_order":"DESCEND"}"#,
        r#"{"key":"YS8=","rangeEnd":"YTA=","limit":1,"sortOrder":2,"sort_target":"KEY"}"#,
        r#"{"key":"YS8=","rangeEnd":"YTA","limit":1.0,"sortOrder":2,"revision":null}"#,
        r#"{"key":"YS8=","range_end":"YTA=","limit":1,"sort_order":"DESCEND","newer":{"x":[1]}}"#,
    ] {
        let found = without_header(call_json(&server, "/v3/kv/range", request).await);
        assert_eq!(found["kvs"][0]["key"], last, "{request}: {found}");
    }
    for prefix in ["v3", "v3beta", "v3alpha"] {
        let path = format!("/{prefix}/maintenance/status");
        for body in ["", "{}"] {
            let (status, response) = call_json(&server, &path, body).await;
            assert_eq!((status, &response["version"]), (200, &json!("3.6.14")), "{path} {body}");
        }
    }
}

#[tokio::test]
async fn errors_have_text_code_and_status() {
    let server = EtcdTestServer::new().await;
    let empty = "etcdserver: key is not provided";
    let ahead = "etcdserver: mvcc: required revision is a future revision";
    let gone = "etcdserver: requested lease not found";
    for (path, body, status, code, text) in [
        ("/v3/kv/put", "{}", 400, 3, empty),
        ("/v3/kv/range", r#"{"key": "YQ==", "revision": 9}"#, 400, 11, ahead),
        ("/v3/lease/revoke", r#"{"ID": "7"}"#, 404, 5, gone),
        ("/v3/nothing", "{}", 404, 5, "Not Found"),
    ] {
        let expected = json!({"error": text, "code": code, "message": text});
        assert_eq!(call_json(&server, path, body).await, (status, expected));
    }
    let misspelt = r#"{"key": "YQ==", "sort_order": "DESCENT"}"#;
    for body in ["{", "[]", r#"{"key": 7}"#, r#"{"key": "*"}"#, "x", misspelt] {
        let (status, rejected) = call_json(&server, "/v3/kv/range", body).await;
        assert_eq!((status, &rejected["code"]), (400, &json!(3)), "{body}");
        let text = rejected["message"].as_str().unwrap();
        assert!(text.starts_with("the body is not a valid RangeRequest: "), "{text}");
    }
}

#[tokio::test]
async fn rejects_get_and_browser_requests() {
    let server = EtcdTestServer::new().await;
    let request = |method| Request::builder().method(method).uri("/v3/kv/range");
    let get = request(Method::GET).body(Full::<Bytes>::default()).unwrap();
    assert_eq!(send(&server, get).await.status, StatusCode::METHOD_NOT_ALLOWED);
    let page = request(Method::POST).header("origin", "http://127.0.0.1:2379");
    let rejected = send(&server, page.body(Full::<Bytes>::default()).unwrap()).await;
    assert_eq!(rejected.status, StatusCode::FORBIDDEN, "requests from web pages are rejected");
}

#[tokio::test]
async fn watch_streams_lines_until_disconnect() {
    let server = EtcdTestServer::new().await;
    server.put("a", "1").await;
    let create = json!({"create_request": {"key": "YQ==", "start_revision": "2"}});
    let mut watch = post(&server, "/v3/watch", create).await;
    let created = watch.next().await.unwrap();
    assert_eq!(created["result"]["created"], true, "{created}");
    let old = watch.next().await.unwrap();
    let kv = json!({
        "key": "YQ==", "value": "MQ==", "create_revision": "2", "mod_revision": "2", "version": "1",
    });
    assert_eq!(old["result"]["events"], json!([{"kv": kv}]));
    let delete = json!({"key": "YQ=="});
    call_json(&server, "/v3/kv/deleterange", delete).await;
    let deleted = watch.next().await.unwrap();
    let event = json!([{"type": "DELETE", "kv": {"key": "YQ==", "mod_revision": "3"}}]);
    assert_eq!(deleted["result"]["events"], event);

    assert_eq!(server.watcher_count().await, 1);
    drop(watch);
    server.wait_for_watchers(0).await;
}

#[tokio::test]
async fn reads_consecutive_stream_requests() {
    let server = EtcdTestServer::new().await;
    let grant = call_json(&server, "/v3/lease/grant", r#"{"TTL": 60, "ID": 7}"#).await;
    assert_eq!(without_header(grant), json!({"ID": "7", "TTL": "60"}));
    let body = "{\"ID\": 7}\n {\"ID\": 8} ";
    let mut renewals = post(&server, "/v3/lease/keepalive", body).await;
    let renewed = renewals.next().await.unwrap();
    assert_eq!((&renewed["result"]["ID"], &renewed["result"]["TTL"]), (&json!("7"), &json!("60")));
    let unknown = renewals.next().await.unwrap();
    assert_eq!((&unknown["result"]["ID"], unknown["result"].get("TTL")), (&json!("8"), None));
    assert_eq!(renewals.next().await, None);

    server.stop_member().await;
    let (status, failed) = call_json(&server, "/v3/lease/keepalive", r#"{"ID": 7}"#).await;
    let stopped = "etcdserver: server stopped";
    assert_eq!((status, &failed["error"]["message"]), (200, &json!(stopped)), "{failed}");
    assert_eq!(
        (&failed["error"]["grpc_code"], &failed["error"]["http_code"]),
        (&json!(14), &json!(503))
    );
}

/// Rescanning the buffer for every chunk would take minutes.
#[tokio::test]
async fn scans_chunked_message_in_linear_time() {
    let server = EtcdTestServer::new().await;
    let (begin, part, end) = (r#"{"newer":""#, "}".repeat(16), r#""}"#);
    let parts = std::iter::once(begin).chain(std::iter::repeat_n(&*part, 1 << 16)).chain([end]);
    let parts: Vec<_> =
        parts.map(|part| Ok::<_, Infallible>(Frame::data(part.to_owned().into()))).collect();
    let body = StreamBody::new(iter(parts));
    let request = Request::post("/v3/kv/range").header("host", "etcd.test").body(body).unwrap();
    let response = tokio::time::timeout(TIMEOUT, send(&server, request)).await;
    assert_eq!(response.expect("timed out reading the message").status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn honors_grpc_timeout() {
    let server = EtcdTestServer::new().await;
    let lock = json!({"name": "Zm9v"});
    assert_eq!(call_json(&server, "/v3/lock/lock", &lock).await.0, 200);
    let watch = json!({"create_request": {"key": "Zm9v"}});
    for (path, body, status, lines) in
        [("/v3/lock/lock", lock, 504, 0), ("/v3/watch", watch, 200, 1)]
    {
        let request = Request::post(path).header("host", "etcd.test").header("grpc-timeout", "80m");
        let request = request.body(Full::<Bytes>::from(body.to_string())).unwrap();
        let mut response = send(&server, request).await;
        assert_eq!(response.status.as_u16(), status);
        for _ in 0..lines {
            assert!(response.next().await.unwrap()["result"].is_object());
        }
        let rest = response.body.collect().await.unwrap().to_bytes();
        let rest: Value = serde_json::from_slice(&rest).unwrap();
        assert!(rest.to_string().contains("context deadline exceeded"), "{rest}");
    }
}

#[tokio::test]
async fn responses_may_exceed_request_limit() {
    let server = EtcdTestServer::new().await;
    let value = "v".repeat(1 << 20);
    for key in ["k1", "k2", "k3", "k4", "k5"] {
        server.put(key, &value).await;
    }
    let all = json!({"key": "AA==", "range_end": "AA=="});
    let (status, found) = call_json(&server, "/v3/kv/range", all).await;
    assert_eq!((status, &found["count"]), (200, &json!("5")), "{}", found["error"]);
}

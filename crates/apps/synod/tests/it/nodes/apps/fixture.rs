//! An app on the worker `w1`, and a client that calls `$SYNOD_URL` as its instance.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};

use crate::home::WAIT_TIMEOUT;
use crate::nodes::{TestCluster, TestNode};

const SERVICE: &str = r#"
app = "shop"

[service.list]
artifact = "dist"
run = "python3 service.py"
ports.http = "auto"
data = "rows"
"#;

pub(super) struct TestApp {
    address: String,
    authorization: String,
}

impl TestApp {
    /// Deploys the service `list`, followed by `manifest`.
    pub(super) fn deploy(cluster: &TestCluster, manifest: &str) -> Self {
        let first = cluster.node("s1");
        for server in &cluster.servers {
            first.ok(&["node", "cordon", &server.name]);
        }
        fs::create_dir_all(first.path("dist")).unwrap();
        fs::write(first.path("dist/service.py"), include_str!("service.py")).unwrap();
        first.up(&first.manifest("app.toml", &format!("{SERVICE}{manifest}")));
        Self {
            address: read_service(cluster, "/env/SYNOD_URL").replace("http://", ""),
            authorization: format!(
                "authorization: Bearer {}\r\n",
                read_service(cluster, "/env/SYNOD_TOKEN")
            ),
        }
    }

    pub(super) fn send(&self, line: &str, headers: &str, body: &str) -> (u16, String) {
        send(&self.address, line, &format!("{}{headers}", self.authorization), body)
    }

    #[track_caller]
    pub(super) fn call(&self, line: &str, body: &Value) -> Value {
        expect_json(self.send(line, "", &body.to_string()))
    }

    #[track_caller]
    pub(super) fn publish(&self, id: &str, kind: &str) {
        let event = json!({ "specversion": "1.0", "id": id, "source": "/test", "type": kind });
        self.call("POST /v1/events", &event);
    }
}

pub(super) fn read_service(cluster: &TestCluster, path: &str) -> String {
    cluster.node("w1").get("list.shop.localhost", path).1
}

#[track_caller]
pub(super) fn admin(server: &TestNode, line: &str, body: &Value) -> Value {
    let stream = UnixStream::connect(server.data_dir().join("api.sock")).unwrap();
    expect_json(exchange(stream, line, "", &body.to_string()))
}

pub(super) fn send(address: &str, line: &str, headers: &str, body: &str) -> (u16, String) {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    exchange(stream, line, headers, body)
}

fn exchange(mut stream: impl Read + Write, line: &str, headers: &str, body: &str) -> (u16, String) {
    let host = if headers.contains("host:") { "" } else { "host: localhost\r\n" };
    let request = format!(
        "{line} HTTP/1.1\r\n{host}{headers}connection: close\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    // A reset connection gives status 0.
    let _ = stream.read_to_string(&mut response);
    let status = response.get(9..12).map_or(0, |status| status.parse().unwrap());
    (status, response.split_once("\r\n\r\n").unwrap_or_default().1.to_owned())
}

#[track_caller]
fn expect_json((status, body): (u16, String)) -> Value {
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

//! Tests the events API that instances reach at `$SYNOD_URL`.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Instant;

use serde_json::{Value, json};

use crate::home::{TestHome, WAIT_TIMEOUT, kill};

const APP: &str = r#"
app = "shop"

[service.web]
run = "$TEST_SERVICE"
ports.http = "auto"

[service.own]
run = "$TEST_SERVICE"
ports.http = "auto"
env = { SYNOD_URL = "theirs" }
"#;

/// A client with the API URL and token of one instance.
#[derive(Clone, Debug, PartialEq)]
struct InstanceClient {
    url: String,
    token: String,
}

impl InstanceClient {
    fn for_service(home: &TestHome, service: &str) -> Self {
        let env_var =
            |name| home.get(&format!("{service}.shop.localhost"), &format!("/env/{name}")).1;
        Self { url: env_var("SYNOD_URL"), token: env_var("SYNOD_TOKEN") }
    }

    /// Sends an authenticated request with extra `headers`, and returns the status and JSON body.
    fn request(&self, request: &str, headers: &str, body: &str) -> (u16, Value) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let response = loop {
            match self.try_request(request, headers, body) {
                Ok(response) if !response.is_empty() => break response,
                // The daemon may be restarting.
                other => assert!(Instant::now() < deadline, "{other:?}"),
            }
        };
        let (head, body) = response.split_once("\r\n\r\n").expect("HTTP response");
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
        (status.expect("a status"), serde_json::from_str(body).unwrap_or_default())
    }

    fn try_request(&self, request: &str, headers: &str, body: &str) -> io::Result<String> {
        let address = self.url.strip_prefix("http://").expect("http URL");
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        write!(
            stream,
            "{request} HTTP/1.1\r\nhost: x\r\nconnection: close\r\nauthorization: Bearer {}\r\n\
             content-length: {}\r\n{headers}\r\n{body}",
            self.token,
            body.len()
        )?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }

    fn publish(&self, id: &str) -> (u16, Value) {
        let headers = format!(
            "ce-specversion: 1.0\r\nce-id: {id}\r\nce-source: /web\r\nce-type: t\r\n\
             content-type: application/json\r\n"
        );
        self.request("POST /v1/events", &headers, "{}")
    }
}

#[test]
fn token_is_valid_for_instance_lifetime() {
    let home = TestHome::new();
    home.up(&home.manifest("app.toml", APP));
    let first = InstanceClient::for_service(&home, "web");
    assert_eq!(first.publish("1"), (200, json!({ "position": 1 })));
    assert_eq!(first.publish("2"), (200, json!({ "position": 2 })));
    let duplicate_response = json!({ "position": 1, "duplicate": true });
    assert_eq!(first.publish("1"), (200, duplicate_response), "the event is a duplicate");
    assert_eq!(InstanceClient::for_service(&home, "own").url, "theirs");
    for token in ["", "x"] {
        let unauthorized = InstanceClient { token: token.into(), ..first.clone() };
        assert_eq!(unauthorized.publish("3").1["code"], "unauthorized");
    }
    assert_eq!(first.request("GET /v1/apps", "", "").1["code"], "endpoint-not-found");

    // The restarted daemon keeps the address and the token. Connections queue in the meantime.
    let daemon = home.daemon_pid();
    kill(daemon, "KILL");
    while Path::new(&format!("/proc/{daemon}/exe")).exists() {
        std::thread::yield_now();
    }
    assert!(
        first.try_request("GET /v1/events", "", "").is_ok_and(|response| response.contains("200"))
    );
    assert_eq!(first.publish("3"), (200, json!({ "position": 3 })));

    home.run(["restart", "web"]).expect_code(0);
    let second = InstanceClient::for_service(&home, "web");
    assert_eq!(second.url, first.url);
    assert_eq!(first.publish("4").0, 401, "the old token is revoked");
    assert_eq!(second.publish("4"), (200, json!({ "position": 4 })));
    home.run(["down", "--all"]).expect_code(0);
    home.expect_nothing_running();
}

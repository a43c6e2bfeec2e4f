//! A minimal client of the HTTP events API that apps use.

use crate::BODY_LEN;
use crate::connection::BufferedConnection;

/// Events per read request.
const PAGE_SIZE: usize = 1000;

pub(crate) struct SynodPublisher {
    connection: BufferedConnection,
    headers: String,
    source: String,
    last_id: usize,
}

impl SynodPublisher {
    pub(crate) async fn open(address: &str, token: &str, index: usize) -> Self {
        let connection = BufferedConnection::open(address).await;
        let headers = format!("Host: {address}\r\nAuthorization: Bearer {token}\r\n");
        let source = format!("/publisher/{}/{index}", std::process::id());
        Self { connection, headers, source, last_id: 0 }
    }

    pub(crate) async fn publish(&mut self) {
        self.publish_text(&"x".repeat(BODY_LEN)).await;
    }

    pub(crate) async fn publish_text(&mut self, text: &str) {
        self.last_id += 1;
        let event = format!(
            r#"{{"specversion":"1.0","id":"{}","source":"{}","type":"order.placed","data":"{text}"}}"#,
            self.last_id, self.source
        );
        let request = format!(
            "POST /v1/events HTTP/1.1\r\n{}Content-Type: application/cloudevents+json\r\nContent-Length: {}\r\n\r\n{event}",
            self.headers,
            event.len()
        );
        self.connection.send(request.as_bytes()).await;
        self.read_response().await;
    }

    pub(crate) async fn replay(&mut self, count: usize) -> usize {
        let (mut events_read, mut after) = (0, 0);
        while events_read < count {
            let page = PAGE_SIZE.min(count - events_read);
            let request = format!(
                "GET /v1/events?after={after}&limit={page} HTTP/1.1\r\n{}\r\n",
                self.headers
            );
            self.connection.send(request.as_bytes()).await;
            let response = self.read_response().await;
            // Count the events without parsing them, as the other clients do.
            let page_len = response.matches(r#""specversion""#).count();
            if page_len == 0 {
                return events_read;
            }
            let position =
                response.rsplit(r#""position":"#).next().expect("response has a position");
            let digits =
                position.find(|char: char| !char.is_ascii_digit()).unwrap_or(position.len());
            after = position[..digits].parse().expect("a position is a number");
            events_read += page_len;
        }
        events_read
    }

    /// Reads the next response and returns its body.
    async fn read_response(&mut self) -> String {
        let status = self.connection.read_line().await;
        let mut len = 0;
        loop {
            let line = self.connection.read_line().await.to_ascii_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                len = value.trim().parse().expect("a length");
            }
            assert!(!line.starts_with("transfer-encoding"), "unexpected chunked response");
        }
        let body = self.connection.read_text(len).await;
        assert!(status.contains(" 200 "), "{status}: {body}");
        body
    }
}

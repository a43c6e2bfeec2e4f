//! A minimal JetStream client over the NATS text protocol.

use crate::BODY_LEN;
use crate::connection::BufferedConnection;

const STREAM_CONFIG: &str =
    r#"{"name":"events","subjects":["events"],"storage":"file","discard":"old"}"#;

pub(crate) struct NatsClient {
    connection: BufferedConnection,
    inbox: String,
    publish_frame: Vec<u8>,
}

impl NatsClient {
    pub(crate) async fn open(address: &str, index: usize) -> Self {
        let mut connection = BufferedConnection::open(address).await;
        let info = connection.read_line().await;
        assert!(info.starts_with("INFO"), "{info}");
        let inbox = format!("_INBOX.{}.{index}", std::process::id());
        let hello = r#"CONNECT {"verbose":false,"pedantic":false,"protocol":1}"#;
        connection.send(format!("{hello}\r\nSUB {inbox} 1\r\n").as_bytes()).await;
        let publish_frame = message("events", &inbox, &"x".repeat(BODY_LEN));
        Self { connection, inbox, publish_frame }
    }

    pub(crate) async fn create_stream(&mut self) {
        let create = message("$JS.API.STREAM.CREATE.events", &self.inbox, STREAM_CONFIG);
        self.connection.send(&create).await;
        self.read_response().await;
    }

    pub(crate) async fn publish(&mut self) {
        self.connection.send(&self.publish_frame).await;
        let response = self.read_response().await;
        assert!(response.contains("\"seq\""), "{response}");
    }

    /// Replays through a push consumer without acknowledgements, which is the fastest kind.
    pub(crate) async fn replay(&mut self, count: usize) -> usize {
        let deliver = format!("{}.replay", self.inbox);
        self.connection.send(format!("SUB {deliver} 2\r\n").as_bytes()).await;
        let config = format!(
            r#"{{"stream_name":"events","config":{{"deliver_subject":"{deliver}","deliver_policy":"all","ack_policy":"none"}}}}"#
        );
        let create = message("$JS.API.CONSUMER.CREATE.events", &self.inbox, &config);
        self.connection.send(&create).await;
        let mut read = 0;
        while read < count {
            // Count only subscription 2: the response to the create request arrives on
            // subscription 1.
            let (head, _) = self.read_message().await;
            read += usize::from(head.contains(" 2 "));
        }
        read
    }

    async fn read_response(&mut self) -> String {
        self.read_message().await.1
    }

    async fn read_message(&mut self) -> (String, String) {
        loop {
            let head = self.connection.read_line().await;
            match head.split(' ').next() {
                Some("MSG") => {
                    let len = head.rsplit(' ').next().and_then(|len| len.parse::<usize>().ok());
                    let len = len.expect("a message has a length");
                    return (head, self.connection.read_text(len + 2).await);
                }
                Some("PING") => self.connection.send(b"PONG\r\n").await,
                _ => assert!(head.starts_with("INFO") || head == "PONG", "{head}"),
            }
        }
    }
}

fn message(subject: &str, reply: &str, body: &str) -> Vec<u8> {
    format!("PUB {subject} {reply} {}\r\n{body}\r\n", body.len()).into_bytes()
}

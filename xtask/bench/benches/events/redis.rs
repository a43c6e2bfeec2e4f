//! A minimal Redis Streams client over RESP2.

use crate::BODY_LEN;
use crate::connection::BufferedConnection;

/// Events per read request.
const PAGE_SIZE: usize = 1000;

pub(crate) struct RedisClient {
    connection: BufferedConnection,
    xadd_command: Vec<u8>,
}

impl RedisClient {
    pub(crate) async fn open(address: &str) -> Self {
        let body = "x".repeat(BODY_LEN);
        let xadd_command = command(&["XADD", "events", "*", "body", &body]);
        Self { connection: BufferedConnection::open(address).await, xadd_command }
    }

    pub(crate) async fn publish(&mut self) {
        self.connection.send(&self.xadd_command).await;
        let len = self.read_length(b'$').await;
        self.connection.skip(len + 2).await;
    }

    pub(crate) async fn replay(&mut self, count: usize) -> usize {
        let (mut events_read, mut from) = (0, "-".to_owned());
        while events_read < count {
            let page = PAGE_SIZE.min(count - events_read).to_string();
            self.connection.send(&command(&["XRANGE", "events", &from, "+", "COUNT", &page])).await;
            let page_len = self.read_length(b'*').await;
            if page_len == 0 {
                return events_read;
            }
            for _ in 0..page_len {
                assert_eq!(self.read_length(b'*').await, 2, "an id and its fields");
                self.read_length(b'$').await;
                from = format!("({}", self.connection.read_line().await);
                for _ in 0..self.read_length(b'*').await {
                    let len = self.read_length(b'$').await;
                    self.connection.skip(len + 2).await;
                }
            }
            events_read += page_len;
        }
        events_read
    }

    /// Reads a RESP header that starts with `type_byte`, and returns its length.
    async fn read_length(&mut self, type_byte: u8) -> usize {
        let line = self.connection.read_line().await;
        assert_eq!(line.as_bytes().first(), Some(&type_byte), "{line}");
        line[1..].parse().expect("a length")
    }
}

fn command(words: &[&str]) -> Vec<u8> {
    let texts: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{texts}", words.len()).into_bytes()
}

//! Redis Streams, by RESP2.

use crate::BODY_LEN;
use crate::connection::Connection;

/// Events that are read at once.
const PAGE: usize = 1000;

pub(crate) struct Redis {
    connection: Connection,
    add: Vec<u8>,
}

impl Redis {
    pub(crate) async fn open(address: &str) -> Self {
        let body = "x".repeat(BODY_LEN);
        let add = command(&["XADD", "events", "*", "body", &body]);
        Self { connection: Connection::open(address).await, add }
    }

    pub(crate) async fn publish(&mut self) {
        self.connection.send(&self.add).await;
        let len = self.head(b'$').await;
        self.connection.skip(len + 2).await;
    }

    pub(crate) async fn replay(&mut self, count: usize) -> usize {
        let (mut read, mut from) = (0, "-".to_owned());
        while read < count {
            let page = PAGE.min(count - read).to_string();
            self.connection.send(&command(&["XRANGE", "events", &from, "+", "COUNT", &page])).await;
            let found = self.head(b'*').await;
            if found == 0 {
                return read;
            }
            for _ in 0..found {
                assert_eq!(self.head(b'*').await, 2, "an id and its fields");
                self.head(b'$').await;
                from = format!("({}", self.connection.line().await);
                for _ in 0..self.head(b'*').await {
                    let len = self.head(b'$').await;
                    self.connection.skip(len + 2).await;
                }
            }
            read += found;
        }
        read
    }

    /// The number after a type's sign.
    async fn head(&mut self, sign: u8) -> usize {
        let line = self.connection.line().await;
        assert_eq!(line.as_bytes().first(), Some(&sign), "{line}");
        line[1..].parse().expect("a length")
    }
}

fn command(words: &[&str]) -> Vec<u8> {
    let texts: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{texts}", words.len()).into_bytes()
}

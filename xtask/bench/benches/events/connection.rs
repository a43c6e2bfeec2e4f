//! A buffered TCP connection, shared by the protocol clients.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) struct BufferedConnection {
    stream: TcpStream,
    buffer: Vec<u8>,
    consumed: usize,
}

impl BufferedConnection {
    pub(crate) async fn open(address: &str) -> Self {
        let stream = TcpStream::connect(address).await;
        let stream = stream.unwrap_or_else(|error| panic!("{address}: {error}"));
        stream.set_nodelay(true).expect("a TCP socket");
        Self { stream, buffer: Vec::with_capacity(64 << 10), consumed: 0 }
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.expect("send request");
    }

    /// Reads until `parse` succeeds on the unconsumed bytes. `parse` returns a value and the number
    /// of bytes it consumed.
    pub(crate) async fn receive<T>(&mut self, parse: impl Fn(&[u8]) -> Option<(T, usize)>) -> T {
        loop {
            if let Some((value, len)) = parse(&self.buffer[self.consumed..]) {
                self.consumed += len;
                return value;
            }
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
            let read = self.stream.read_buf(&mut self.buffer).await.expect("read response");
            assert!(
                read > 0,
                "the server closed the connection: {}",
                String::from_utf8_lossy(&self.buffer)
            );
        }
    }

    /// Reads a line and strips its CRLF.
    pub(crate) async fn read_line(&mut self) -> String {
        self.receive(|bytes| {
            let len = bytes.windows(2).position(|two| two == b"\r\n")?;
            Some((String::from_utf8_lossy(&bytes[..len]).into_owned(), len + 2))
        })
        .await
    }

    /// Reads `len` bytes as UTF-8. A lossy conversion would cost the client more time than the
    /// replay costs the server.
    pub(crate) async fn read_text(&mut self, len: usize) -> String {
        let text = |bytes: &[u8]| std::str::from_utf8(bytes).expect("valid UTF-8").to_owned();
        self.receive(|bytes| Some((text(bytes.get(..len)?), len))).await
    }

    /// Discards `len` bytes.
    pub(crate) async fn skip(&mut self, len: usize) {
        self.receive(|bytes| (bytes.len() >= len).then_some(((), len))).await;
    }
}

//! A request whose result is the first status line.
//!
//! This does not use hyper, which waits for the whole head, rejects malformed headers and skips 1xx
//! responses. A health endpoint may be a script that prints nothing but a status line.

use std::io;
use std::time::Duration;

use synod_task::BoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The maximum number of bytes to read for the status line, and again for the body.
const READ_BYTES_MAX: usize = 4096;

/// A response whose status line has been read.
#[derive(Debug)]
pub struct StatusProbe {
    pub status: u16,
    stream: TcpStream,
    received: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("the server closed the connection without a response")]
    Closed,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the response is not HTTP/1")]
    NotHttp,
}

impl StatusProbe {
    /// Sends a request without a body, and reads the status line. Nothing is escaped.
    #[must_use]
    pub fn send(
        mut stream: TcpStream,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> BoxFuture<'static, Result<Self, ProbeError>> {
        let mut request = format!("{method} {path} HTTP/1.1\r\n");
        for &(name, value) in headers {
            request.extend([name, ": ", value, "\r\n"]);
        }
        request.push_str("connection: close\r\n\r\n");
        Box::pin(async move {
            stream.write_all(request.as_bytes()).await?;
            let mut received = Vec::new();
            loop {
                if let Some(end) = received.iter().position(|&byte| byte == b'\n') {
                    let status = parse_status(&received[..end]).ok_or(ProbeError::NotHttp)?;
                    return Ok(Self { status, stream, received });
                }
                let mut chunk = [0; 1024];
                let count = stream.read(&mut chunk).await?;
                if count == 0 && received.is_empty() {
                    return Err(ProbeError::Closed);
                }
                if count == 0 || received.len() > READ_BYTES_MAX {
                    return Err(ProbeError::NotHttp);
                }
                received.extend_from_slice(&chunk[..count]);
            }
        })
    }

    /// Returns the start of the raw body, as far as it arrives within `timeout`.
    #[must_use]
    pub fn body_start(self, timeout: Duration) -> BoxFuture<'static, String> {
        let Self { stream, mut received, .. } = self;
        Box::pin(async move {
            let mut rest = stream.take(READ_BYTES_MAX as u64);
            let _ = tokio::time::timeout(timeout, rest.read_to_end(&mut received)).await;
            let text = String::from_utf8_lossy(&received);
            text.split_once("\r\n\r\n").map_or("", |(_, body)| body).to_owned()
        })
    }
}

fn parse_status(line: &[u8]) -> Option<u16> {
    String::from_utf8_lossy(line).strip_prefix("HTTP/1.")?.split(' ').nth(1)?.trim().parse().ok()
}

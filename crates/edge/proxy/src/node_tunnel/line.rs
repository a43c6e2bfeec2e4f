//! The request line and the response line that open a tunnel.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Followed by a [`TunnelTarget`](synod_routing::TunnelTarget).
pub(crate) const CONNECT: &str = "CONNECT ";
/// Asks the receiver to echo each byte.
pub(crate) const HEARTBEAT: &str = "HEARTBEAT";
pub(crate) const ACCEPTED: &str = "200";
/// Followed by the reason.
pub(crate) const REFUSED: &str = "503 ";

const LINE_BYTES_MAX: u64 = 1024;

pub(crate) async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    stream.take(LINE_BYTES_MAX).read_line(&mut line).await?;
    match line.pop() {
        Some('\n') if !line.contains(char::is_control) => Ok(line),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "incomplete or malformed line")),
    }
}

pub(crate) async fn write_line(
    stream: &mut (impl AsyncWrite + Unpin),
    line: &str,
) -> io::Result<()> {
    stream.write_all(format!("{line}\n").as_bytes()).await?;
    stream.flush().await
}

//! Checks the request heads of an HTTP/1 connection, and relays all other bytes unchanged.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use http::Method;
use parking_lot::Mutex;
use synod_mesh::CALLER_HEADER;
use synod_routing::{BadRequestError, ErrorCause, Http1Inspector};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::MeshGate;
use crate::client_stream::ClientStream;
use crate::error_response::closing_response;
use crate::mesh::GuardedCall;
use crate::reserved_headers::is_caller_header;

const BUFFER_SIZE: usize = 8 << 10;
const SWITCHING_PROTOCOLS: &[u8] = b"HTTP/1.1 101";
/// The time for a client to stop sending after the last response. Closing sooner could reset it.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn relay(
    gate: &MeshGate,
    client: &mut ClientStream,
    upstream: &mut TcpStream,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (from_upstream, to_upstream) = upstream.split();
    // A response may last for any time, so the last request stays subject to the rules.
    let current =
        Arc::new(Mutex::new(LastRequest { call: gate.call.clone(), is_uploading: false }));
    let last = current.clone();
    let revoked = gate.proxy.mesh.wait_for_rules(move |mesh| mesh.is_denied(&last.lock().call));
    let (switched_tx, switched_rx) = oneshot::channel();
    let refusal = tokio::select! {
        biased;
        () = revoked => return Err(io::ErrorKind::PermissionDenied.into()),
        result = relay_responses(from_upstream, &mut to_client, switched_tx) => match result {
            // A server that responds early and closes resets the connection.
            Err(error) if !current.lock().is_uploading => return Err(error),
            _ => None,
        },
        result = relay_requests(gate, &current, &mut from_client, to_upstream, switched_rx) => Some(result?),
    };
    to_client.write_all(&refusal.map(|cause| closing_response(&cause)).unwrap_or_default()).await?;
    to_client.shutdown().await?;
    let _ =
        timeout(LINGER_TIMEOUT, tokio::io::copy(&mut from_client, &mut tokio::io::sink())).await;
    Ok(())
}

struct LastRequest {
    call: GuardedCall,
    /// Whether the instance has yet to receive the end of the body.
    is_uploading: bool,
}

/// Returns the reason for which a request is refused. Never returns after the client's last byte.
///
/// Only a connection's first request can be upgraded. The gate does not parse responses, and so could
/// not tell a later 101 from a body that the caller has chosen.
async fn relay_requests(
    gate: &MeshGate,
    current: &Mutex<LastRequest>,
    mut client: impl AsyncRead + Unpin,
    mut upstream: impl AsyncWrite + Unpin,
    switched: oneshot::Receiver<bool>,
) -> io::Result<ErrorCause> {
    let mut inspector = Http1Inspector::new(gate.proxy.options.limits);
    let (mut input, mut output, mut switched) = (BytesMut::new(), Vec::new(), Some(switched));
    loop {
        let is_head = inspector.is_between_requests();
        let size = match inspector.inspect_next(&input) {
            Ok(size) => size,
            Err(error) => return Ok(error.into()),
        };
        if let Some(size @ 1..) = size {
            if is_head {
                match admit_head(gate, &input[..size], &mut output) {
                    Ok(call) => current.lock().call = call,
                    Err(cause) => return Ok(cause),
                }
            } else {
                output.extend_from_slice(&input[..size]);
            }
            input.advance(size);
            continue;
        }
        current.lock().is_uploading = !inspector.is_between_requests() && switched.is_some();
        // A server may respond and close before it has read the whole request.
        if upstream.write_all(&output).await.is_err() {
            break;
        }
        output.clear();
        if size.is_none() {
            let is_switched = match switched.take_if(|_| inspector.head_count() == 1) {
                Some(switched) => switched.await == Ok(true),
                None => false,
            };
            if is_switched {
                inspector.accept_upgrade();
            } else {
                inspector.decline_upgrade();
            }
            continue;
        }
        input.reserve(BUFFER_SIZE);
        if client.read_buf(&mut input).await? == 0 {
            let _ = upstream.shutdown().await;
            break;
        }
    }
    std::future::pending().await
}

/// Checks a valid head, and appends it to `output` with the caller's header.
fn admit_head(
    gate: &MeshGate,
    head: &[u8],
    output: &mut Vec<u8>,
) -> Result<GuardedCall, ErrorCause> {
    let (method, path) = method_and_path(head).ok_or(BadRequestError::RequestLineInvalid)?;
    let call = gate.admit_request(method, path)?;
    set_caller(head, call.caller.as_str(), output);
    Ok(call)
}

fn method_and_path(head: &[u8]) -> Option<(Method, &str)> {
    let mut words = head.trim_ascii_start().split(|byte| *byte == b' ');
    let method = Method::from_bytes(words.next()?).ok()?;
    let path = words.next()?.split(|byte| *byte == b'?').next()?;
    Some((method, str::from_utf8(path).ok()?))
}

fn set_caller(head: &[u8], caller: &str, output: &mut Vec<u8>) {
    let head = head.trim_ascii_start();
    for line in head[..head.len() - 2].split_inclusive(|byte| *byte == b'\n') {
        if !line.split(|byte| *byte == b':').next().is_some_and(is_caller_header) {
            output.extend_from_slice(line);
        }
    }
    for part in [CALLER_HEADER, ": ", caller, "\r\n\r\n"] {
        output.extend_from_slice(part.as_bytes());
    }
}

/// Also reports whether the first response is a 101.
async fn relay_responses(
    mut upstream: impl AsyncRead + Unpin,
    mut client: impl AsyncWrite + Unpin,
    switched: oneshot::Sender<bool>,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_SIZE);
    while buffer.len() < SWITCHING_PROTOCOLS.len() && upstream.read_buf(&mut buffer).await? > 0 {}
    let _ = switched.send(buffer.starts_with(SWITCHING_PROTOCOLS));
    while !buffer.is_empty() {
        client.write_all(&buffer).await?;
        client.flush().await?;
        buffer.clear();
        upstream.read_buf(&mut buffer).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_every_spelling_of_the_caller() {
        let head =
            b"\r\nPOST /a?b HTTP/1.1\r\nSynod-Caller: x\r\nHost: h\r\nSYNOD_CALLER: y\r\n\r\n";
        let mut output = Vec::new();
        set_caller(head, "shop/web", &mut output);
        assert_eq!(output, b"POST /a?b HTTP/1.1\r\nHost: h\r\nsynod-caller: shop/web\r\n\r\n");
        assert_eq!(method_and_path(head), Some((Method::POST, "/a")));
    }
}

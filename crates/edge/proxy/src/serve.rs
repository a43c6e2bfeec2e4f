//! One client's connection: which protocol it speaks, and its requests until it ends.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use bytes::BytesMut;
use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use synod_task::Tasks;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::alarm::Alarm;
use crate::downstream::{Downstream, Entrance};
use crate::forward::forward;
use crate::inspected::Inspected;
use crate::pool::{CONNECTION_WINDOW, STREAM_WINDOW};
use crate::spawner::Spawner;
use crate::trailing::Trailing;
use crate::tunnel;

/// How an HTTP/2 client begins (RFC 9113 §3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// How many headers the library takes unasked. A limit of our own makes it allocate for each
/// request.
const HEADERS_INLINE: usize = 100;
/// The most requests at once on a client's HTTP/2 connection.
const STREAMS_MAX: u32 = 200;

/// Serves a connection until it ends, or until the listener is told to and its requests are
/// answered.
pub(crate) async fn serve(entrance: Entrance, mut socket: TcpStream) {
    let _held = entrance.counters.connected();
    // A socket that cannot be set is about to fail anyway.
    let _ = socket.set_nodelay(true);
    if entrance.is_tcp() {
        tokio::select! {
            biased;
            () = entrance.tasks.cancelled() => {}
            () = tunnel::relay(&entrance, socket) => {}
        }
        return;
    }
    let Ok(peer) = socket.peer_addr() else { return };
    let peer = peer.ip().to_canonical();
    let Ok(peer_name) = HeaderValue::try_from(peer.to_string()) else { return };
    let mut first = BytesMut::new();
    let begun = tokio::select! {
        biased;
        () = entrance.tasks.cancelled() => return,
        begun = tokio::time::timeout(
            entrance.shared.options.head_timeout,
            speaks_http2(&mut socket, &mut first),
        ) => begun,
    };
    let mut downstream = Downstream {
        is_trusted: entrance.shared.options.trusted_proxies.contains(peer),
        shared: entrance.shared,
        listener: entrance.listener,
        counters: entrance.counters,
        peer,
        peer_name,
        alarm: Alarm::default(),
        link: None,
        tunnels: entrance.tasks.clone(),
    };
    match begun {
        // Boxed, so that connections of HTTP/1.1 have no room for it.
        Ok(Some(true)) => Box::pin(serve_http2(downstream, entrance.door, socket, first)).await,
        Ok(Some(false)) => {
            downstream.link = Some(Arc::default());
            serve_http1(downstream, entrance.tasks, entrance.door, socket, first).await;
        }
        // The client left, or said nothing that could be answered.
        Ok(None) | Err(_) => {}
    }
}

/// Reads until it is clear whether the client speaks HTTP/2; `None` when it left before.
async fn speaks_http2(socket: &mut TcpStream, first: &mut BytesMut) -> Option<bool> {
    loop {
        if socket.read_buf(first).await.ok()? == 0 {
            return None;
        }
        let common = first.len().min(PREFACE.len());
        if first[..common] != PREFACE[..common] {
            return Some(false);
        }
        if common == PREFACE.len() {
            return Some(true);
        }
    }
}

async fn serve_http1(
    downstream: Downstream,
    tasks: Tasks,
    door: Tasks,
    socket: TcpStream,
    first: BytesMut,
) {
    let link = downstream.link.clone().unwrap_or_default();
    let options = downstream.shared.options.clone();
    let trailers = link.trailers.clone();
    let io = Trailing::new(Inspected::http1(socket, first, link, &options), trailers);
    let downstream = Arc::new(downstream);
    let service = service_fn(move |request| {
        let (downstream, door) = (downstream.clone(), door.clone());
        // The library keeps the room for this future while the connection is idle.
        Box::pin(async move {
            let mut response = forward(downstream, request).await;
            // The client hears of it before it sends the next request, which could be lost otherwise.
            if door.is_cancelled() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        })
    });
    let mut builder = http1::Builder::new();
    // The inspector keeps the limits and deadlines.
    builder.header_read_timeout(None);
    if options.limits.headers_max > HEADERS_INLINE {
        builder.max_headers(options.limits.headers_max);
    }
    let connection = builder.serve_connection(TokioIo::new(io), service).with_upgrades();
    let mut connection = pin!(connection);
    tokio::select! {
        biased;
        ended = connection.as_mut() => return log_end(ended),
        () = tasks.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    log_end(connection.await);
}

async fn serve_http2(downstream: Downstream, door: Tasks, socket: TcpStream, first: BytesMut) {
    let options = downstream.shared.options.clone();
    let io = Inspected::http2(socket, first, &options);
    let streams = Spawner::new(downstream.tunnels.clone());
    let downstream = Arc::new(downstream);
    let service = service_fn(move |request| {
        let downstream = downstream.clone();
        async move { Ok::<_, Infallible>(forward(downstream, request).await) }
    });
    let head_size = u32::try_from(options.limits.head_size_max).unwrap_or(u32::MAX);
    let connection = http2::Builder::new(streams)
        .timer(TokioTimer::new())
        .max_header_list_size(head_size)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_pending_accept_reset_streams(20)
        .max_local_error_reset_streams(1024)
        .keep_alive_interval(options.idle_timeout)
        .serve_connection(TokioIo::new(io), service);
    let mut connection = pin!(connection);
    tokio::select! {
        biased;
        ended = connection.as_mut() => return log_end(ended),
        () = door.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    log_end(connection.await);
}

fn log_end(ended: hyper::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "a client's connection ended early");
    }
}

//! Detects the protocol of a client connection and serves its requests.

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

use crate::downstream::{Downstream, ListenerContext};
use crate::forward::forward;
use crate::inspected_stream::InspectedStream;
use crate::pool::{CONNECTION_WINDOW, STREAM_WINDOW};
use crate::reusable_timer::ReusableTimer;
use crate::spawner::Http2Spawner;
use crate::trailer_writer::TrailerWriter;
use crate::tunnel;

/// The HTTP/2 client connection preface (RFC 9113 §3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// hyper's default header limit. Setting a custom limit makes it allocate for each request.
const HEADERS_INLINE: usize = 100;
/// Maximum concurrent requests on a client's HTTP/2 connection.
const STREAMS_MAX: u32 = 200;

/// Serves a connection until it closes, or until the listener shuts down and in-flight requests
/// finish.
pub(crate) async fn serve(context: ListenerContext, mut socket: TcpStream) {
    let _gauge = context.counters.track_connection();
    // If this fails, the socket is about to fail anyway.
    let _ = socket.set_nodelay(true);
    if context.is_tcp() {
        tokio::select! {
            biased;
            () = context.tasks.cancelled() => {}
            () = tunnel::relay(&context, socket) => {}
        }
        return;
    }
    let Ok(peer) = socket.peer_addr() else { return };
    let peer = peer.ip().to_canonical();
    let Ok(peer_header) = HeaderValue::try_from(peer.to_string()) else { return };
    let mut initial_bytes = BytesMut::new();
    let is_http2 = tokio::select! {
        biased;
        () = context.tasks.cancelled() => return,
        is_http2 = tokio::time::timeout(
            context.proxy.options.head_timeout,
            detect_http2(&mut socket, &mut initial_bytes),
        ) => is_http2,
    };
    let mut downstream = Downstream {
        is_trusted: context.proxy.options.trusted_proxies.contains(peer),
        proxy: context.proxy,
        listener: context.listener,
        counters: context.counters,
        peer,
        peer_header,
        is_public: false,
        tls: None,
        timer: ReusableTimer::default(),
        link: None,
        tunnels: context.tasks.clone(),
    };
    match is_http2 {
        // Boxed to keep the future small for HTTP/1.1 connections.
        Ok(Some(true)) => {
            Box::pin(serve_http2(downstream, context.accept_tasks, socket, initial_bytes)).await;
        }
        Ok(Some(false)) => {
            downstream.link = Some(Arc::default());
            serve_http1(downstream, context.tasks, context.accept_tasks, socket, initial_bytes)
                .await;
        }
        // The client disconnected or timed out before its protocol was known.
        Ok(None) | Err(_) => {}
    }
}

/// Reads enough to return whether the client uses HTTP/2. Returns `None` if it disconnects first.
async fn detect_http2(socket: &mut TcpStream, initial_bytes: &mut BytesMut) -> Option<bool> {
    loop {
        if socket.read_buf(initial_bytes).await.ok()? == 0 {
            return None;
        }
        let common = initial_bytes.len().min(PREFACE.len());
        if initial_bytes[..common] != PREFACE[..common] {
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
    accept_tasks: Tasks,
    socket: TcpStream,
    initial_bytes: BytesMut,
) {
    let link = downstream.link.clone().unwrap_or_default();
    let options = downstream.proxy.options.clone();
    let trailers = link.trailers.clone();
    let io =
        TrailerWriter::new(InspectedStream::http1(socket, initial_bytes, link, &options), trailers);
    let downstream = Arc::new(downstream);
    let service = service_fn(move |request| {
        let (downstream, accept_tasks) = (downstream.clone(), accept_tasks.clone());
        // Boxed, because hyper keeps this future's memory while the connection is idle.
        Box::pin(async move {
            let mut response = forward(downstream, request).await;
            // Announce the close, so that the client does not send another request that could be
            // lost.
            if accept_tasks.is_cancelled() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        })
    });
    let mut builder = http1::Builder::new();
    // `InspectedStream` enforces the limits and timeouts.
    builder.header_read_timeout(None);
    if options.limits.headers_max > HEADERS_INLINE {
        builder.max_headers(options.limits.headers_max);
    }
    let connection = builder.serve_connection(TokioIo::new(io), service).with_upgrades();
    let mut connection = pin!(connection);
    tokio::select! {
        biased;
        result = connection.as_mut() => return log_connection_error(result),
        () = tasks.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    log_connection_error(connection.await);
}

async fn serve_http2(
    downstream: Downstream,
    accept_tasks: Tasks,
    socket: TcpStream,
    initial_bytes: BytesMut,
) {
    let options = downstream.proxy.options.clone();
    let io = InspectedStream::http2(socket, initial_bytes, &options);
    let executor = Http2Spawner::new(downstream.tunnels.clone());
    let downstream = Arc::new(downstream);
    let service = service_fn(move |request| {
        let downstream = downstream.clone();
        async move { Ok::<_, Infallible>(forward(downstream, request).await) }
    });
    let head_size = u32::try_from(options.limits.head_size_max).unwrap_or(u32::MAX);
    let connection = http2::Builder::new(executor)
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
        result = connection.as_mut() => return log_connection_error(result),
        () = accept_tasks.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    log_connection_error(connection.await);
}

fn log_connection_error(result: hyper::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "a client's connection ended early");
    }
}

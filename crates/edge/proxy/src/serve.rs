//! Detects the protocol of a client connection and serves its requests.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use http_body::Body;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use synod_task::Tasks;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use crate::client_stream::{ClientStream, ClientTransport};
use crate::downstream::{Downstream, ListenerContext};
use crate::forward::forward;
use crate::inspected_stream::InspectedStream;
use crate::pool::{CONNECTION_WINDOW, STREAM_WINDOW};
use crate::public_client::{MonitoredBody, PublicRequestGuard};
use crate::reusable_timer::ReusableTimer;
use crate::spawner::Http2Spawner;
use crate::tls::TlsSession;
use crate::trailer_writer::TrailerWriter;
use crate::{TUNNEL_LISTENER, UPLINK_LISTENER, public, tunnel, tunnel_server};

/// The HTTP/2 client connection preface (RFC 9113 §3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// hyper's default header limit. Setting a custom limit makes it allocate for each request.
const HEADERS_INLINE: usize = 100;
/// Maximum concurrent requests on a client's HTTP/2 connection.
const STREAMS_MAX: u32 = 200;
/// The time allowed for telling a stalled client that its connection closes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a connection until it closes, or until the listener shuts down and in-flight requests
/// finish.
pub(crate) async fn serve(context: ListenerContext, socket: TcpStream) {
    let _gauge = context.counters.track_connection();
    // If this fails, the socket is about to fail anyway.
    let _ = socket.set_nodelay(true);
    if matches!(&*context.listener, TUNNEL_LISTENER | UPLINK_LISTENER) {
        return Box::pin(tunnel_server::serve(&context, socket)).await;
    }
    let Ok(mut peer) = socket.peer_addr().map(|peer| peer.ip().to_canonical()) else { return };
    if context.caller.is_some() {
        // The address of an instance's own namespace means nothing to routes and services.
        peer = Ipv4Addr::LOCALHOST.into();
    }
    let deadline = Instant::now() + context.proxy.options.head_timeout;
    let (mut socket, tls) = match open(&context, socket, &mut peer, deadline).await {
        Ok(opened) => opened,
        Err(error) => return tracing::debug!(%peer, %error, "refused a connection"),
    };
    if context.is_tcp() {
        let ClientTransport::Plain(socket) = &mut socket.transport else { return };
        tokio::select! {
            biased;
            () = context.tasks.cancelled() => {}
            () = tunnel::relay(&context, socket, peer) => {}
        }
        return;
    }
    let Ok(peer_header) = HeaderValue::try_from(peer.to_string()) else { return };
    let mut initial_bytes = BytesMut::new();
    let is_http2 = tokio::select! {
        biased;
        () = context.tasks.cancelled() => return,
        is_http2 = timeout_at(deadline, detect_http2(&mut socket, &mut initial_bytes)) => is_http2,
    };
    let mut downstream = Downstream {
        is_trusted: context.proxy.options.trusted_proxies.contains(peer),
        proxy: context.proxy,
        listener: context.listener,
        counters: context.counters,
        peer,
        caller: context.caller,
        peer_header,
        is_public: context.public.is_some(),
        client: socket.client.clone(),
        tls,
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

/// Performs the handshakes of a public listener. Other listeners have none.
async fn open(
    context: &ListenerContext,
    socket: TcpStream,
    peer: &mut IpAddr,
    deadline: Instant,
) -> io::Result<(ClientStream, Option<TlsSession>)> {
    let Some(listener) = context.public else {
        return Ok((ClientStream::plain(socket), None));
    };
    let opened = Box::pin(public::open(&context.proxy, listener, socket, peer));
    tokio::select! {
        biased;
        () = context.tasks.cancelled() => Err(io::ErrorKind::ConnectionAborted.into()),
        opened = timeout_at(deadline, opened) => opened?,
    }
}

/// Reads enough to return whether the client uses HTTP/2. Returns `None` if it disconnects first.
async fn detect_http2(socket: &mut ClientStream, initial_bytes: &mut BytesMut) -> Option<bool> {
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
    socket: ClientStream,
    initial_bytes: BytesMut,
) {
    let link = downstream.link.clone().unwrap_or_default();
    let options = downstream.proxy.options.clone();
    let trailers = link.trailers.clone();
    let io =
        TrailerWriter::new(InspectedStream::http1(socket, initial_bytes, link, &options), trailers);
    let stalled = wait_for_stall(&downstream);
    let downstream = Arc::new(downstream);
    let service = service_fn(move |request| {
        let (downstream, accept_tasks) = (downstream.clone(), accept_tasks.clone());
        // Boxed, because hyper keeps this future's memory while the connection is idle.
        Box::pin(async move {
            let guard = downstream.client.clone().map(PublicRequestGuard::new);
            let link = downstream.link.clone();
            let mut response = forward(downstream, request).await;
            if let (Some(link), None) = (link, response.body().size_hint().exact()) {
                link.start_streaming();
            }
            // Announce the close, so that the client does not send another request that could be
            // lost.
            if accept_tasks.is_cancelled() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| MonitoredBody::new(body, guard)))
        })
    });
    let mut builder = http1::Builder::new();
    // `InspectedStream` enforces the limits and timeouts.
    builder.header_read_timeout(None);
    if options.limits.headers_max > HEADERS_INLINE {
        builder.max_headers(options.limits.headers_max);
    }
    let connection = builder.serve_connection(TokioIo::new(io), service).with_upgrades();
    drive(pin!(connection), http1::UpgradeableConnection::graceful_shutdown, &tasks, stalled).await;
}

async fn serve_http2(
    downstream: Downstream,
    accept_tasks: Tasks,
    socket: ClientStream,
    initial_bytes: BytesMut,
) {
    let options = downstream.proxy.options.clone();
    let io = InspectedStream::http2(socket, initial_bytes, &options);
    let executor = Http2Spawner::new(downstream.tunnels.clone());
    let stalled = wait_for_stall(&downstream);
    let downstream = Arc::new(downstream);
    let service = service_fn(move |request| {
        let downstream = downstream.clone();
        async move {
            let guard = downstream.client.clone().map(PublicRequestGuard::new);
            let response = forward(downstream, request).await;
            Ok::<_, Infallible>(response.map(|body| MonitoredBody::new(body, guard)))
        }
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
    drive(pin!(connection), http2::Connection::graceful_shutdown, &accept_tasks, stalled).await;
}

/// Completes when a public client has been idle or too slow for too long.
fn wait_for_stall(downstream: &Downstream) -> impl Future<Output = ()> + use<> {
    let (client, timeout) = (downstream.client.clone(), downstream.proxy.options.idle_timeout);
    async move {
        match client {
            Some(client) => client.stalled(timeout).await,
            None => pending().await,
        }
    }
}

/// Runs a connection to its end. Cancelling `tasks` lets its requests finish, but a stall does not.
async fn drive<C: Future<Output = hyper::Result<()>>>(
    mut connection: Pin<&mut C>,
    shut_down: fn(Pin<&mut C>),
    tasks: &Tasks,
    stalled: impl Future<Output = ()>,
) {
    let (mut stalled, mut is_closing) = (pin!(stalled), false);
    loop {
        tokio::select! {
            biased;
            // First, so that a busy connection cannot use up the task's budget before the timer.
            () = &mut stalled => break,
            result = connection.as_mut() => return log_connection_error(result),
            () = tasks.cancelled(), if !is_closing => is_closing = true,
        }
        shut_down(connection.as_mut());
    }
    shut_down(connection.as_mut());
    let _ = timeout(CLOSE_TIMEOUT, connection).await;
}

fn log_connection_error(result: hyper::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "a client's connection ended early");
    }
}

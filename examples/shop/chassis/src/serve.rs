//! The HTTP server, with request logging and graceful shutdown.

use std::io;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::StatusCode;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::{ProblemResponse, log, trace};

/// Serves `router` and `GET /healthz` on the port in `PORT`, at `LISTEN_HOST` or on loopback. On
/// SIGTERM or SIGINT, stops accepting connections, finishes the requests in flight, and returns.
///
/// # Errors
/// Fails if `PORT` is missing or invalid, or the port is already in use.
pub async fn serve(mut router: Router) -> io::Result<()> {
    let port = std::env::var("PORT").map_err(|_| io::Error::other("set PORT to listen on"))?;
    let port: u16 =
        port.parse().map_err(|_| io::Error::other(format!("PORT is {port:?}, not a port")))?;
    // Install the handlers before listening, so that no signal is missed.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        log::info("draining", json!({}));
    };

    let host = std::env::var("LISTEN_HOST").unwrap_or_else(|_| "127.0.0.1".into());
    let listener = TcpListener::bind((host, port)).await;
    let listener = listener.map_err(|error| io::Error::other(format!("port {port}: {error}")))?;
    log::info("listening", json!({ "address": listener.local_addr()?.to_string() }));
    if is_broken_release() {
        router = router.layer(middleware::from_fn(fail_some_requests));
    }
    // The health route comes after the logging layer, so that probes do not fill the log.
    let router =
        router.layer(middleware::from_fn(trace_request)).route("/healthz", get(|| async { "ok" }));
    axum::serve(listener, router).with_graceful_shutdown(stop).await?;
    log::info("stopped", json!({}));
    Ok(())
}

/// Converts the result of a service's `main` to an exit code, and logs the error.
pub fn exit(result: io::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    log::error("fatal error", json!({ "error": error.to_string() }));
    ExitCode::FAILURE
}

/// Returns whether `RELEASE` is `broken-SERVICE`, which simulates a bug for a rollout to find.
fn is_broken_release() -> bool {
    let variable = |name| std::env::var(name).unwrap_or_default();
    variable("RELEASE") == format!("broken-{}", variable("SYNOD_SERVICE"))
}

async fn fail_some_requests(request: Request, next: Next) -> Response {
    static COUNT: AtomicU64 = AtomicU64::new(1);
    if COUNT.fetch_add(1, Ordering::Relaxed).is_multiple_of(5) {
        return ProblemResponse::new(StatusCode::INTERNAL_SERVER_ERROR, "broken release")
            .into_response();
    }
    next.run(request).await
}

async fn trace_request(request: Request, next: Next) -> Response {
    let parent = request.headers().get(trace::HEADER).cloned();
    trace::PARENT.scope(parent, log_request(request, next)).await
}

async fn log_request(request: Request, next: Next) -> Response {
    let (method, path) = (request.method().to_string(), request.uri().path().to_owned());
    let started = Instant::now();
    let response = next.run(request).await;
    let (status, elapsed) = (response.status().as_u16(), started.elapsed());
    let fields = json!({
        "method": method, "path": path, "status": status, "elapsed_us": elapsed.as_micros() as u64,
    });
    let level = if status < 500 { log::info } else { log::warn };
    level("request", fields);
    response
}

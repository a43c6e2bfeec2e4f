//! Protocol versions, limits and timeouts of an HTTP connection.

use std::sync::Arc;
use std::time::Duration;

use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper_util::rt::TokioTimer;
use synod_task::{BoxFuture, TaskKind, Tasks};

/// Settings for serving a connection. The default is HTTP/1 only, without a timeout.
#[derive(Clone, Default)]
pub struct HttpOptions {
    /// The time that an HTTP/1 client has to send a request head, including idle time.
    pub head_timeout: Option<Duration>,
    /// Enables HTTP/2 for clients that start with its connection preface.
    pub http2: Option<Http2Options>,
}

/// HTTP/2 settings.
#[derive(Clone)]
pub struct Http2Options {
    pub executor: RequestExecutor,
    /// The initial flow-control window of each stream, in bytes.
    pub stream_window: u32,
    /// The initial flow-control window of the connection, in bytes.
    pub connection_window: u32,
    /// The maximum number of concurrent streams.
    pub streams_max: u32,
    /// The interval between pings to an idle client. `None` disables pings.
    pub ping_interval: Option<Duration>,
    /// The time that the client has to acknowledge a ping.
    pub ping_timeout: Duration,
    /// Whether responses get a `Date` header.
    pub sends_date: bool,
}

impl Http2Options {
    /// Returns hyper's default settings.
    #[must_use]
    pub fn new(executor: RequestExecutor) -> Self {
        Self {
            executor,
            stream_window: 1 << 20,
            connection_window: 1 << 20,
            streams_max: 200,
            ping_interval: None,
            ping_timeout: Duration::from_secs(20),
            sends_date: true,
        }
    }

    pub(crate) fn into_builder(self) -> http2::Builder<RequestExecutor> {
        let mut builder = http2::Builder::new(self.executor);
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(self.stream_window)
            .initial_connection_window_size(self.connection_window)
            .max_concurrent_streams(self.streams_max)
            .keep_alive_interval(self.ping_interval)
            .keep_alive_timeout(self.ping_timeout)
            .auto_date_header(self.sends_date);
        builder
    }
}

/// Runs the future that hyper creates for each HTTP/2 request.
#[derive(Clone)]
pub struct RequestExecutor(Arc<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>);

impl RequestExecutor {
    pub fn new(execute: impl Fn(BoxFuture<'static, ()>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(execute))
    }

    /// Returns an executor that spawns one task per request.
    #[must_use]
    pub fn spawning(tasks: &Tasks, kind: TaskKind) -> Self {
        let tasks = tasks.clone();
        Self::new(move |request| tasks.spawn_boxed(kind, request))
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for RequestExecutor {
    fn execute(&self, request: F) {
        (self.0)(Box::pin(request));
    }
}

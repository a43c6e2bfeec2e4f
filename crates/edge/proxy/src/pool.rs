//! Pools connections to endpoints.
//!
//! Each endpoint and protocol has an [`EndpointPool`]. A configuration references its endpoints'
//! pools directly, so requests need no lookup. HTTP/1.1 connections serve one request at a time and
//! are reused newest first, so that surplus ones expire. HTTP/2 connections are shared by up to
//! [`STREAMS_MAX`] requests. A tunnel in the mesh serves only the caller whose certificate it has.
//!
//! A server may close an idle connection just as it is reused. Connections known to be closed are
//! skipped, and a request that cannot be retried also probes the socket first.
//!
//! When an endpoint leaves the configuration, its pool is withdrawn. It then leases no more
//! connections, even to requests with an older configuration, and callers can wait for its
//! in-flight requests to finish.

use std::collections::HashMap;
use std::io::ErrorKind::{ConnectionRefused, HostUnreachable, TimedOut};
use std::net::{self, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fmt, io};

use http::{Request, Response, header};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use synod_mesh::MeshIdentity;
use synod_routing::{EndpointAddress, UpstreamProtocol};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::coalesce::UpstreamSocket;
use crate::connector::EndpointConnector;
use crate::drain_timer::DrainTimer;
use crate::failed_connection::ReportThrottle;
use crate::hold::RetryWindow;
use crate::in_flight::InFlightCounter;
use crate::node_tunnel::{PeerState, UpstreamStream};
use crate::request_body::RequestBody;
use crate::spawner::Http2Spawner;
use crate::trailer_writer::{TrailerSlot, TrailerWriter};
use crate::{OnFailedConnection, ProxyOptions};

/// Maximum concurrent requests per HTTP/2 connection. Servers commonly allow 100.
const STREAMS_MAX: usize = 100;
/// Maximum expected delay until an exited endpoint is removed from the configuration.
const REMOVAL_DELAY_MAX: Duration = Duration::from_secs(1);
/// The same for an endpoint on another node, which may learn of the change first.
const REMOTE_DELAY_MAX: Duration = Duration::from_secs(5);
/// HTTP/2 flow-control windows, which bound the buffering per stream and per connection.
pub(crate) const STREAM_WINDOW: u32 = 64 * 1024;
pub(crate) const CONNECTION_WINDOW: u32 = 1024 * 1024;

const CONNECTION_TASK: TaskKind = TaskKind::transient("proxy-upstream");

/// All endpoint pools, by address and protocol.
pub(crate) struct UpstreamPool {
    endpoints: Mutex<HashMap<(EndpointAddress, UpstreamProtocol), Weak<EndpointPool>>>,
    options: Arc<ProxyOptions>,
    tasks: Tasks,
}

impl UpstreamPool {
    pub(crate) fn new(options: Arc<ProxyOptions>, tasks: Tasks) -> Self {
        Self { endpoints: Mutex::default(), options, tasks }
    }

    /// Returns an endpoint's pool, which lives while a configuration or request holds it.
    /// Withdrawal is permanent, so an endpoint that returns gets a new pool.
    pub(crate) fn endpoint(
        &self,
        address: &EndpointAddress,
        protocol: UpstreamProtocol,
    ) -> Arc<EndpointPool> {
        let mut pools = self.endpoints.lock();
        let entry = pools.entry((address.clone(), protocol)).or_default();
        if let Some(pool) = entry.upgrade().filter(|pool| !pool.in_flight.is_closed()) {
            return pool;
        }
        let requests_max = self.options.upstream_requests_max;
        let pool = Arc::new(EndpointPool {
            connector: EndpointConnector::new(address.clone(), &self.options),
            protocol,
            idle_http1: Mutex::default(),
            http2_connections: tokio::sync::Mutex::default(),
            permits: Arc::new(Semaphore::new(requests_max)),
            limited_permits: Arc::new(Semaphore::new(requests_max - requests_max / 4)),
            in_flight: InFlightCounter::default(),
            draining: watch::Sender::default(),
            created_at: Instant::now(),
            failure_throttle: ReportThrottle::default(),
            options: self.options.clone(),
            tasks: self.tasks.clone(),
        });
        *entry = Arc::downgrade(&pool);
        pool
    }

    /// Records that the endpoint's instance is about to be stopped.
    pub(crate) fn mark_draining(&self, address: EndpointAddress, protocol: UpstreamProtocol) {
        let pool = self.endpoints.lock().get(&(address, protocol)).and_then(Weak::upgrade);
        if let Some(pool) = pool {
            pool.draining.send_replace(true);
        }
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    pub(crate) fn hold_timeout(&self) -> Duration {
        self.options.hold_timeout
    }

    /// Closes connections that were idle for too long.
    pub(crate) fn sweep(&self) {
        self.endpoints.lock().retain(|_, pool| pool.strong_count() > 0);
        let pools: Vec<_> = self.endpoints.lock().values().filter_map(Weak::upgrade).collect();
        let now = Instant::now();
        for pool in pools {
            pool.idle_http1.lock().retain(|idle| pool.is_fresh(idle, now));
            pool.close_expired_http2_tunnels();
        }
    }
}

/// The connections to one endpoint.
pub(crate) struct EndpointPool {
    pub(crate) connector: EndpointConnector,
    protocol: UpstreamProtocol,
    idle_http1: Mutex<Vec<IdleHttp1Connection>>,
    http2_connections: tokio::sync::Mutex<Vec<Http2Connection>>,
    permits: Arc<Semaphore>,
    /// Taken before `permits` by requests with [`PermitShare::Limited`].
    limited_permits: Arc<Semaphore>,
    /// Counts each request from before it waits for a permit until the last byte of its response.
    in_flight: InFlightCounter,
    /// Whether the instance is about to be stopped.
    draining: watch::Sender<bool>,
    /// The time at which the endpoint entered the configuration.
    created_at: Instant,
    failure_throttle: ReportThrottle,
    options: Arc<ProxyOptions>,
    tasks: Tasks,
}

struct IdleHttp1Connection {
    connection: Http1Connection,
    since: Instant,
}

struct Http1Connection {
    sender: http1::SendRequest<RequestBody>,
    /// A duplicate of the socket, used to detect a close that the connection's task has not seen
    /// yet.
    probe: Arc<net::TcpStream>,
    trailers: TrailerSlot,
    caller: Option<MeshIdentity>,
    created_at: Instant,
}

struct Http2Connection {
    sender: http2::SendRequest<RequestBody>,
    load: Arc<Http2Load>,
    caller: Option<MeshIdentity>,
    created_at: Instant,
}

#[derive(Default)]
struct Http2Load {
    streams: AtomicUsize,
    /// The peer accepts no new streams, but may still finish the open ones.
    is_retired: AtomicBool,
}

/// Selects the connections that a request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReusePolicy {
    /// Any connection not known to be closed, for a request that can be retried.
    Any,
    /// Only a new connection.
    New,
    /// A connection whose socket was just checked, for a request that cannot be retried.
    Probed,
}

/// The part of an endpoint's concurrency limit that a request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PermitShare {
    All,
    /// Three quarters, so that public requests and subrequests cannot starve calls between services.
    Limited,
}

/// A failure to lease a connection.
#[derive(Debug)]
pub(crate) enum CheckoutError {
    Connect(io::Error),
    Handshake(hyper::Error),
    Overloaded,
    /// A newer configuration has removed the endpoint.
    Withdrawn,
}

impl fmt::Display for CheckoutError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(error) => error.fmt(f),
            Self::Handshake(error) => error.fmt(f),
            Self::Overloaded => f.write_str("too many concurrent requests"),
            Self::Withdrawn => f.write_str("the endpoint was removed"),
        }
    }
}

impl EndpointPool {
    pub(crate) fn direct_address(&self) -> Option<SocketAddr> {
        match self.connector.address {
            EndpointAddress::Direct(address) | EndpointAddress::Pod(address) => Some(address),
            EndpointAddress::Tunnel(_) => None,
        }
    }

    pub(crate) fn protocol(&self) -> UpstreamProtocol {
        self.protocol
    }

    /// Returns whether the endpoint may not be listening yet.
    pub(crate) fn is_new(&self) -> bool {
        self.created_at.elapsed() < self.options.listen_timeout
    }

    /// Returns whether `error` shows that the endpoint is unhealthy.
    pub(crate) fn is_at_fault(&self, error: &CheckoutError) -> bool {
        match error {
            _ if self.is_new() => false,
            // Other errors mean that the proxy itself has run out of descriptors or ports.
            CheckoutError::Connect(error) => {
                matches!(error.kind(), ConnectionRefused | HostUnreachable | TimedOut)
            }
            CheckoutError::Handshake(_) => true,
            CheckoutError::Overloaded | CheckoutError::Withdrawn => false,
        }
    }

    /// Returns the retry window after a failed connection. A new endpoint may not be listening yet,
    /// and one that has exited is about to leave the configuration.
    pub(crate) fn retry_window(&self) -> RetryWindow {
        match self.connector.peer_state() {
            Some(PeerState::Up | PeerState::Suspect) if self.is_new() => {
                RetryWindow::Within(self.options.listen_timeout)
            }
            Some(PeerState::Up | PeerState::Suspect) => RetryWindow::Within(REMOTE_DELAY_MAX),
            None if self.is_new() => {
                RetryWindow::Until((self.created_at + self.options.listen_timeout).into())
            }
            None | Some(PeerState::Down) => RetryWindow::Within(REMOVAL_DELAY_MAX),
        }
    }

    /// Returns the failure callback, unless the endpoint is withdrawn or was reported recently.
    pub(crate) fn failure_callback(&self) -> Option<&OnFailedConnection> {
        let callback = self.options.on_failed_connection.as_ref()?;
        (!self.in_flight.is_closed() && self.failure_throttle.try_acquire()).then_some(callback)
    }

    /// Leases a connection for one request.
    pub(crate) async fn lease(
        self: &Arc<Self>,
        reuse: ReusePolicy,
        share: PermitShare,
        caller: Option<&MeshIdentity>,
    ) -> Result<ConnectionLease, CheckoutError> {
        let caller = caller.filter(|_| self.connector.is_tunnel());
        let guard = self.track_request().ok_or(CheckoutError::Withdrawn)?;
        let limited_permit = match share {
            PermitShare::All => None,
            PermitShare::Limited => Some(self.acquire(&self.limited_permits).await?),
        };
        let permit = self.acquire(&self.permits).await?;
        // The large handshake futures are boxed, so that requests on idle connections do not pay
        // for them.
        let transport = match self.protocol {
            UpstreamProtocol::Http2 => Box::pin(self.reserve_http2_stream(caller)).await?,
            UpstreamProtocol::Http1 | UpstreamProtocol::Tcp => {
                match self.take_idle(reuse, caller) {
                    Some(connection) => LeasedTransport::Reused(connection),
                    None => LeasedTransport::New(Box::pin(self.open_http1(caller)).await?),
                }
            }
        };
        Ok(ConnectionLease { transport, guard, _permit: permit, _limited_permit: limited_permit })
    }

    pub(crate) fn track_request(self: &Arc<Self>) -> Option<EndpointGuard> {
        self.in_flight.try_enter().then(|| EndpointGuard(self.clone()))
    }

    /// Rejects new requests and those waiting for a permit. Closes idle connections, which could
    /// keep the instance from exiting.
    pub(crate) fn withdraw(&self) {
        self.in_flight.close();
        self.permits.close();
        self.limited_permits.close();
        self.idle_http1.lock().clear();
        self.close_expired_http2_tunnels();
    }

    /// The other node waits for these tunnels before it stops an instance or an old data plane.
    /// Their open streams continue.
    fn close_expired_http2_tunnels(&self) {
        if self.direct_address().is_none()
            && let Ok(mut connections) = self.http2_connections.try_lock()
        {
            let is_open = !self.in_flight.is_closed();
            connections.retain(|it| is_open && self.connector.may_reuse(it.created_at));
        }
    }

    pub(crate) fn in_flight(&self) -> &InFlightCounter {
        &self.in_flight
    }

    async fn acquire(
        &self,
        permits: &Arc<Semaphore>,
    ) -> Result<OwnedSemaphorePermit, CheckoutError> {
        if let Ok(permit) = permits.clone().try_acquire_owned() {
            return Ok(permit);
        }
        let permit = permits.clone().acquire_owned();
        let permit = tokio::time::timeout(self.options.connect_timeout, permit).await;
        permit.map_err(|_| CheckoutError::Overloaded)?.map_err(|_| CheckoutError::Withdrawn)
    }

    fn take_idle(
        &self,
        reuse: ReusePolicy,
        caller: Option<&MeshIdentity>,
    ) -> Option<Http1Connection> {
        if reuse == ReusePolicy::New {
            return None;
        }
        let now = Instant::now();
        let mut idle = self.idle_http1.lock();
        while let Some(index) = idle.iter().rposition(|it| it.connection.caller.as_ref() == caller)
        {
            let candidate = idle.remove(index);
            if self.is_fresh(&candidate, now)
                && (reuse == ReusePolicy::Any || candidate.connection.is_reusable())
            {
                return Some(candidate.connection);
            }
        }
        None
    }

    fn is_fresh(&self, idle: &IdleHttp1Connection, now: Instant) -> bool {
        !idle.connection.sender.is_closed()
            && now.duration_since(idle.since) < self.options.upstream_idle_timeout
            && self.is_below_max_age(idle.connection.created_at, now)
    }

    fn is_below_max_age(&self, created_at: Instant, now: Instant) -> bool {
        now.duration_since(created_at) < self.options.upstream_age_max
            && self.connector.may_reuse(created_at)
    }

    async fn connect(
        &self,
        caller: Option<&MeshIdentity>,
    ) -> Result<UpstreamStream, CheckoutError> {
        self.connector.connect(caller).await.map_err(CheckoutError::Connect)
    }

    async fn open_http1(
        &self,
        caller: Option<&MeshIdentity>,
    ) -> Result<Http1Connection, CheckoutError> {
        let socket = self.connect(caller).await?;
        let probe = socket.socket().map_err(CheckoutError::Connect)?;
        let trailers = TrailerSlot::default();
        let io = TrailerWriter::new(UpstreamSocket::new(socket), trailers.clone());
        let handshake = http1::Builder::new().handshake(TokioIo::new(io)).await;
        let (sender, connection) = handshake.map_err(CheckoutError::Handshake)?;
        // Connection errors reach the pending request, and are irrelevant if there is none.
        self.tasks.spawn(CONNECTION_TASK, async { drop(connection.with_upgrades().await) });
        Ok(Http1Connection {
            sender,
            probe,
            trailers,
            caller: caller.cloned(),
            created_at: Instant::now(),
        })
    }

    /// Reserves a stream on an HTTP/2 connection. Holds the lock while connecting, so that a burst
    /// of first requests opens only one connection.
    async fn reserve_http2_stream(
        &self,
        caller: Option<&MeshIdentity>,
    ) -> Result<LeasedTransport, CheckoutError> {
        let peer_state = self.connector.peer_state();
        let mut connections = self.http2_connections.lock().await;
        if self.connector.peer_state() > peer_state {
            // The node fell silent during the previous request's attempt.
            return Err(CheckoutError::Connect(io::ErrorKind::TimedOut.into()));
        }
        let now = Instant::now();
        connections.retain(|http2_connection| {
            let is_used = http2_connection.load.streams.load(Ordering::Relaxed) > 0;
            let is_open = !http2_connection.sender.is_closed()
                && !http2_connection.load.is_retired.load(Ordering::Relaxed);
            is_open && (is_used || self.is_below_max_age(http2_connection.created_at, now))
        });
        let free = connections.iter().find(|http2_connection| {
            let streams = http2_connection.load.streams.load(Ordering::Relaxed);
            streams < STREAMS_MAX
                && http2_connection.caller.as_ref() == caller
                && self.is_below_max_age(http2_connection.created_at, now)
        });
        if let Some(http2_connection) = free {
            return Ok(http2_connection.reserve_stream());
        }
        let socket = self.connect(caller).await?;
        let handshake =
            http2_builder(&self.tasks, &self.options).handshake(TokioIo::new(socket)).await;
        let (sender, connection) = handshake.map_err(CheckoutError::Handshake)?;
        self.tasks.spawn(CONNECTION_TASK, async { drop(connection.await) });
        let http2_connection = Http2Connection {
            sender,
            load: Arc::default(),
            caller: caller.cloned(),
            created_at: Instant::now(),
        };
        let transport = http2_connection.reserve_stream();
        connections.push(http2_connection);
        Ok(transport)
    }
}

/// Returns the settings of HTTP/2 connections to endpoints.
pub(crate) fn http2_builder(tasks: &Tasks, options: &ProxyOptions) -> http2::Builder<Http2Spawner> {
    let mut builder = http2::Builder::new(Http2Spawner::new(tasks.clone()));
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(u32::try_from(options.limits.head_size_max).unwrap_or(65536))
        .keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(10));
    builder
}

impl Http1Connection {
    /// Returns whether the socket has no pending EOF, error or unexpected data.
    fn is_reusable(&self) -> bool {
        let peeked = self.probe.peek(&mut [0]);
        matches!(peeked, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
    }
}

impl Http2Connection {
    fn reserve_stream(&self) -> LeasedTransport {
        self.load.streams.fetch_add(1, Ordering::Relaxed);
        LeasedTransport::Stream(self.sender.clone(), Http2StreamGuard(self.load.clone()))
    }
}

/// Counts as one of a connection's requests until it is dropped.
struct Http2StreamGuard(Arc<Http2Load>);

impl Drop for Http2StreamGuard {
    fn drop(&mut self) {
        self.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts as one of an endpoint's requests until it is dropped.
pub(crate) struct EndpointGuard(Arc<EndpointPool>);

impl Drop for EndpointGuard {
    fn drop(&mut self) {
        self.0.in_flight.leave();
    }
}

/// A connection leased to one request. Dropping the lease without releasing it closes an HTTP/1.1
/// connection.
pub(crate) struct ConnectionLease {
    transport: LeasedTransport,
    guard: EndpointGuard,
    _permit: OwnedSemaphorePermit,
    _limited_permit: Option<OwnedSemaphorePermit>,
}

enum LeasedTransport {
    New(Http1Connection),
    Reused(Http1Connection),
    Stream(http2::SendRequest<RequestBody>, Http2StreamGuard),
}

impl ConnectionLease {
    /// Returns whether the connection may have been used before, so that the peer may have closed
    /// it since.
    pub(crate) fn is_reused(&self) -> bool {
        !matches!(self.transport, LeasedTransport::New(_))
    }

    /// Sends the request. The error holds the request when none of it was sent.
    pub(crate) async fn send(
        &mut self,
        mut request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, TrySendError<Request<RequestBody>>> {
        match &mut self.transport {
            LeasedTransport::New(connection) | LeasedTransport::Reused(connection) => {
                // The connection's task may not have finished the previous request yet.
                if !connection.sender.is_ready() {
                    // Any error recurs when sending, which also returns the request.
                    let _ = connection.sender.ready().await;
                }
                if request.headers().contains_key(header::TRANSFER_ENCODING) {
                    request.body_mut().set_trailer_slot(Some(connection.trailers.clone()));
                }
                connection.sender.try_send_request(request).await
            }
            LeasedTransport::Stream(sender, _) => sender.try_send_request(request).await,
        }
    }

    /// Returns the timer that closes an endless response when this endpoint drains.
    pub(crate) fn drain_timer(&self) -> DrainTimer {
        let pool = &self.guard.0;
        DrainTimer::new(pool.draining.subscribe(), &pool.options)
    }

    /// Prevents new requests on this HTTP/2 connection. Open streams continue.
    pub(crate) fn retire(&self) {
        if let LeasedTransport::Stream(_, stream) = &self.transport {
            stream.0.is_retired.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the connection to the pool. Call this only after both request and response are
    /// complete.
    pub(crate) fn release(self) {
        let (LeasedTransport::New(connection) | LeasedTransport::Reused(connection)) =
            self.transport
        else {
            return;
        };
        let pool = &self.guard.0;
        let now = Instant::now();
        if connection.sender.is_closed() || !pool.is_below_max_age(connection.created_at, now) {
            return;
        }
        let mut idle = pool.idle_http1.lock();
        // Check under the lock, which `withdraw` also takes to close idle connections.
        if !pool.in_flight.is_closed() && idle.len() < pool.options.upstream_idle_max {
            idle.push(IdleHttp1Connection { connection, since: now });
        }
    }
}

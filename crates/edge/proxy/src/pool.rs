//! Connections to endpoints, kept for the next request.
//!
//! A pool is a map from endpoint and protocol to a [`Bucket`]; a configuration holds the buckets of
//! its endpoints, so that a request does not look anything up. HTTP/1.1 connections serve one
//! request at a time: the newest idle one is taken, so that the rest grows old and goes. HTTP/2
//! connections are shared by up to [`STREAMS_MAX`] requests.
//!
//! A server may close an idle connection just when it is taken. What is known to be closed is
//! skipped; a request that may not be sent twice also asks the socket itself first.
//!
//! When an endpoint leaves the configuration its bucket is withdrawn: from then on nobody gets a
//! connection there, not even who still holds an older configuration, and it can be waited for that
//! those who had one are done.

use std::collections::HashMap;
use std::net::{self, SocketAddr};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fmt, io};

use http::{Request, Response, header};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use synod_routing::UpstreamProtocol;
use synod_task::{TaskKind, Tasks};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::departure::Departure;
use crate::descriptors;
use crate::failed_connection::Told;
use crate::hold::Hope;
use crate::joined::Joined;
use crate::request_body::RequestBody;
use crate::spawner::Spawner;
use crate::trailing::{Trailers, Trailing};
use crate::visits::Visits;
use crate::{OnFailedConnection, Options};

/// The most requests at once on one HTTP/2 connection. Servers commonly allow 100.
const STREAMS_MAX: usize = 100;
/// How long it takes at most until the configuration does without an endpoint that has ended.
const LEAVING_MAX: Duration = Duration::from_secs(1);
/// Flow-control windows for HTTP/2: what one request and one connection may buffer.
pub(crate) const STREAM_WINDOW: u32 = 64 * 1024;
pub(crate) const CONNECTION_WINDOW: u32 = 1024 * 1024;

const DRIVE: TaskKind = TaskKind::transient("proxy-upstream");

/// All buckets, by endpoint and protocol.
pub(crate) struct Pool {
    buckets: Mutex<HashMap<(SocketAddr, UpstreamProtocol), Weak<Bucket>>>,
    options: Arc<Options>,
    tasks: Tasks,
}

impl Pool {
    pub(crate) fn new(options: Arc<Options>, tasks: Tasks) -> Self {
        Self { buckets: Mutex::default(), options, tasks }
    }

    /// The bucket of an endpoint. It lives while a configuration or a request holds it. One that
    /// was withdrawn stays so: an endpoint that comes back gets another.
    pub(crate) fn bucket(&self, address: SocketAddr, protocol: UpstreamProtocol) -> Arc<Bucket> {
        let mut buckets = self.buckets.lock();
        buckets.retain(|_, bucket| bucket.strong_count() > 0);
        let entry = buckets.entry((address, protocol)).or_default();
        if let Some(bucket) = entry.upgrade().filter(|bucket| !bucket.visits.is_closed()) {
            return bucket;
        }
        let bucket = Arc::new(Bucket {
            address,
            protocol,
            idle: Mutex::default(),
            shared: tokio::sync::Mutex::default(),
            slots: Arc::new(Semaphore::new(self.options.upstream_requests_max)),
            visits: Visits::default(),
            leaving: watch::Sender::default(),
            born: Instant::now(),
            failure: Told::default(),
            options: self.options.clone(),
            tasks: self.tasks.clone(),
        });
        *entry = Arc::downgrade(&bucket);
        bucket
    }

    /// The endpoint is about to be told to end.
    pub(crate) fn leave(&self, address: SocketAddr, protocol: UpstreamProtocol) {
        let bucket = self.buckets.lock().get(&(address, protocol)).and_then(Weak::upgrade);
        if let Some(bucket) = bucket {
            bucket.leaving.send_replace(true);
        }
    }

    pub(crate) fn hold_max(&self) -> Duration {
        self.options.hold_max
    }

    /// Closes connections that were idle for too long.
    pub(crate) fn sweep(&self) {
        let buckets: Vec<_> = self.buckets.lock().values().filter_map(Weak::upgrade).collect();
        let now = Instant::now();
        for bucket in buckets {
            bucket.idle.lock().retain(|idle| bucket.is_fresh(idle, now));
        }
    }
}

/// The connections to one endpoint.
pub(crate) struct Bucket {
    address: SocketAddr,
    protocol: UpstreamProtocol,
    idle: Mutex<Vec<Idle>>,
    shared: tokio::sync::Mutex<Vec<Shared>>,
    slots: Arc<Semaphore>,
    /// From before a request waits for a slot to the last byte of its answer.
    visits: Visits,
    /// Whether it is about to be told to end.
    leaving: watch::Sender<bool>,
    /// When the endpoint entered the configuration.
    born: Instant,
    failure: Told,
    options: Arc<Options>,
    tasks: Tasks,
}

/// An HTTP/1.1 connection without a request.
struct Idle {
    connection: Connection,
    since: Instant,
}

struct Connection {
    sender: http1::SendRequest<RequestBody>,
    /// The same socket, to look for a close that the connection's task has not seen yet.
    probe: net::TcpStream,
    trailers: Trailers,
    born: Instant,
}

/// An HTTP/2 connection.
struct Shared {
    sender: http2::SendRequest<RequestBody>,
    load: Arc<Load>,
    born: Instant,
}

#[derive(Default)]
struct Load {
    streams: AtomicUsize,
    /// Its peer takes no more requests on it, though it may still answer those that it has.
    is_retired: AtomicBool,
}

/// Which connections will do for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Want {
    /// Any that is not known to be closed: the request can be sent again.
    Any,
    /// Only a new one.
    New,
    /// One whose socket says that it is open: the request cannot be sent again.
    Sound,
}

/// Why no connection could be had.
#[derive(Debug)]
pub(crate) enum Unavailable {
    Connect(io::Error),
    Handshake(hyper::Error),
    Overloaded,
    /// A newer configuration does without the endpoint.
    Withdrawn,
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(error) => error.fmt(f),
            Self::Handshake(error) => error.fmt(f),
            Self::Overloaded => f.write_str("too many requests at once"),
            Self::Withdrawn => f.write_str("it was withdrawn"),
        }
    }
}

impl Bucket {
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn protocol(&self) -> UpstreamProtocol {
        self.protocol
    }

    /// Whether it may help to ask again after the endpoint took no connection. A new one may not
    /// listen yet; one that ended is about to leave the configuration.
    pub(crate) fn hope(&self) -> Hope {
        if self.born.elapsed() < self.options.listen_max {
            Hope::Until((self.born + self.options.listen_max).into())
        } else {
            Hope::Within(LEAVING_MAX)
        }
    }

    /// Whom to tell that the endpoint fails, if that is news.
    pub(crate) fn on_failure(&self) -> Option<&OnFailedConnection> {
        let told = self.options.on_failed_connection.as_ref()?;
        (!self.visits.is_closed() && self.failure.is_due()).then_some(told)
    }

    /// A connection for one request.
    pub(crate) async fn lease(self: &Arc<Self>, want: Want) -> Result<Lease, Unavailable> {
        let visit = self.visit().ok_or(Unavailable::Withdrawn)?;
        let slot = match self.slots.clone().try_acquire_owned() {
            Ok(slot) => slot,
            Err(_) => self.wait_for_slot().await?,
        };
        // The handshakes are large futures, for which a request on an idle connection needs no room.
        let carrier = match self.protocol {
            UpstreamProtocol::Http2 => Box::pin(self.share()).await?,
            UpstreamProtocol::Http1 | UpstreamProtocol::Tcp => match self.take_idle(want) {
                Some(connection) => Carrier::Reused(connection),
                None => Carrier::New(Box::pin(self.open()).await?),
            },
        };
        Ok(Lease { carrier, visit, _slot: slot })
    }

    fn visit(self: &Arc<Self>) -> Option<Visit> {
        self.visits.enter().then(|| Visit(self.clone()))
    }

    /// Lets no new request in, and turns those away that wait for a slot. Idle connections are
    /// closed, so that an endpoint which waits for their end before its own does not wait for us.
    pub(crate) fn withdraw(&self) {
        self.visits.close();
        self.slots.close();
        self.idle.lock().clear();
    }

    /// The requests that are here.
    pub(crate) fn visits(&self) -> &Visits {
        &self.visits
    }

    async fn wait_for_slot(&self) -> Result<OwnedSemaphorePermit, Unavailable> {
        let slot = self.slots.clone().acquire_owned();
        let slot = tokio::time::timeout(self.options.connect_timeout, slot).await;
        slot.map_err(|_| Unavailable::Overloaded)?.map_err(|_| Unavailable::Withdrawn)
    }

    fn take_idle(&self, want: Want) -> Option<Connection> {
        if want == Want::New {
            return None;
        }
        let now = Instant::now();
        let mut idle = self.idle.lock();
        while let Some(candidate) = idle.pop() {
            if self.is_fresh(&candidate, now)
                && (want == Want::Any || candidate.connection.is_silent())
            {
                return Some(candidate.connection);
            }
        }
        None
    }

    fn is_fresh(&self, idle: &Idle, now: Instant) -> bool {
        !idle.connection.sender.is_closed()
            && now.duration_since(idle.since) < self.options.upstream_idle_timeout
            && self.is_young(idle.connection.born, now)
    }

    fn is_young(&self, born: Instant, now: Instant) -> bool {
        now.duration_since(born) < self.options.upstream_age_max
    }

    async fn connect(&self) -> Result<TcpStream, Unavailable> {
        connect(self.address, self.options.connect_timeout).await.map_err(Unavailable::Connect)
    }

    async fn open(&self) -> Result<Connection, Unavailable> {
        let socket = self.connect().await?;
        let probe = socket.as_fd().try_clone_to_owned().map_err(Unavailable::Connect)?;
        descriptors::spare(&probe).map_err(Unavailable::Connect)?;
        let trailers = Trailers::default();
        let io = Trailing::new(Joined::new(socket), trailers.clone());
        let handshake = http1::Builder::new().handshake(TokioIo::new(io)).await;
        let (sender, connection) = handshake.map_err(Unavailable::Handshake)?;
        // Its errors reach whoever waits for an answer; an idle one has nobody to tell.
        self.tasks.spawn(DRIVE, async { drop(connection.with_upgrades().await) });
        Ok(Connection { sender, probe: probe.into(), trailers, born: Instant::now() })
    }

    /// A place on a shared connection. The lock is held while one opens, so that a burst of first
    /// requests does not open one each.
    async fn share(&self) -> Result<Carrier, Unavailable> {
        let mut all = self.shared.lock().await;
        let now = Instant::now();
        all.retain(|shared| {
            let is_used = shared.load.streams.load(Ordering::Relaxed) > 0;
            let is_open =
                !shared.sender.is_closed() && !shared.load.is_retired.load(Ordering::Relaxed);
            is_open && (is_used || self.is_young(shared.born, now))
        });
        let free = all.iter().find(|shared| {
            let streams = shared.load.streams.load(Ordering::Relaxed);
            streams < STREAMS_MAX && self.is_young(shared.born, now)
        });
        if let Some(shared) = free {
            return Ok(shared.carrier());
        }
        let socket = self.connect().await?;
        let handshake = http2::Builder::new(Spawner::new(self.tasks.clone()))
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(u32::try_from(self.options.limits.head_size_max).unwrap_or(65536))
            .keep_alive_interval(Duration::from_secs(10))
            .keep_alive_timeout(Duration::from_secs(10))
            .handshake(TokioIo::new(socket))
            .await;
        let (sender, connection) = handshake.map_err(Unavailable::Handshake)?;
        self.tasks.spawn(DRIVE, async { drop(connection.await) });
        let shared = Shared { sender, load: Arc::default(), born: Instant::now() };
        let carrier = shared.carrier();
        all.push(shared);
        Ok(carrier)
    }
}

/// Opens a connection that sends small writes at once.
pub(crate) async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Before it waits, as many may do at once.
    descriptors::spare(&socket)?;
    let socket = tokio::time::timeout(timeout, socket.connect(address)).await;
    let socket = socket.map_err(|_| {
        io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {timeout:?}"))
    })??;
    socket.set_nodelay(true)?;
    Ok(socket)
}

impl Connection {
    /// Whether the socket has nothing to say: no end, no error, no unasked bytes.
    fn is_silent(&self) -> bool {
        let peeked = self.probe.peek(&mut [0]);
        matches!(peeked, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
    }
}

impl Shared {
    fn carrier(&self) -> Carrier {
        self.load.streams.fetch_add(1, Ordering::Relaxed);
        Carrier::Stream(self.sender.clone(), Stream(self.load.clone()))
    }
}

/// Counts as one of a connection's requests until it is dropped.
struct Stream(Arc<Load>);

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts as one of an endpoint's requests until it is dropped.
struct Visit(Arc<Bucket>);

impl Drop for Visit {
    fn drop(&mut self) {
        self.0.visits.leave();
    }
}

/// A connection that is one request's until it is given back. Dropping it closes it, unless it is
/// shared.
pub(crate) struct Lease {
    carrier: Carrier,
    visit: Visit,
    _slot: OwnedSemaphorePermit,
}

enum Carrier {
    New(Connection),
    Reused(Connection),
    Stream(http2::SendRequest<RequestBody>, Stream),
}

impl Lease {
    /// Whether it carried a request before, so that its peer may have closed it meanwhile.
    pub(crate) fn is_reused(&self) -> bool {
        !matches!(self.carrier, Carrier::New(_))
    }

    /// Sends the request. The error holds the request when none of it was sent.
    pub(crate) async fn send(
        &mut self,
        mut request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, TrySendError<Request<RequestBody>>> {
        match &mut self.carrier {
            Carrier::New(connection) | Carrier::Reused(connection) => {
                // Its task may not have noticed yet that it is done with the request before.
                if !connection.sender.is_ready() {
                    // An error shows again, with the request, when sending.
                    let _ = connection.sender.ready().await;
                }
                if request.headers().contains_key(header::TRANSFER_ENCODING) {
                    request.body_mut().leave_trailers_in(Some(connection.trailers.clone()));
                }
                connection.sender.try_send_request(request).await
            }
            Carrier::Stream(sender, _) => sender.try_send_request(request).await,
        }
    }

    /// When an answer without an end has to end, for the sake of its endpoint.
    pub(crate) fn departure(&self) -> Departure {
        let bucket = &self.visit.0;
        Departure::new(bucket.leaving.subscribe(), &bucket.options)
    }

    /// Gives its connection to no further request. Others that share it go on.
    pub(crate) fn retire(&self) {
        if let Carrier::Stream(_, stream) = &self.carrier {
            stream.0.is_retired.store(true, Ordering::Relaxed);
        }
    }

    /// Keeps the connection for another request. Only after the answer's last byte, and when all
    /// of the request was sent.
    pub(crate) fn give_back(self) {
        let (Carrier::New(connection) | Carrier::Reused(connection)) = self.carrier else {
            return;
        };
        let bucket = &self.visit.0;
        let now = Instant::now();
        if connection.sender.is_closed() || !bucket.is_young(connection.born, now) {
            return;
        }
        let mut idle = bucket.idle.lock();
        // Looked at under the lock, under which a withdrawal closes what is idle.
        if !bucket.visits.is_closed() && idle.len() < bucket.options.upstream_idle_max {
            idle.push(Idle { connection, since: now });
        }
    }
}

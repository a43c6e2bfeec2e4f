//! The send queue of one peer, and the task that keeps a connection to it.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use synod_base::{Backoff, GroupId, MemberId};
use synod_serve::LogThrottle;
use tokio::sync::{Notify, oneshot};

use crate::dial::{
    BoxedReader, DialError, OutboundAuth, OutboundConnection, dial_with_topic, parse_response,
};
use crate::frame::{PeerFrame, PeerFrameKind};
use crate::frame_reader::PeerFrameReader;
use crate::handler::PeerHandler;
use crate::handshake::{HandshakeRejection, PeerHello, REPORTS_TOPIC};
use crate::incarnations::IncarnationStore;
use crate::report_exchange::ReportExchange;
use crate::report_message::ReportMessage;
use crate::send_queue::PeerSendQueue;

/// The largest backlog that a sender writes itself. Encrypting and copying it takes about ten
/// microseconds. The connection's task writes anything larger.
const INLINE_WRITE_BYTES_MAX: usize = 64 << 10;

/// The reconnect backoff. Jitter shortens each delay by up to half.
const BACKOFF: Backoff = Backoff::from_millis(50, 2_000);

/// The connection state and counters of one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerStatus {
    pub member: MemberId,
    /// The peer's feature level, or `None` while it is disconnected.
    pub feature_level: Option<u32>,
    /// Bytes sent, since it became a peer.
    pub sent_bytes: u64,
    /// Messages that were dropped instead of sent, since it became a peer.
    pub dropped_messages: u64,
    pub queued_bytes: usize,
    /// Two processes have connected as this member within the last ten minutes.
    pub is_cloned: bool,
    /// A member of another cluster listens at the peer's address.
    pub is_displaced: bool,
}

/// The outbound side of the transport for one peer.
pub(crate) struct OutboundPeer {
    pub(crate) member: MemberId,
    pub(crate) addresses: Vec<String>,
    queue_bytes_max: usize,
    queue_frames_max: usize,
    frame_bytes_max: usize,
    report_exchange: Option<ReportExchange>,
    queue: Mutex<PeerSendQueue>,
    /// Wakes the connection's task to write the queue.
    wake: Notify,
    pending_requests: Mutex<HashMap<u64, oneshot::Sender<Option<Vec<u8>>>>>,
    last_request_id: AtomicU64,
    feature_level: Mutex<Option<u32>>,
    is_displaced: AtomicBool,
    dropped_messages: AtomicU64,
    drop_warnings: LogThrottle,
    dial_warnings: LogThrottle,
}

impl OutboundPeer {
    pub(crate) fn new(
        member: MemberId,
        addresses: Vec<String>,
        options: &crate::TransportOptions,
        exchange: Option<ReportExchange>,
    ) -> Arc<Self> {
        Arc::new(Self {
            member,
            addresses,
            queue_bytes_max: options.queue_bytes_max,
            queue_frames_max: options.queue_frames_max,
            frame_bytes_max: options.security.payload_bytes_max(),
            report_exchange: exchange,
            queue: Mutex::default(),
            wake: Notify::new(),
            pending_requests: Mutex::default(),
            last_request_id: AtomicU64::new(0),
            feature_level: Mutex::default(),
            is_displaced: AtomicBool::new(false),
            dropped_messages: AtomicU64::new(0),
            drop_warnings: LogThrottle::default(),
            dial_warnings: LogThrottle::default(),
        })
    }

    pub(crate) fn status(&self) -> PeerStatus {
        let (sent_bytes, queued_bytes) = {
            let queue = self.queue();
            (queue.sent_bytes(), queue.queued_bytes())
        };
        let progress_store = self.report_exchange.as_ref().map(|exchange| &exchange.progress_store);
        PeerStatus {
            member: self.member,
            feature_level: *self.feature_level.lock().expect("lock poisoned"),
            sent_bytes,
            dropped_messages: self.dropped_messages.load(Ordering::Relaxed),
            queued_bytes,
            is_cloned: progress_store
                .is_some_and(|progress_store| progress_store.is_cloned(self.member)),
            is_displaced: self.is_displaced.load(Ordering::Relaxed),
        }
    }

    /// Queues a sealed frame. Returns `false` if it was dropped.
    ///
    /// If the connection is writable, the frame is also written at once, on the calling thread.
    /// Waking another thread would cost the caller as much as the write, plus that thread's time.
    pub(crate) fn send(&self, frame: PeerFrame) -> bool {
        let mut queue = self.queue();
        let fits = frame.len() <= self.frame_bytes_max
            && queue.has_capacity(frame.len(), self.queue_bytes_max, self.queue_frames_max);
        if !fits {
            drop(queue);
            self.on_full();
            return false;
        }
        queue.push(frame);
        if !queue.is_writable() {
            return true;
        }
        let is_done = queue.queued_bytes() <= INLINE_WRITE_BYTES_MAX
            && matches!(
                queue.poll_write(&mut Context::from_waker(Waker::noop())),
                std::task::Poll::Ready(Ok(()))
            );
        if !is_done {
            // The connection's task then hits the same error, or waits until the socket is
            // writable.
            queue.block();
            drop(queue);
            self.wake.notify_one();
        }
        true
    }

    /// Sends a request. Returns `None` if it could not be queued.
    pub(crate) fn request(&self, topic: u16, request: &[u8]) -> Option<PendingPeerRequest<'_>> {
        let id = self.last_request_id.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, response) = oneshot::channel();
        self.pending_requests().insert(id, sender);
        let pending = PendingPeerRequest { peer: self, id, response };
        self.send(request_frame(id, topic, request)).then_some(pending)
    }

    /// Connects and reconnects until it is cancelled. `incarnations` is `None` under pinned keys.
    pub(crate) async fn run(
        self: Arc<Self>,
        auth: OutboundAuth,
        mut hello: PeerHello,
        incarnations: Option<Arc<IncarnationStore>>,
        handler: Weak<dyn PeerHandler>,
    ) {
        let incarnations = incarnations.as_deref();
        let (mut delay, mut last_reason) = (BACKOFF.min, String::new());
        for address in self.addresses.iter().cycle() {
            hello.to = Some((self.member, incarnations.and_then(|store| store.get(self.member))));
            let connected = self.connect(address, &auth, &hello, incarnations).await;
            let is_other_cluster = matches!(connected, Err(DialError::OtherCluster));
            self.is_displaced.store(is_other_cluster, Ordering::Relaxed);
            match connected {
                Ok(connection) => {
                    tracing::info!(peer = %self.member, address, "connected to the peer");
                    let connected_at = Instant::now();
                    let Err(error) = self.serve(connection).await;
                    tracing::info!(peer = %self.member, %error, "the connection to the peer ended");
                    last_reason.clear();
                    // Reset the backoff only after a lasting connection, in case the peer accepts
                    // and closes at once.
                    delay = if connected_at.elapsed() > BACKOFF.max { BACKOFF.min } else { delay };
                }
                Err(error) => {
                    // Frames queued since the last attempt are stale by now.
                    let stale = self.queue().clear();
                    self.dropped_messages.fetch_add(stale as u64, Ordering::Relaxed);
                    let (peer, reason) = (self.member, error.to_string());
                    if let DialError::Rejected(rejection) = &error
                        && let Some(incarnations) = incarnations
                        && let Some(exclusion) = rejection.exclusion_of(incarnations.member())
                    {
                        incarnations.on_response(peer, Some(exclusion));
                        if let Some(handler) = handler.upgrade() {
                            handler.on_exclusion_report();
                        }
                    }
                    match &error {
                        // Rate-limit, because a Byzantine peer can give a new reason each time.
                        _ if matches!(auth, OutboundAuth::PinnedKeys(_)) => {
                            self.log_dial_failure(address, &reason);
                        }
                        _ if reason == last_reason => {}
                        // These need an operator. Other errors clear once the network or the peer
                        // is up.
                        DialError::OtherCluster
                        | DialError::Rejected(
                            HandshakeRejection::RolledBack(_) | HandshakeRejection::Replaced(_),
                        ) => {
                            tracing::error!(%peer, address, reason, "no connection to the peer");
                        }
                        _ => tracing::warn!(%peer, address, reason, "no connection to the peer"),
                    }
                    last_reason = reason;
                }
            }
            self.pending_requests().clear();
            tokio::time::sleep(jitter(delay)).await;
            delay = BACKOFF.after(delay);
        }
    }

    async fn connect(
        &self,
        address: &str,
        auth: &OutboundAuth,
        hello: &PeerHello,
        incarnations: Option<&IncarnationStore>,
    ) -> Result<OutboundConnection, DialError> {
        let topic = if self.report_exchange.is_some() { REPORTS_TOPIC } else { 0 };
        let mut connection = dial_with_topic(address, auth, hello, topic).await?;
        if let Some(incarnations) = incarnations {
            incarnations.verify_or_record(self.member, connection.welcome.incarnation)?;
            incarnations.on_response(self.member, None);
        }
        if let Some(exchange) =
            self.report_exchange.as_ref().filter(|_| connection.exchanges_reports)
        {
            exchange.run_outbound(self.member, &mut connection).await?;
        }
        Ok(connection)
    }

    async fn serve(&self, connection: OutboundConnection) -> io::Result<std::convert::Infallible> {
        let OutboundConnection { mut reader, writer, welcome, .. } = connection;
        self.queue().attach(writer);
        *self.feature_level.lock().expect("lock poisoned") = Some(welcome.feature_level);
        // Release the connection on every exit, including cancellation.
        let _disconnect_guard = DisconnectGuard(self);
        self.wake.notify_one();
        tokio::select! {
            result = self.write_loop() => result,
            result = self.read_loop(&mut reader) => result,
        }
    }

    /// Writes the frames that senders could not write themselves.
    async fn write_loop(&self) -> io::Result<std::convert::Infallible> {
        loop {
            self.wake.notified().await;
            poll_fn(|cx| self.queue().poll_write(cx)).await?;
        }
    }

    /// Reads responses and reports, the only frames that flow in this direction.
    async fn read_loop(
        &self,
        reader: &mut PeerFrameReader<BoxedReader>,
    ) -> io::Result<std::convert::Infallible> {
        loop {
            let (header, payload) = reader.next().await?;
            if let (PeerFrameKind::Report, Some(exchange)) = (header.kind, &self.report_exchange) {
                let message = ReportMessage::from_payload(&reader.bytes()[payload])?;
                exchange.on_report(self.member, &message).map_err(io::Error::other)?;
                continue;
            }
            if header.kind != PeerFrameKind::Response {
                let message = "expected a response frame";
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            let (id, response) = parse_response(&reader.bytes()[payload])?;
            if let Some(pending) = self.pending_requests().remove(&id) {
                let _ = pending.send(response.map(<[u8]>::to_vec));
            }
        }
    }

    fn log_dial_failure(&self, address: &str, reason: &str) {
        if let Some(more) = self.dial_warnings.allow(Instant::now()) {
            tracing::warn!(peer = %self.member, address, reason, more, "no connection to the peer");
        }
    }

    fn on_full(&self) {
        self.dropped_messages.fetch_add(1, Ordering::Relaxed);
        if let Some(more) = self.drop_warnings.allow(Instant::now()) {
            let peer = self.member;
            tracing::warn!(%peer, more, "the peer's send queue is full; dropping messages");
        }
    }

    fn queue(&self) -> MutexGuard<'_, PeerSendQueue> {
        self.queue.lock().expect("lock poisoned")
    }

    fn pending_requests(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<Option<Vec<u8>>>>> {
        self.pending_requests.lock().expect("lock poisoned")
    }
}

pub(crate) fn request_frame(id: u64, topic: u16, request: &[u8]) -> PeerFrame {
    let mut frame = PeerFrame::from_value(&id);
    frame.extend_from_slice(request);
    frame.seal(PeerFrameKind::Request, topic, GroupId::default());
    frame
}

/// A request that awaits its response. Dropping it discards the response.
pub(crate) struct PendingPeerRequest<'a> {
    peer: &'a OutboundPeer,
    id: u64,
    pub(crate) response: oneshot::Receiver<Option<Vec<u8>>>,
}

impl Drop for PendingPeerRequest<'_> {
    fn drop(&mut self) {
        self.peer.pending_requests().remove(&self.id);
    }
}

/// Resets a peer's connection state on drop.
struct DisconnectGuard<'a>(&'a OutboundPeer);

impl Drop for DisconnectGuard<'_> {
    fn drop(&mut self) {
        self.0.queue().detach();
        if let Some(exchange) = &self.0.report_exchange {
            exchange.progress_store.set_run_at_address(self.0.member, None);
        }
        // Fail the pending requests, whose responses would have used this connection.
        self.0.pending_requests().clear();
        *self.0.feature_level.lock().expect("lock poisoned") = None;
    }
}

/// Returns a random duration between half of `delay` and all of it, so that members do not
/// reconnect in lockstep.
fn jitter(delay: Duration) -> Duration {
    let [random] = synod_sys::random::bytes().unwrap_or([128]);
    delay / 2 + delay / 2 * u32::from(random) / 255
}

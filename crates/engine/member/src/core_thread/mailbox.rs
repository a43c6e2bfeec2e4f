//! The core's input queue and its limits. The [`Combiner`] decides which thread drains it.
//!
//! The channel is unbounded, so that disk completions never block. Each source is bounded instead:
//!
//! - Requests beyond [`REQUESTS_MAX`] are rejected as busy.
//! - A watch queues one credit (a request for its next batch) at a time, and one close.
//! - The disk reports once per job, and only a few jobs are in flight.
//! - Peer messages beyond [`PEER_BYTES_MAX`] are dropped, as a network may do.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

use synod_base::{KeyspaceId, LeaseId, LogIndex, MemberId, Position, Revision};
use synod_keyspace::{
    ApplyEffects, AttachedKey, Command, KeyRange, KeyspaceStats, RangeRequest, RangeResponse,
    RequestOrigin,
};
use synod_replica::{
    ChecksumLookup, Error, LeaseStatus, MembershipChange, ReadConsistency, ReplicaInput, WatchId,
};
use synod_store::{RecordsRequest, RecordsResponse, WatchBatch, WatchRequest};
use tokio::sync::{oneshot, watch};

use crate::combiner::Combiner;
use crate::core_thread::CoreThread;
use crate::core_thread::pbft_request::PbftCoreMessage;
use crate::view::ReplicaView;

/// The maximum number of pending requests. Each takes a few hundred bytes. At 64 in flight per
/// client, this serves hundreds of clients.
const REQUESTS_MAX: usize = 16_384;

/// The maximum size of queued peer messages. It is well above a leader's in-flight bytes to one
/// follower.
const PEER_BYTES_MAX: usize = 64 << 20;

/// The largest range read that runs on the caller's thread.
const INLINE_READ_KEYS_MAX: usize = 100;

const PANIC_REASON: &str = "the member's core thread panicked";

pub(crate) type Responder<T> = oneshot::Sender<Result<T, Error>>;

/// An input for the core.
#[derive(Debug)]
pub(crate) enum CoreMessage {
    ChangeMembership(MembershipChange, Responder<()>, RequestPermit),
    /// Look up the checksum of the log up to an index.
    Checksum(LogIndex, Responder<ChecksumLookup>, RequestPermit),
    /// Replicate and apply a command that was submitted at the given time.
    Command(RequestOrigin, Command, Instant, Responder<ApplyEffects>, RequestPermit),
    /// The result of a disk job.
    Disk(ReplicaInput),
    /// Stop, because the cluster has permanently excluded this member. Holds the message for the
    /// operator.
    Excluded(String),
    /// Subscribe to the position of a keyspace's last record.
    WatchLastPosition(KeyspaceId, Responder<watch::Receiver<Position>>, RequestPermit),
    /// Read the flight recording, if the recorder is enabled.
    FlightRecording(Responder<Option<Vec<u8>>>, RequestPermit),
    LeaseKeepAlive(LeaseId, Responder<LeaseStatus>, RequestPermit),
    LeaseKeys(LeaseId, Responder<Vec<AttachedKey>>, RequestPermit),
    LeaseList(Responder<Vec<LeaseId>>, RequestPermit),
    LeaseStatus(LeaseId, Responder<LeaseStatus>, RequestPermit),
    Pbft(PbftCoreMessage),
    Read(RangeRequest, ReadConsistency, Responder<RangeResponse>, RequestPermit),
    ReadRecords(RecordsRequest, ReadConsistency, Responder<RecordsResponse>, RequestPermit),
    /// Messages from a peer, in order.
    Receive(MemberId, Vec<synod_replica::RaftMessage>, PeerBytesPermit),
    /// Start or stop recording checksums.
    RecordChecksums(bool),
    /// Finish in-flight requests and stop.
    Shutdown,
    Snapshot(Responder<LogIndex>, RequestPermit),
    /// Read a keyspace's usage.
    Stats(KeyspaceId, Responder<KeyspaceStats>, RequestPermit),
    TransferLeadership(Option<MemberId>, Responder<MemberId>, RequestPermit),
    /// Read the member's status and membership.
    View(Responder<ReplicaView>, RequestPermit),
    /// A watch's receiver was dropped.
    WatchClose(WatchId),
    /// A watch can accept one more batch.
    WatchCredit(WatchId),
    WatchOpen(WatchRequest, Responder<WatchHandle>, RequestPermit),
}

impl CoreMessage {
    /// Returns whether the message may take too long to process on the caller's thread.
    fn is_expensive(&self) -> bool {
        match self {
            Self::Read(request, ..) => {
                let is_key = matches!(request.range, KeyRange::Key(_));
                !is_key && request.limit.is_none_or(|limit| limit > INLINE_READ_KEYS_MAX)
            }
            Self::Snapshot(..) => true,
            _ => false,
        }
    }
}

/// An open watch. Dropping it closes the watch.
#[derive(Debug)]
pub(crate) struct WatchHandle {
    pub(crate) id: WatchId,
    pub(crate) start_revision: Revision,
    /// Yields one batch per credit, and possibly a final error.
    pub(crate) batches: tokio::sync::mpsc::Receiver<Result<WatchBatch, synod_store::Error>>,
    pub(crate) mailbox: Mailbox,
}

impl Drop for WatchHandle {
    fn drop(&mut self) {
        self.mailbox.send_to_core_thread(CoreMessage::WatchClose(self.id));
    }
}

/// A cloneable handle that sends messages to the core.
#[derive(Clone, Debug)]
pub(crate) struct Mailbox {
    sender: Sender<CoreMessage>,
    state: Arc<MailboxState>,
    combiner: Arc<Combiner<CoreThread>>,
}

#[derive(Debug)]
struct MailboxState {
    pending_requests: AtomicUsize,
    /// The size of the queued peer messages.
    peer_bytes: AtomicUsize,
    is_closed: AtomicBool,
    /// Set once, before the core thread exits.
    stop_reason: OnceLock<String>,
    stopped: watch::Sender<bool>,
    /// The failed operation, while the log waits for disk space.
    disk_full_error: Mutex<Option<String>>,
}

/// Counts a request toward [`REQUESTS_MAX`] until it is dropped.
#[derive(Debug)]
pub(crate) struct RequestPermit(Arc<MailboxState>);

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.0.pending_requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts a peer's messages toward [`PEER_BYTES_MAX`] until it is dropped.
#[derive(Debug)]
pub(crate) struct PeerBytesPermit(Arc<MailboxState>, usize);

impl Drop for PeerBytesPermit {
    fn drop(&mut self) {
        self.0.peer_bytes.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Mailbox {
    pub(crate) fn new() -> (Self, Receiver<CoreMessage>) {
        let (sender, receiver) = mpsc::channel();
        let state = MailboxState {
            pending_requests: AtomicUsize::new(0),
            peer_bytes: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            stop_reason: OnceLock::new(),
            stopped: watch::Sender::new(false),
            disk_full_error: Mutex::default(),
        };
        (Self { sender, state: Arc::new(state), combiner: Arc::default() }, receiver)
    }

    /// Queues a message and wakes the core thread. No [`RequestPermit`] is acquired, so the caller
    /// must bound the number of messages. A stopped member ignores the message.
    pub(crate) fn send_to_core_thread(&self, message: CoreMessage) {
        let _ = self.sender.send(message);
        self.combiner.defer_to_core_thread();
    }

    /// Queues a message without a permit, and processes it on this thread unless another thread is
    /// running the core.
    pub(crate) fn send_inline(&self, message: CoreMessage) {
        let _ = self.sender.send(message);
        self.combiner.run_inline();
    }

    /// Runs the core on this thread until it shuts down or halts.
    pub(crate) fn run_core_thread(&self, core: CoreThread) {
        // Dropping the core drops its responders. Pending callers then read the stop reason.
        self.combiner.run_core_thread(core, || self.set_stop_reason("it was shut down"));
    }

    /// Queues a request and waits for its response.
    pub(crate) async fn request<T>(
        &self,
        message: impl FnOnce(Responder<T>, RequestPermit) -> CoreMessage,
    ) -> Result<T, Error> {
        if self.state.is_closed.load(Ordering::Relaxed) {
            return Err(Error::Stopped { reason: "it is shutting down".into() });
        }
        let permit = self.acquire_permit()?;
        let (responder, response) = oneshot::channel();
        let message = message(responder, permit);
        match message.is_expensive() {
            true => self.send_to_core_thread(message),
            false => {
                let _ = self.sender.send(message);
                self.combiner.run_inline_batched();
            }
        }
        match response.await {
            Ok(Err(Error::Unknown { reason })) => Err(self.unknown_outcome(reason)),
            Ok(result) => result,
            Err(_) => Err(self.dropped_request_error()),
        }
    }

    /// Records the operation for which the log lacks disk space, or `None` once it stops waiting.
    pub(crate) fn set_disk_full(&self, failure: Option<String>) {
        *self.state.disk_full_error.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// Returns [`Error::Unknown`], whose reason also mentions the disk if it is full. The outcome
    /// is still unknown then, because the write commits if space is freed.
    fn unknown_outcome(&self, reason: String) -> Error {
        let reason =
            match &*self.state.disk_full_error.lock().unwrap_or_else(PoisonError::into_inner) {
                Some(failure) => {
                    format!(
                        "{reason}; the store's disk is full ({failure}); free disk space and retry"
                    )
                }
                None => reason,
            };
        Error::Unknown { reason }
    }

    /// Reserves queue space for a peer's messages. Returns `None` if the queue is full.
    pub(crate) fn reserve_peer_bytes(&self, bytes: usize) -> Option<PeerBytesPermit> {
        let permit = PeerBytesPermit(Arc::clone(&self.state), bytes);
        let queued_bytes = self.state.peer_bytes.fetch_add(bytes, Ordering::Relaxed);
        // An empty queue accepts any size, or an oversized message would never be delivered.
        (queued_bytes == 0 || queued_bytes + bytes <= PEER_BYTES_MAX).then_some(permit)
    }

    pub(crate) fn reject_new_requests(&self) {
        self.state.is_closed.store(true, Ordering::Relaxed);
    }

    /// Records why the core thread is about to exit. The first reason wins.
    pub(crate) fn set_stop_reason(&self, reason: &str) {
        let _ = self.state.stop_reason.set(reason.to_owned());
    }

    /// Wakes the callers of [`wait_for_stop`](Self::wait_for_stop).
    pub(crate) fn notify_stopped(&self) {
        self.state.stopped.send_replace(true);
    }

    /// Returns whether the core thread has exited, so that disk results are no longer needed.
    pub(crate) fn has_stopped(&self) -> bool {
        *self.state.stopped.borrow()
    }

    /// Completes with the reason once the core thread has exited. Cancel safe.
    pub(crate) async fn wait_for_stop(&self) -> String {
        let mut stopped = self.state.stopped.subscribe();
        // The sender lives in `self`, so waiting can't fail.
        let _ = stopped.wait_for(|stopped| *stopped).await;
        self.state.stop_reason.get().map_or(PANIC_REASON, String::as_str).to_owned()
    }

    fn acquire_permit(&self) -> Result<RequestPermit, Error> {
        let permit = RequestPermit(Arc::clone(&self.state));
        // Dropping the permit undoes this increment, also if the request is rejected.
        let pending_count = self.state.pending_requests.fetch_add(1, Ordering::Relaxed);
        if pending_count < REQUESTS_MAX { Ok(permit) } else { Err(Error::Busy) }
    }

    /// Returns the error for a request that the core dropped. After an orderly stop the request was
    /// never processed. After a panic its outcome is unknown.
    fn dropped_request_error(&self) -> Error {
        match self.state.stop_reason.get() {
            Some(reason) => Error::Stopped { reason: reason.clone() },
            None => Error::Unknown { reason: PANIC_REASON.into() },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn full_mailbox_is_busy_until_permit_is_released() {
        let (mailbox, messages) = Mailbox::new();
        let mut context = Context::from_waker(Waker::noop());
        let request = || Box::pin(mailbox.request(CoreMessage::Snapshot));
        let mut waiting: Vec<_> = (0..REQUESTS_MAX).map(|_| request()).collect();
        assert!(waiting.iter_mut().all(|request| request.as_mut().poll(&mut context).is_pending()));
        for _ in 0..2 {
            let rejected = pin!(request()).poll(&mut context);
            assert!(matches!(rejected, Poll::Ready(Err(Error::Busy))), "{rejected:?}");
        }
        // A cancelled request keeps its permit until the core has processed it.
        drop(waiting.pop());
        assert!(pin!(request()).poll(&mut context).is_ready());
        drop(messages.recv());
        assert!(pin!(request()).poll(&mut context).is_pending());
    }
}

//! The core's mailbox: who may put what in, and how much. Who sees to it, the [combiner](Combiner)
//! says.
//!
//! The channel itself has no bound. Requests are counted, and refused as busy past
//! [`REQUESTS_MAX`]; a watch puts in one credit at a time and one close; the disk reports once per
//! job, of which the replica has a handful under way; what other members send is dropped while too
//! many bytes of it wait, as a network may do. So the channel is bounded by what it carries, and the
//! disk's reports never wait behind a full one.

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

/// Requests that may wait for their answer at a time. A request takes a few hundred bytes here; at
/// 64 in flight per client this serves hundreds of clients before anyone is told to come back.
const REQUESTS_MAX: usize = 16_384;

/// Bytes from other members that may wait. Well above what a leader has on its way to one follower.
const PEER_BYTES_MAX: usize = 64 << 20;

/// Keys that are read in passing.
const INLINE_READ_KEYS_MAX: usize = 100;

const PANICKED: &str = "the member's core thread panicked";

pub(crate) type Responder<T> = oneshot::Sender<Result<T, Error>>;

/// Something for the core thread.
#[derive(Debug)]
pub(crate) enum CoreMessage {
    /// Change who belongs to the cluster.
    ChangeMembership(MembershipChange, Responder<()>, RequestPermit),
    /// Look up the checksum of the log up to an index.
    Checksum(LogIndex, Responder<ChecksumLookup>, RequestPermit),
    /// Replicate and apply a command of whoever asked, at that time.
    Command(RequestOrigin, Command, Instant, Responder<ApplyEffects>, RequestPermit),
    /// The disk's report.
    Disk(ReplicaInput),
    /// The others refuse this member for good. Says why, and what to do.
    Excluded(String),
    /// Follow how far a keyspace's records have come.
    WatchLastPosition(KeyspaceId, Responder<watch::Receiver<Position>>, RequestPermit),
    /// What the flight recorder holds, if there is one.
    FlightRecording(Responder<Option<Vec<u8>>>, RequestPermit),
    LeaseKeepAlive(LeaseId, Responder<LeaseStatus>, RequestPermit),
    LeaseKeys(LeaseId, Responder<Vec<AttachedKey>>, RequestPermit),
    LeaseList(Responder<Vec<LeaseId>>, RequestPermit),
    LeaseStatus(LeaseId, Responder<LeaseStatus>, RequestPermit),
    /// What only a PBFT member is told.
    Pbft(PbftCoreMessage),
    Read(RangeRequest, ReadConsistency, Responder<RangeResponse>, RequestPermit),
    ReadRecords(RecordsRequest, ReadConsistency, Responder<RecordsResponse>, RequestPermit),
    /// Messages of another member, in order.
    Receive(MemberId, Vec<synod_replica::RaftMessage>, PeerBytesPermit),
    /// Start or stop recording checksums.
    RecordChecksums(bool),
    /// Finish what is under way and end.
    Shutdown,
    Snapshot(Responder<LogIndex>, RequestPermit),
    /// How full a keyspace is.
    Stats(KeyspaceId, Responder<KeyspaceStats>, RequestPermit),
    /// Hand leadership over.
    TransferLeadership(Option<MemberId>, Responder<MemberId>, RequestPermit),
    /// How the member and its cluster stand.
    View(Responder<ReplicaView>, RequestPermit),
    /// A watch's end is gone.
    WatchClose(WatchId),
    /// A watch has room for one more batch.
    WatchCredit(WatchId),
    WatchOpen(WatchRequest, Responder<WatchHandle>, RequestPermit),
}

impl CoreMessage {
    /// Whether it may take so long that whoever has other things to do leaves it to the core thread.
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

/// A watch that runs. Dropping it closes it.
#[derive(Debug)]
pub(crate) struct WatchHandle {
    pub(crate) id: WatchId,
    pub(crate) start: Revision,
    /// One batch per credit, then perhaps an error.
    pub(crate) batches: tokio::sync::mpsc::Receiver<Result<WatchBatch, synod_store::Error>>,
    pub(crate) mailbox: Mailbox,
}

impl Drop for WatchHandle {
    fn drop(&mut self) {
        self.mailbox.send_to_core_thread(CoreMessage::WatchClose(self.id));
    }
}

/// The sending end. Clones are the same mailbox.
#[derive(Clone, Debug)]
pub(crate) struct Mailbox {
    sender: Sender<CoreMessage>,
    shared: Arc<MailboxState>,
    combiner: Arc<Combiner<CoreThread>>,
}

#[derive(Debug)]
struct MailboxState {
    pending_requests: AtomicUsize,
    /// Bytes of other members' messages.
    peer_bytes: AtomicUsize,
    is_closed: AtomicBool,
    /// Set once, before the core thread ends.
    stop_reason: OnceLock<String>,
    stopped: watch::Sender<bool>,
    /// The failed operation, while the log waits for disk space.
    disk_full: Mutex<Option<String>>,
}

/// A place among the requests that wait. Dropping it frees the place.
#[derive(Debug)]
pub(crate) struct RequestPermit(Arc<MailboxState>);

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.0.pending_requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The bytes that a message of another member took on its way. Dropping it makes room for others.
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
        let shared = MailboxState {
            pending_requests: AtomicUsize::new(0),
            peer_bytes: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            stop_reason: OnceLock::new(),
            stopped: watch::Sender::new(false),
            disk_full: Mutex::default(),
        };
        (Self { sender, shared: Arc::new(shared), combiner: Arc::default() }, receiver)
    }

    /// Queues a message and wakes the core thread for it. The message takes no [`RequestPermit`], so its sender
    /// must bound how many there are. A member that has ended ignores it.
    pub(crate) fn send_to_core_thread(&self, message: CoreMessage) {
        let _ = self.sender.send(message);
        self.combiner.defer_to_core_thread();
    }

    /// Queues such a message and processes it on this thread, unless another thread is at work on the core.
    pub(crate) fn send_inline(&self, message: CoreMessage) {
        let _ = self.sender.send(message);
        self.combiner.run_inline();
    }

    /// The core thread's body. It returns when the core has shut down or stopped.
    pub(crate) fn run_core_thread(&self, core: CoreThread) {
        // Whoever still waits is told why, by their senders being dropped.
        self.combiner.run_core_thread(core, || self.set_stop_reason("it was shut down"));
    }

    /// Queues a request and waits for its answer.
    pub(crate) async fn request<T>(
        &self,
        message: impl FnOnce(Responder<T>, RequestPermit) -> CoreMessage,
    ) -> Result<T, Error> {
        if self.shared.is_closed.load(Ordering::Relaxed) {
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
        *self.shared.disk_full.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// Adds a full disk to the reason. The outcome stays unknown: the write commits if space is freed.
    fn unknown_outcome(&self, reason: String) -> Error {
        let reason = match &*self.shared.disk_full.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(failure) => {
                format!("{reason}; the store's disk is full ({failure}); free disk space and retry")
            }
            None => reason,
        };
        Error::Unknown { reason }
    }

    /// Room for so many bytes of another member, unless too many wait.
    pub(crate) fn reserve_peer_bytes(&self, bytes: usize) -> Option<PeerBytesPermit> {
        let permit = PeerBytesPermit(Arc::clone(&self.shared), bytes);
        let before = self.shared.peer_bytes.fetch_add(bytes, Ordering::Relaxed);
        // A single message is taken whatever its size: otherwise it would never arrive.
        (before == 0 || before + bytes <= PEER_BYTES_MAX).then_some(permit)
    }

    pub(crate) fn reject_new_requests(&self) {
        self.shared.is_closed.store(true, Ordering::Relaxed);
    }

    /// Says why the core thread is about to end. Only the first reason counts.
    pub(crate) fn set_stop_reason(&self, reason: &str) {
        let _ = self.shared.stop_reason.set(reason.to_owned());
    }

    /// Wakes those who wait for the core thread to end.
    pub(crate) fn notify_stopped(&self) {
        self.shared.stopped.send_replace(true);
    }

    /// Whether the core thread has ended, and nobody waits for the disk any more.
    pub(crate) fn has_stopped(&self) -> bool {
        *self.shared.stopped.borrow()
    }

    /// Completes with the reason once the core thread has ended. Cancel safe.
    pub(crate) async fn wait_for_stop(&self) -> String {
        let mut stopped = self.shared.stopped.subscribe();
        // The sender lives in `self`, so waiting can't fail.
        let _ = stopped.wait_for(|stopped| *stopped).await;
        self.shared.stop_reason.get().map_or(PANICKED, String::as_str).to_owned()
    }

    fn acquire_permit(&self) -> Result<RequestPermit, Error> {
        let permit = RequestPermit(Arc::clone(&self.shared));
        // The place counts itself out when dropped, also when refused here.
        let before = self.shared.pending_requests.fetch_add(1, Ordering::Relaxed);
        if before < REQUESTS_MAX { Ok(permit) } else { Err(Error::Busy) }
    }

    /// What a request is told that the core thread never answered. After an orderly end it was
    /// never looked at; after a panic nobody knows.
    fn dropped_request_error(&self) -> Error {
        match self.shared.stop_reason.get() {
            Some(reason) => Error::Stopped { reason: reason.clone() },
            None => Error::Unknown { reason: PANICKED.into() },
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
        // Who has stopped waiting keeps the place until the core thread has seen to the request.
        drop(waiting.pop());
        assert!(pin!(request()).poll(&mut context).is_ready());
        drop(messages.recv());
        assert!(pin!(request()).poll(&mut context).is_pending());
    }
}

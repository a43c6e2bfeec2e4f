//! Tracks callers that wait for a response, for a watch's batches, or for new records.
//!
//! Each caller expects a specific response type, which [`FromResponse`] extracts from the replica's
//! response.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use synod_base::{KeyspaceId, LeaseId, LogIndex, MemberId, Position, Revision};
use synod_keyspace::{ApplyEffects, AttachedKey, RangeResponse};
use synod_replica::{Error, LeaseStatus, MachineResponse, RequestToken, WatchId};
use synod_store::{RecordsResponse, WatchBatch};
use tokio::sync::{mpsc, watch};

use crate::core_thread::mailbox::{Mailbox, RequestPermit, Responder, WatchHandle};
use crate::error::store_error;
use crate::slow_writes::{SlowWriteTracker, WriteTiming};

/// One batch for the single outstanding credit, plus one error.
const WATCH_CHANNEL_CAPACITY: usize = 2;

/// All pending requests and open watches. Responses to callers that have gone are discarded.
#[derive(Default)]
pub(crate) struct Waiters {
    pending: HashMap<RequestToken, (PendingResponse, RequestPermit)>,
    watches: HashMap<WatchId, mpsc::Sender<Result<WatchBatch, synod_store::Error>>>,
    /// The last record position of each keyspace with subscribers. An unused entry is removed at
    /// the next append.
    last_positions: HashMap<KeyspaceId, watch::Sender<Position>>,
    /// The counter for tokens and watch ids.
    last_id: u64,
}

/// The responder of a pending request, by response type.
pub(crate) enum PendingResponse {
    Applied(Responder<ApplyEffects>, WriteTiming),
    Change(Responder<()>),
    Lease(Responder<LeaseStatus>),
    LeaseKeys(Responder<Vec<AttachedKey>>),
    Leases(Responder<Vec<LeaseId>>),
    Range(Responder<RangeResponse>),
    Records(Responder<RecordsResponse>),
    Snapshot(Responder<LogIndex>),
    Transfer(Responder<MemberId>),
    Watch(WatchId, Responder<WatchHandle>),
}

impl Waiters {
    /// Registers a request, and returns the token to pass to the replica.
    pub(crate) fn add(&mut self, waiter: PendingResponse, permit: RequestPermit) -> RequestToken {
        let token = RequestToken::new(self.next_id());
        self.pending.insert(token, (waiter, permit));
        token
    }

    pub(crate) fn next_watch_id(&mut self) -> WatchId {
        WatchId::new(self.next_id())
    }

    /// Completes the request with this token. A newly opened watch keeps `mailbox` to close itself.
    pub(crate) fn reply(
        &mut self,
        token: RequestToken,
        result: Result<MachineResponse, Error>,
        mailbox: &Mailbox,
        slow_writes: &mut SlowWriteTracker,
    ) {
        let (waiter, _permit) = self.pending.remove(&token).expect("each token gets one reply");
        match waiter {
            PendingResponse::Applied(responder, timing) => {
                slow_writes.on_completed(timing);
                respond(responder, result);
            }
            PendingResponse::Change(responder) => respond(responder, result),
            PendingResponse::Lease(responder) => respond(responder, result),
            PendingResponse::LeaseKeys(responder) => respond(responder, result),
            PendingResponse::Leases(responder) => respond(responder, result),
            PendingResponse::Range(responder) => respond(responder, result),
            PendingResponse::Records(responder) => respond(responder, result),
            PendingResponse::Snapshot(responder) => respond(responder, result),
            PendingResponse::Transfer(responder) => respond(responder, result),
            PendingResponse::Watch(id, responder) => {
                let _ = responder
                    .send(extract(result).map(|start| self.open_watch(id, start, mailbox)));
            }
        }
    }

    pub(crate) fn on_batch(&self, watch: WatchId, batch: WatchBatch) {
        if let Some(watch) = self.watches.get(&watch) {
            // The credit guarantees capacity, so this fails only if the watch is closed.
            let _ = watch.try_send(Ok(batch));
        }
    }

    pub(crate) fn on_watch_ended(&mut self, watch: WatchId, error: Error) {
        if let Some(watch) = self.watches.remove(&watch) {
            let _ = watch.try_send(Err(store_error(error)));
        }
    }

    pub(crate) fn remove_watch(&mut self, watch: WatchId) {
        self.watches.remove(&watch);
    }

    /// Subscribes to a keyspace's last record position, which is currently `last`.
    pub(crate) fn watch_last_position(
        &mut self,
        keyspace: KeyspaceId,
        last: Position,
    ) -> watch::Receiver<Position> {
        self.last_positions.entry(keyspace).or_insert_with(|| watch::Sender::new(last)).subscribe()
    }

    pub(crate) fn on_records_appended(&mut self, keyspace: KeyspaceId, last: Position) {
        if let Entry::Occupied(entry) = self.last_positions.entry(keyspace)
            && entry.get().send(last).is_err()
        {
            // No subscribers are left.
            entry.remove();
        }
    }

    fn open_watch(&mut self, id: WatchId, start: Revision, mailbox: &Mailbox) -> WatchHandle {
        let (sender, batches) = mpsc::channel(WATCH_CHANNEL_CAPACITY);
        self.watches.insert(id, sender);
        WatchHandle { id, start_revision: start, batches, mailbox: mailbox.clone() }
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

fn respond<T: FromResponse>(responder: Responder<T>, result: Result<MachineResponse, Error>) {
    let _ = responder.send(extract(result));
}

/// Extracts the expected response type. A mismatch is a bug in the replica, and fails only this
/// request.
fn extract<T: FromResponse>(result: Result<MachineResponse, Error>) -> Result<T, Error> {
    T::from_response(result?).ok_or_else(|| {
        let expected = std::any::type_name::<T>();
        tracing::error!(expected, "the replica returned an unexpected response type");
        Error::Unknown { reason: "the member returned an unexpected response type".into() }
    })
}

/// A value that can be extracted from a replica response.
trait FromResponse: Sized {
    fn from_response(response: MachineResponse) -> Option<Self>;
}

/// Implements [`FromResponse`] from rows of `type: pattern => value`.
macro_rules! impl_from_response {
    ($($kind:ty: $pattern:pat => $value:expr,)*) => {$(
        impl FromResponse for $kind {
            fn from_response(response: MachineResponse) -> Option<Self> {
                if let $pattern = response { Some($value) } else { None }
            }
        }
    )*};
}

impl_from_response! {
    (): MachineResponse::MembershipChanged => (),
    ApplyEffects: MachineResponse::Applied(applied) => applied,
    LeaseStatus: MachineResponse::Lease(status) => status,
    LogIndex: MachineResponse::Snapshot { index } => index,
    MemberId: MachineResponse::LeadershipTransferred { to } => to,
    RangeResponse: MachineResponse::Range(range) => range,
    RecordsResponse: MachineResponse::Records { records, next, revision } =>
        Self { records, next, revision },
    Revision: MachineResponse::WatchOpened { start } => start,
    Vec<AttachedKey>: MachineResponse::LeaseKeys(keys) => keys,
    Vec<LeaseId>: MachineResponse::Leases(leases) => leases,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unexpected_response_type_fails_request() {
        let index = LogIndex::new(7);
        assert_eq!(extract(Ok(MachineResponse::Snapshot { index })), Ok(index));
        assert_eq!(extract::<LogIndex>(Err(Error::Busy)), Err(Error::Busy));
        let other = extract::<LogIndex>(Ok(MachineResponse::MembershipChanged));
        assert!(matches!(other, Err(Error::Unknown { .. })), "{other:?}");
    }
}

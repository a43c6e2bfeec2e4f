//! Who waits for the replica: for an answer, for a watch's batches, or for new records.
//!
//! A caller waits for a value of its request's own type. [`FromAnswer`] says which of the replica's
//! answers holds a value of each type.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use synod_base::{KeyspaceId, LeaseId, LogIndex, MemberId, Position, Revision};
use synod_keyspace::{ApplyEffects, AttachedKey, RangeResponse};
use synod_replica::{Error, LeaseStatus, MachineResponse as Replied, RequestToken, WatchId};
use synod_store::{RecordsResponse, WatchBatch};
use tokio::sync::{mpsc, watch};

use crate::core_thread::mailbox::{Answer, Mailbox, OpenedWatch, Place};
use crate::error::store_error;
use crate::slow_writes::{Began, SlowWrites};

/// Room in a watch's channel: one batch for the one credit given, and one error.
const WATCH_ROOM: usize = 2;

/// Everyone who waits. One who has gone away meanwhile needs no answer.
#[derive(Default)]
pub(crate) struct Waiters {
    waiting: HashMap<RequestToken, (Waiter, Place)>,
    watches: HashMap<WatchId, mpsc::Sender<Result<WatchBatch, synod_store::Error>>>,
    /// How far the records have come of keyspaces that somebody waits at, or did when the last one came.
    extents: HashMap<KeyspaceId, watch::Sender<Position>>,
    /// The newest number of a token or a watch.
    last_number: u64,
}

/// Who waits for an answer, and for which kind.
pub(crate) enum Waiter {
    Applied(Answer<ApplyEffects>, Began),
    Change(Answer<()>),
    Lease(Answer<LeaseStatus>),
    LeaseKeys(Answer<Vec<AttachedKey>>),
    Leases(Answer<Vec<LeaseId>>),
    Range(Answer<RangeResponse>),
    Records(Answer<RecordsResponse>),
    Snapshot(Answer<LogIndex>),
    Transfer(Answer<MemberId>),
    Watch(WatchId, Answer<OpenedWatch>),
}

impl Waiters {
    /// Answers the token under which the replica is to be asked.
    pub(crate) fn add(&mut self, waiter: Waiter, place: Place) -> RequestToken {
        let token = RequestToken::new(self.number());
        self.waiting.insert(token, (waiter, place));
        token
    }

    pub(crate) fn new_watch(&mut self) -> WatchId {
        WatchId::new(self.number())
    }

    /// A watch that has opened is closed through `mailbox`.
    pub(crate) fn reply(
        &mut self,
        token: RequestToken,
        result: Result<Replied, Error>,
        mailbox: &Mailbox,
        slow_writes: &mut SlowWrites,
    ) {
        let (waiter, _place) = self.waiting.remove(&token).expect("each token is answered once");
        match waiter {
            Waiter::Applied(answer, began) => {
                slow_writes.on_answered(began);
                give(answer, result);
            }
            Waiter::Change(answer) => give(answer, result),
            Waiter::Lease(answer) => give(answer, result),
            Waiter::LeaseKeys(answer) => give(answer, result),
            Waiter::Leases(answer) => give(answer, result),
            Waiter::Range(answer) => give(answer, result),
            Waiter::Records(answer) => give(answer, result),
            Waiter::Snapshot(answer) => give(answer, result),
            Waiter::Transfer(answer) => give(answer, result),
            Waiter::Watch(id, answer) => {
                let _ = answer.send(typed(result).map(|start| self.open_watch(id, start, mailbox)));
            }
        }
    }

    pub(crate) fn on_batch(&self, watch: WatchId, batch: WatchBatch) {
        if let Some(watch) = self.watches.get(&watch) {
            // It has room for what it gave credit for; a closed one needs nothing.
            let _ = watch.try_send(Ok(batch));
        }
    }

    pub(crate) fn on_watch_ended(&mut self, watch: WatchId, error: Error) {
        if let Some(watch) = self.watches.remove(&watch) {
            let _ = watch.try_send(Err(store_error(error)));
        }
    }

    pub(crate) fn forget_watch(&mut self, watch: WatchId) {
        self.watches.remove(&watch);
    }

    /// Follows the records of a keyspace, whose last one is `last` now.
    pub(crate) fn follow_extent(
        &mut self,
        keyspace: KeyspaceId,
        last: Position,
    ) -> watch::Receiver<Position> {
        self.extents.entry(keyspace).or_insert_with(|| watch::Sender::new(last)).subscribe()
    }

    pub(crate) fn on_extended(&mut self, keyspace: KeyspaceId, last: Position) {
        if let Entry::Occupied(extent) = self.extents.entry(keyspace)
            && extent.get().send(last).is_err()
        {
            // Nobody waits there any more.
            extent.remove();
        }
    }

    fn open_watch(&mut self, id: WatchId, start: Revision, mailbox: &Mailbox) -> OpenedWatch {
        let (sender, batches) = mpsc::channel(WATCH_ROOM);
        self.watches.insert(id, sender);
        OpenedWatch { id, start, batches, mailbox: mailbox.clone() }
    }

    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

fn give<T: FromAnswer>(answer: Answer<T>, result: Result<Replied, Error>) {
    let _ = answer.send(typed(result));
}

/// An answer of another kind is a bug of the replica's. It fails that request, and the member works on.
fn typed<T: FromAnswer>(result: Result<Replied, Error>) -> Result<T, Error> {
    T::from_answer(result?).ok_or_else(|| {
        let expected = std::any::type_name::<T>();
        tracing::error!(expected, "a request was given an answer of another kind");
        Error::Unknown { reason: "the member gave an answer of another kind".into() }
    })
}

/// What a caller waits for.
trait FromAnswer: Sized {
    fn from_answer(answer: Replied) -> Option<Self>;
}

/// Each row is a type, the answer that holds it, and the value.
macro_rules! answers {
    ($($kind:ty: $answer:pat => $value:expr,)*) => {$(
        impl FromAnswer for $kind {
            fn from_answer(answer: Replied) -> Option<Self> {
                if let $answer = answer { Some($value) } else { None }
            }
        }
    )*};
}

answers! {
    (): Replied::MembershipChanged => (),
    ApplyEffects: Replied::Applied(applied) => applied,
    LeaseStatus: Replied::Lease(status) => status,
    LogIndex: Replied::Snapshot { index } => index,
    MemberId: Replied::LeadershipTransferred { to } => to,
    RangeResponse: Replied::Range(range) => range,
    RecordsResponse: Replied::Records { records, next, revision } =>
        Self { records, next, revision },
    Revision: Replied::WatchOpened { start } => start,
    Vec<AttachedKey>: Replied::LeaseKeys(keys) => keys,
    Vec<LeaseId>: Replied::Leases(leases) => leases,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_of_another_kind_fails_its_request() {
        let index = LogIndex::new(7);
        assert_eq!(typed(Ok(Replied::Snapshot { index })), Ok(index));
        assert_eq!(typed::<LogIndex>(Err(Error::Busy)), Err(Error::Busy));
        let other = typed::<LogIndex>(Ok(Replied::MembershipChanged));
        assert!(matches!(other, Err(Error::Unknown { .. })), "{other:?}");
    }
}

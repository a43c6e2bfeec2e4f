//! Events that come at the same moment share a transaction.
//!
//! Most of what an event costs the store is its entry: proposing, replicating, remembering and answering it. So the
//! first request that brings an event lets the others that are ready have their turn, and appends all of theirs with its
//! own. A transaction is refused as a whole, as when one of its events is there already. Each request then tries alone,
//! and learns why.
//!
//! All of them run on the one thread of programs, so nobody joins a group while it is closed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use synod_events::timer_is_absent;
use synod_store::{
    Append, AppendCondition, Bytes, Error, KeyspaceId, Op, OpResponse, Position, Store,
    StreamRecord, Txn,
};
use tokio::sync::{mpsc, oneshot};

/// Events of a group, and bytes of each: the store takes so many at once, and others do not wait long behind them.
const EVENTS_MAX: usize = 128;
const BYTES_MAX: usize = 8 << 10;

/// The group that is forming, of each app. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Groups(Arc<Mutex<BTreeMap<KeyspaceId, mpsc::Sender<Member>>>>);

struct Member {
    append: Append,
    /// Dropped when it has to try alone.
    answer: oneshot::Sender<Result<Position, Error>>,
}

impl Groups {
    /// Appends one new event, and answers its position; `None` when it has to be tried alone.
    ///
    /// Cancel safety: the event may be stored all the same. The others of its group try alone.
    pub(crate) async fn append(
        &self,
        store: &dyn Store,
        append: Append,
    ) -> Result<Option<Position>, Error> {
        if append.records.iter().any(|record| record.body.len() > BYTES_MAX) {
            return Ok(None);
        }
        let (answer, answered) = oneshot::channel();
        if let Some((first, others)) = self.join(Member { append, answer }) {
            tokio::task::yield_now().await;
            commit(store, close(first, others)).await;
        }
        answered.await.ok().transpose()
    }

    /// Joins the group that is forming, or else founds one and returns it.
    fn join(&self, member: Member) -> Option<(Member, mpsc::Receiver<Member>)> {
        let keyspace = member.append.keyspace;
        let mut forming = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let first = match forming.get(&keyspace) {
            Some(group) => group.try_send(member).err()?.into_inner(),
            None => member,
        };
        let (group, others) = mpsc::channel(EVENTS_MAX - 1);
        forming.insert(keyspace, group);
        Some((first, others))
    }
}

/// The members of a group. Of two events with one name the store would take the second for the first without a word, so
/// that one tries alone.
fn close(first: Member, mut others: mpsc::Receiver<Member>) -> Vec<Member> {
    others.close();
    let mut members = Vec::with_capacity(1 + others.len());
    members.push(first);
    while let Ok(member) = others.try_recv() {
        if members.iter().all(|known| name(&known.append) != name(&member.append)) {
            members.push(member);
        }
    }
    members
}

async fn commit(store: &dyn Store, members: Vec<Member>) {
    let waits = |append: &Append| Some(timer_is_absent(append.keyspace, name(append)?));
    let compares = members.iter().filter_map(|member| waits(&member.append)).collect();
    let new = |Member { append, answer }| {
        (Op::Append(Append { expect: AppendCondition::New, ..append }), answer)
    };
    let (then, answers): (Vec<_>, Vec<_>) = members.into_iter().map(new).unzip();
    match store.txn(Txn { compares, then, otherwise: Vec::new() }).await {
        Ok(done) if done.succeeded => {
            for (answer, response) in answers.into_iter().zip(done.responses) {
                if let OpResponse::Append { positions, .. } = response {
                    // Its client may have hung up.
                    let _ = answer.send(Ok(positions[0]));
                }
            }
        }
        Ok(_) | Err(Error::Rejected(_)) => {}
        Err(error) => answers.into_iter().for_each(|answer| drop(answer.send(Err(error.clone())))),
    }
}

/// Source and id of its event.
fn name(append: &Append) -> Option<&Bytes> {
    append.records.first().and_then(|StreamRecord { dedup_key: once, .. }| once.as_ref())
}

#[cfg(test)]
mod tests {
    use futures_util::future::{FutureExt, join_all};
    use synod_store::SYNOD;
    use synod_testkit::MemoryStore;

    use super::*;

    fn event(name: &str) -> Append {
        Append::new(
            SYNOD,
            "s",
            vec![StreamRecord { dedup_key: Some(name.into()), ..StreamRecord::default() }],
        )
    }

    /// Where events are that come at the same moment.
    async fn at_once(groups: &Groups, store: &MemoryStore, names: &[&str]) -> Vec<Option<u64>> {
        let appends = names.iter().map(|name| groups.append(store, event(name)));
        let placed = join_all(appends).await.into_iter();
        placed.map(|placed| placed.unwrap().map(Position::get)).collect()
    }

    #[tokio::test]
    async fn each_event_of_a_group_gets_its_own_position_or_tries_alone() {
        let (groups, store) = (Groups::default(), MemoryStore::new());
        assert_eq!(at_once(&groups, &store, &["a", "b"]).await, [Some(1), Some(2)]);
        let twice = at_once(&groups, &store, &["c", "c", "d"]).await;
        assert_eq!(twice, [Some(3), None, Some(4)], "the second may be another event");
        let known = at_once(&groups, &store, &["e", "a"]).await;
        assert_eq!(known, [None, None], "they share a transaction");
        assert_eq!(at_once(&groups, &store, &["e"]).await, [Some(5)], "nothing of it was stored");
    }

    #[tokio::test]
    async fn nobody_waits_for_a_founder_that_is_gone() {
        let (groups, store) = (Groups::default(), MemoryStore::new());
        let [mut first, mut second] =
            ["a", "b"].map(|name| groups.append(&store, event(name)).boxed());
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        drop(first);
        assert_eq!(second.await.unwrap(), None);
        assert_eq!(at_once(&groups, &store, &["b"]).await, [Some(1)]);
    }
}

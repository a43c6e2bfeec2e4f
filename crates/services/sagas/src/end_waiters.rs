//! Who waits for the end of sagas.
//!
//! The conductor of an app sees them all end, and tells those who wait in its process. So nobody else follows a saga
//! there, and each is woken once.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_store::KeyspaceId;
use tokio::sync::oneshot::{Receiver, Sender, channel};

/// Who waits for each saga.
type WaitersBySaga = HashMap<String, Vec<Sender<()>>>;

/// Those who wait, by the keyspaces whose conductor is here.
#[derive(Clone, Default)]
pub(crate) struct EndWaiters(Arc<Mutex<BTreeMap<KeyspaceId, WaitersBySaga>>>);

impl EndWaiters {
    /// Has those who wait in this keyspace told, as long as what is returned is there.
    pub(crate) fn notifier(&self, keyspace: KeyspaceId) -> EndNotifier {
        self.lock().insert(keyspace, WaitersBySaga::new());
        EndNotifier { waiters: self.clone(), keyspace }
    }

    /// Tells when a saga ends, or fails when it may have ended unseen. `None` where nobody would tell.
    pub(crate) fn subscribe(&self, keyspace: KeyspaceId, id: &str) -> Option<Receiver<()>> {
        let mut keyspaces = self.lock();
        let (sender, receiver) = channel();
        let waiting = keyspaces.get_mut(&keyspace)?.entry(id.to_owned()).or_default();
        waiting.retain(|sender| !sender.is_closed());
        waiting.push(sender);
        Some(receiver)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<KeyspaceId, WaitersBySaga>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What tells those who wait in one keyspace.
pub(crate) struct EndNotifier {
    waiters: EndWaiters,
    keyspace: KeyspaceId,
}

impl EndNotifier {
    pub(crate) fn notify(&self, id: &str) {
        let waiting = self.waiters.lock().get_mut(&self.keyspace).and_then(|all| all.remove(id));
        for sender in waiting.into_iter().flatten() {
            // Whoever has gone does not mind.
            let _ = sender.send(());
        }
    }

    /// Some may have ended unseen.
    pub(crate) fn reset(&self) {
        self.waiters.lock().insert(self.keyspace, WaitersBySaga::new());
    }
}

impl Drop for EndNotifier {
    fn drop(&mut self) {
        self.waiters.lock().remove(&self.keyspace);
    }
}

#[cfg(test)]
mod tests {
    use synod_store::SYNOD;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn waiters_are_notified_or_closed() {
        let waiters = EndWaiters::default();
        assert!(waiters.subscribe(SYNOD, "a.1").is_none(), "nobody would tell");
        let notifier = waiters.notifier(SYNOD);
        let wait = |id| waiters.subscribe(SYNOD, id).expect("somebody tells");
        let (mut first, mut second, mut other) = (wait("a.1"), wait("a.1"), wait("a.2"));
        notifier.notify("a.1");
        assert!(first.try_recv().is_ok() && second.try_recv().is_ok());
        assert_eq!(other.try_recv(), Err(TryRecvError::Empty));
        notifier.reset();
        assert_eq!(other.try_recv(), Err(TryRecvError::Closed));
        let mut last = wait("a.2");
        drop(notifier);
        assert_eq!(last.try_recv(), Err(TryRecvError::Closed));
        assert!(waiters.subscribe(SYNOD, "a.2").is_none());
    }
}

//! Notifies tasks that wait for a saga to end.
//!
//! An app's orchestrator sees all of its sagas end, and notifies the waiters in its process. They
//! need no watch of their own, and each is woken once.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_store::KeyspaceId;
use tokio::sync::oneshot::{Receiver, Sender, channel};

type WaitersBySaga = HashMap<String, Vec<Sender<()>>>;

/// The waiters of each keyspace whose orchestrator runs in this process.
#[derive(Clone, Default)]
pub(crate) struct EndWaiters(Arc<Mutex<BTreeMap<KeyspaceId, WaitersBySaga>>>);

impl EndWaiters {
    /// Registers a keyspace until the returned notifier is dropped.
    pub(crate) fn notifier(&self, keyspace: KeyspaceId) -> EndNotifier {
        self.lock().insert(keyspace, WaitersBySaga::new());
        EndNotifier { waiters: self.clone(), keyspace }
    }

    /// Returns a receiver that completes when the saga ends, and fails if the end may have been
    /// missed. Returns `None` if the keyspace has no notifier.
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

/// Notifies the waiters of one keyspace.
pub(crate) struct EndNotifier {
    waiters: EndWaiters,
    keyspace: KeyspaceId,
}

impl EndNotifier {
    pub(crate) fn notify(&self, id: &str) {
        let waiting = self.waiters.lock().get_mut(&self.keyspace).and_then(|all| all.remove(id));
        for sender in waiting.into_iter().flatten() {
            // The waiter may have been dropped.
            let _ = sender.send(());
        }
    }

    /// Fails all current waiters, because the watch may have missed an end.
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
        assert!(waiters.subscribe(SYNOD, "a.1").is_none(), "no notifier is registered");
        let notifier = waiters.notifier(SYNOD);
        let wait = |id| waiters.subscribe(SYNOD, id).expect("a notifier is registered");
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

//! Finds the request channel of an app's delivery task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::dispatcher::DispatcherRequest;

/// The time to wait for the dispatcher of an app that was just applied.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The request channel of each app's dispatcher. Holds `None` until delivery is enabled in this
/// process.
#[derive(Clone, Debug, Default)]
pub(crate) struct DispatcherRegistry(Arc<watch::Sender<Option<SendersByApp>>>);

type SendersByApp = BTreeMap<String, mpsc::Sender<DispatcherRequest>>;

impl DispatcherRegistry {
    pub(crate) async fn wait_for(&self, app: &str) -> Option<mpsc::Sender<DispatcherRequest>> {
        let mut senders = self.0.subscribe();
        let is_resolved = |senders: &Option<SendersByApp>| {
            senders.as_ref().is_none_or(|requests| requests.contains_key(app))
        };
        let found = timeout(STARTUP_TIMEOUT, senders.wait_for(is_resolved)).await.ok()?.ok()?;
        found.as_ref()?.get(app).cloned()
    }

    /// Returns the app's channel without waiting for its dispatcher to start.
    pub(crate) fn get(&self, app: &str) -> Option<mpsc::Sender<DispatcherRequest>> {
        self.0.borrow().as_ref()?.get(app).cloned()
    }

    pub(crate) fn enable(&self) {
        self.0.send_modify(|senders| {
            senders.get_or_insert_default();
        });
    }

    pub(crate) fn set(&self, app: &str, requests: Option<mpsc::Sender<DispatcherRequest>>) {
        self.0.send_modify(|senders| {
            let senders = senders.get_or_insert_default();
            match requests {
                Some(requests) => drop(senders.insert(app.to_owned(), requests)),
                None => drop(senders.remove(app)),
            }
        });
    }
}

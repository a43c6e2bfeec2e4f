//! Connects the probers of a node with each other and with the gateway.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_placement::{ProbeFailure, is_last_resort};
use tokio::sync::watch;

/// The instances that an agent probes. Other components use it to request an immediate probe. Cheap
/// to clone.
#[derive(Clone, Debug, Default)]
pub struct ProbeRegistry(Arc<Mutex<BTreeMap<String, ProbeEntry>>>);

#[derive(Debug)]
struct ProbeEntry {
    /// The app, service and directory number. A rebuilding instance is grouped separately, because
    /// it cannot serve in place of the others.
    service: (String, String, u32),
    /// Whether the instance gets requests; `None` until it is first ready.
    serves: Option<bool>,
    rechecks: watch::Sender<()>,
}

/// Keeps an instance in the registry until dropped.
#[derive(Debug)]
pub(crate) struct ProbeRegistration {
    registry: ProbeRegistry,
    instance: String,
    rechecks: watch::Sender<()>,
}

impl ProbeRegistry {
    /// Requests an immediate probe of an instance, after a connection to it has failed.
    pub fn request_probe(&self, instance: &str) {
        if let Some(entry) = self.entries().get(instance) {
            entry.rechecks.send_replace(());
        }
    }

    pub(crate) fn register(
        &self,
        app: &str,
        (service, directory): (&str, u32),
        instance: &str,
    ) -> ProbeRegistration {
        let service = (app.to_owned(), service.to_owned(), directory);
        let rechecks = watch::Sender::new(());
        let entry = ProbeEntry { service, serves: None, rechecks: rechecks.clone() };
        self.entries().insert(instance.to_owned(), entry);
        ProbeRegistration { registry: self.clone(), instance: instance.to_owned(), rechecks }
    }

    /// Ignores poisoning, because nothing that can panic runs under this lock.
    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, ProbeEntry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProbeRegistration {
    /// Returns a receiver that is notified whenever an immediate probe is requested.
    pub(crate) fn rechecks(&self) -> watch::Receiver<()> {
        self.rechecks.subscribe()
    }

    /// Records that the instance is serving.
    pub(crate) fn record_success(&self) {
        if let Some(entry) = self.registry.entries().get_mut(&self.instance) {
            entry.serves = Some(true);
        }
    }

    /// Records that the instance reached its failure threshold, and returns whether it keeps
    /// serving anyway. The lock serializes the decisions for simultaneous failures.
    pub(crate) fn record_failure(&self, failure: ProbeFailure) -> bool {
        let mut entries = self.registry.entries();
        let Some(own_entry) = entries.get(&self.instance).filter(|entry| entry.serves.is_some())
        else {
            return false;
        };
        let peers = entries.iter().filter(|(_, entry)| entry.service == own_entry.service);
        let (mut others_serving, mut total) = (0, 0);
        for (instance, entry) in peers {
            total += usize::from(entry.serves.is_some());
            others_serving += usize::from(entry.serves == Some(true) && *instance != self.instance);
        }
        let serves = is_last_resort(failure, others_serving, total);
        if let Some(own_entry) = entries.get_mut(&self.instance) {
            own_entry.serves = Some(serves);
        }
        serves
    }
}

impl Drop for ProbeRegistration {
    fn drop(&mut self) {
        self.registry.entries().remove(&self.instance);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unresponsive_instance_serves_unless_enough_others_do() {
        let registry = ProbeRegistry::default();
        let [first, second] =
            ["web-0-1", "web-1-2"].map(|id| registry.register("shop", ("web", 0), id));
        let other = registry.register("shop", ("order", 0), "order-0-3");
        other.record_success();
        assert!(!first.record_failure(ProbeFailure::NoResponse), "it never was ready");
        first.record_success();
        assert!(first.record_failure(ProbeFailure::NoResponse), "it is the only one");
        second.record_success();
        assert!(!first.record_failure(ProbeFailure::NoResponse));
        assert!(second.record_failure(ProbeFailure::NoResponse), "the other one is withdrawn");
        assert!(!second.record_failure(ProbeFailure::Refused));
        assert!(first.record_failure(ProbeFailure::NoResponse), "it is needed again");
        drop(first);
        assert_eq!(registry.entries().len(), 2);
    }
}

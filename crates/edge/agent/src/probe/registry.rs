//! The instances that are probed, with what each must know of the others and of the gateway.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_placement::{ProbeFailure, is_last_resort};
use tokio::sync::watch;

/// The instances that an agent probes. Whoever notices that one of them may be gone says so here.
/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ProbeRegistry(Arc<Mutex<BTreeMap<String, ProbeEntry>>>);

#[derive(Debug)]
struct ProbeEntry {
    /// The app, the service, and the number of the directory: who fills another one takes no requests for those that
    /// do not.
    service: (String, String, u32),
    /// Whether it takes requests; `None` until it first did.
    serves: Option<bool>,
    rechecks: watch::Sender<()>,
}

/// One instance's place on the roster, until this is dropped.
#[derive(Debug)]
pub(crate) struct ProbeRegistration {
    registry: ProbeRegistry,
    instance: String,
    rechecks: watch::Sender<()>,
}

impl ProbeRegistry {
    /// A connection to the instance failed. It is asked at once how it is, rather than when it is its turn.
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

    /// No code that may panic runs under this lock, so poison cannot mean a torn map.
    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, ProbeEntry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProbeRegistration {
    /// Changes whenever somebody doubts that the instance is well.
    pub(crate) fn rechecks(&self) -> watch::Receiver<()> {
        self.rechecks.subscribe()
    }

    /// The instance takes requests.
    pub(crate) fn record_success(&self) {
        if let Some(entry) = self.registry.entries().get_mut(&self.instance) {
            entry.serves = Some(true);
        }
    }

    /// The instance failed for good. Returns whether it takes requests all the same. Two that fail at the
    /// same time are judged one after the other.
    pub(crate) fn record_failure(&self, failure: ProbeFailure) -> bool {
        let mut entries = self.registry.entries();
        let Some(own) = entries.get(&self.instance).filter(|entry| entry.serves.is_some()) else {
            return false;
        };
        let peers = entries.iter().filter(|(_, entry)| entry.service == own.service);
        let (mut others, mut total) = (0, 0);
        for (instance, entry) in peers {
            total += usize::from(entry.serves.is_some());
            others += usize::from(entry.serves == Some(true) && *instance != self.instance);
        }
        let serves = is_last_resort(failure, others, total);
        if let Some(own) = entries.get_mut(&self.instance) {
            own.serves = Some(serves);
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

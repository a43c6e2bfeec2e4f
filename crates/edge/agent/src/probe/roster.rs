//! The instances that are probed, with what each must know of the others and of the gateway.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_placement::{ProbeFailure, is_last_resort};
use tokio::sync::watch;

/// The instances that an agent probes. Whoever notices that one of them may be gone says so here.
/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Roster(Arc<Mutex<BTreeMap<String, Entry>>>);

#[derive(Debug)]
struct Entry {
    /// The app, the service, and the number of the directory: who fills another one takes no requests for those that
    /// do not.
    service: (String, String, u32),
    /// Whether it takes requests; `None` until it first did.
    serves: Option<bool>,
    doubts: watch::Sender<()>,
}

/// One instance's place on the roster, until this is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    roster: Roster,
    instance: String,
    doubts: watch::Sender<()>,
}

impl Roster {
    /// A connection to the instance failed. It is asked at once how it is, rather than when it is its turn.
    pub fn doubt(&self, instance: &str) {
        if let Some(entry) = self.entries().get(instance) {
            entry.doubts.send_replace(());
        }
    }

    pub(crate) fn enter(
        &self,
        app: &str,
        (service, directory): (&str, u32),
        instance: &str,
    ) -> Place {
        let service = (app.to_owned(), service.to_owned(), directory);
        let doubts = watch::Sender::new(());
        let entry = Entry { service, serves: None, doubts: doubts.clone() };
        self.entries().insert(instance.to_owned(), entry);
        Place { roster: self.clone(), instance: instance.to_owned(), doubts }
    }

    /// No code that may panic runs under this lock, so poison cannot mean a torn map.
    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Place {
    /// Changes whenever somebody doubts that the instance is well.
    pub(crate) fn doubts(&self) -> watch::Receiver<()> {
        self.doubts.subscribe()
    }

    /// The instance takes requests.
    pub(crate) fn passed(&self) {
        if let Some(entry) = self.roster.entries().get_mut(&self.instance) {
            entry.serves = Some(true);
        }
    }

    /// The instance failed for good. Returns whether it takes requests all the same. Two that fail at the
    /// same time are judged one after the other.
    pub(crate) fn failed(&self, failure: ProbeFailure) -> bool {
        let mut entries = self.roster.entries();
        let Some(own) = entries.get(&self.instance).filter(|entry| entry.serves.is_some()) else {
            return false;
        };
        let fellows = entries.iter().filter(|(_, entry)| entry.service == own.service);
        let (mut others, mut all) = (0, 0);
        for (instance, entry) in fellows {
            all += usize::from(entry.serves.is_some());
            others += usize::from(entry.serves == Some(true) && *instance != self.instance);
        }
        let serves = is_last_resort(failure, others, all);
        if let Some(own) = entries.get_mut(&self.instance) {
            own.serves = Some(serves);
        }
        serves
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.roster.entries().remove(&self.instance);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_instance_takes_requests_unless_enough_others_do() {
        let roster = Roster::default();
        let [first, second] = ["web-0-1", "web-1-2"].map(|id| roster.enter("shop", ("web", 0), id));
        let other = roster.enter("shop", ("order", 0), "order-0-3");
        other.passed();
        assert!(!first.failed(ProbeFailure::NoResponse), "it never was ready");
        first.passed();
        assert!(first.failed(ProbeFailure::NoResponse), "it is the only one");
        second.passed();
        assert!(!first.failed(ProbeFailure::NoResponse));
        assert!(second.failed(ProbeFailure::NoResponse), "the other one is withdrawn");
        assert!(!second.failed(ProbeFailure::Refused));
        assert!(first.failed(ProbeFailure::NoResponse), "it is needed again");
        drop(first);
        assert_eq!(roster.entries().len(), 2);
    }
}

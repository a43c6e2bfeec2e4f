//! What is counted of all connections.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use crate::Limit;

/// The connections of all fronts of a process. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct Metrics(Arc<Mutex<Vec<Arc<Counts>>>>);

/// The connections of one front so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connections {
    pub front: &'static str,
    /// Those that got a place.
    pub accepted: u64,
    pub open: u64,
    /// Those that came while all places were taken, and waited.
    pub delayed: u64,
    /// Those that ended before the front saw them, by reason: `silent` when they did not agree on keys in
    /// time, `tls` when they do not speak it as they must.
    pub refused: [(&'static str, u64); 2],
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Accepted,
    Delayed,
    Ended,
    Silent,
    WithoutTls,
}

#[derive(Debug)]
pub(crate) struct Counts {
    pub(crate) front: &'static str,
    /// How often each event has happened.
    events: [AtomicU64; 5],
    /// Of a room that is full, and of a system that hands out no connections.
    warnings: Limit,
    /// Of refused clients. They have a limit of their own, so that they cannot drown the others.
    refusals: Limit,
}

impl Metrics {
    /// What was counted, in the order in which the fronts were opened.
    #[must_use]
    pub fn read(&self) -> Vec<Connections> {
        let fronts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        fronts.iter().map(|counts| counts.read()).collect()
    }

    /// Where the connections of a front are counted.
    pub(crate) fn of(&self, front: &'static str) -> Arc<Counts> {
        let mut fronts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = fronts.iter().find(|counts| counts.front == front) {
            return Arc::clone(known);
        }
        let (events, warnings, refusals) = Default::default();
        let counts = Arc::new(Counts { front, events, warnings, refusals });
        fronts.push(Arc::clone(&counts));
        counts
    }
}

impl Counts {
    pub(crate) fn add(&self, event: Event) {
        self.events[event as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn warn(&self, what: &'static str, error: Option<io::Error>) {
        if let Some(more) = self.warnings.pass(Instant::now()) {
            let error = error.map(tracing::field::display);
            tracing::warn!(front = self.front, error, more, "{what}");
        }
    }

    pub(crate) fn warn_of_refusal(&self, client: Option<SocketAddr>, reason: &io::Error) {
        if let Some(more) = self.refusals.pass(Instant::now()) {
            let client = client.map(tracing::field::display);
            tracing::warn!(front = self.front, client, %reason, more, "a TLS handshake failed");
        }
    }

    fn read(&self) -> Connections {
        let count = |event| self.events[event as usize].load(Ordering::Relaxed);
        let accepted = count(Event::Accepted);
        Connections {
            front: self.front,
            accepted,
            open: accepted.saturating_sub(count(Event::Ended)),
            delayed: count(Event::Delayed),
            refused: [("silent", count(Event::Silent)), ("tls", count(Event::WithoutTls))],
        }
    }
}

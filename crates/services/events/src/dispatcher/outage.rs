//! Holds back events while their service has no instance.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::Backoff;
use synod_delivery::DeliveryAttempt;
use synod_store::Position;

const BACKOFF: Backoff = Backoff::from_millis(50, 1_000);

/// Events that wait for an instance of their service. One is sent periodically as a probe, and the
/// others follow once it gets through.
#[derive(Debug, Default)]
pub(super) struct OutageQueue {
    waiting: BTreeMap<Position, DeliveryAttempt>,
    backoff: Duration,
    /// The time of the next probe, or `None` while a probe is in flight.
    next_probe_ms: Option<u64>,
    /// Why the service is unavailable, or `None` if there is no outage.
    reason: Option<String>,
}

impl OutageQueue {
    /// Queues an attempt that found no instance, and schedules a probe.
    pub(super) fn on_unavailable(&mut self, now_ms: u64, attempt: DeliveryAttempt, reason: String) {
        self.waiting.insert(attempt.position, attempt);
        self.reason = Some(reason);
        self.backoff = BACKOFF.after(self.backoff);
        self.next_probe_ms =
            Some(now_ms + u64::try_from(self.backoff.as_millis()).expect("at most a second"));
    }

    /// Ends the outage and returns the queued attempts.
    pub(super) fn release_all(&mut self) -> impl Iterator<Item = DeliveryAttempt> + use<> {
        std::mem::take(self).waiting.into_values()
    }

    /// Queues the attempt if the service is unavailable. Returns whether it was queued.
    pub(super) fn try_defer(&mut self, attempt: DeliveryAttempt) -> bool {
        if self.reason.is_some() {
            self.waiting.insert(attempt.position, attempt);
        }
        self.reason.is_some()
    }

    /// Removes and returns the attempt to send as a probe, if a probe is due.
    pub(super) fn take_probe(&mut self, now_ms: u64) -> Option<DeliveryAttempt> {
        self.next_probe_ms.take_if(|probe_ms| *probe_ms <= now_ms)?;
        self.waiting.pop_first().map(|(_, attempt)| attempt)
    }

    /// Makes the next probe due at once, for example because the target has changed.
    pub(super) fn probe_now(&mut self) {
        self.next_probe_ms = self.next_probe_ms.map(|_| 0);
    }

    pub(super) fn next_probe_ms(&self) -> Option<u64> {
        self.next_probe_ms
    }

    pub(super) fn reason(&self) -> Option<&String> {
        self.reason.as_ref()
    }
}

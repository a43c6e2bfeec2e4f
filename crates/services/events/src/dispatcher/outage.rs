//! What waits because no instance of its service is there.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::Backoff;
use synod_delivery::DeliveryAttempt;
use synod_store::Position;

const BACKOFF: Backoff = Backoff::from_millis(50, 1_000);

/// What waits because no instance of its service is there. One event asks from time to time; the others follow when
/// it arrives.
#[derive(Debug, Default)]
pub(super) struct OutageQueue {
    waiting: BTreeMap<Position, DeliveryAttempt>,
    backoff: Duration,
    /// When to ask next; `None` while one does.
    next_probe_ms: Option<u64>,
    reason: Option<String>,
}

impl OutageQueue {
    /// Nobody was there to take an event.
    pub(super) fn on_unavailable(&mut self, now_ms: u64, sent: DeliveryAttempt, reason: String) {
        self.waiting.insert(sent.position, sent);
        self.reason = Some(reason);
        self.backoff = BACKOFF.after(self.backoff);
        self.next_probe_ms =
            Some(now_ms + u64::try_from(self.backoff.as_millis()).expect("at most a second"));
    }

    /// Somebody is there: all that waited can go.
    pub(super) fn release_all(&mut self) -> impl Iterator<Item = DeliveryAttempt> + use<> {
        std::mem::take(self).waiting.into_values()
    }

    /// Keeps an event that can't go now. Says whether it does.
    pub(super) fn try_defer(&mut self, sent: DeliveryAttempt) -> bool {
        if self.reason.is_some() {
            self.waiting.insert(sent.position, sent);
        }
        self.reason.is_some()
    }

    /// The event that asks now, if it is time.
    pub(super) fn take_probe(&mut self, now_ms: u64) -> Option<DeliveryAttempt> {
        self.next_probe_ms.take_if(|probe_ms| *probe_ms <= now_ms)?;
        self.waiting.pop_first().map(|(_, sent)| sent)
    }

    /// They are to be sent elsewhere now.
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

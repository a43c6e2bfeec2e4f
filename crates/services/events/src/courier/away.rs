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
pub(super) struct Away {
    waiting: BTreeMap<Position, DeliveryAttempt>,
    pause: Duration,
    /// When to ask next; `None` while one does.
    asks_ms: Option<u64>,
    reason: Option<String>,
}

impl Away {
    /// Nobody was there to take an event.
    pub(super) fn on_absent(&mut self, now_ms: u64, sent: DeliveryAttempt, reason: String) {
        self.waiting.insert(sent.position, sent);
        self.reason = Some(reason);
        self.pause = BACKOFF.after(self.pause);
        self.asks_ms =
            Some(now_ms + u64::try_from(self.pause.as_millis()).expect("at most a second"));
    }

    /// Somebody is there: all that waited can go.
    pub(super) fn on_present(&mut self) -> impl Iterator<Item = DeliveryAttempt> + use<> {
        std::mem::take(self).waiting.into_values()
    }

    /// Keeps an event that can't go now. Says whether it does.
    pub(super) fn holds(&mut self, sent: DeliveryAttempt) -> bool {
        if self.reason.is_some() {
            self.waiting.insert(sent.position, sent);
        }
        self.reason.is_some()
    }

    /// The event that asks now, if it is time.
    pub(super) fn ask(&mut self, now_ms: u64) -> Option<DeliveryAttempt> {
        self.asks_ms.take_if(|asks_ms| *asks_ms <= now_ms)?;
        self.waiting.pop_first().map(|(_, sent)| sent)
    }

    /// They are to be sent elsewhere now.
    pub(super) fn ask_now(&mut self) {
        self.asks_ms = self.asks_ms.map(|_| 0);
    }

    pub(super) fn asks_ms(&self) -> Option<u64> {
        self.asks_ms
    }

    pub(super) fn reason(&self) -> Option<&String> {
        self.reason.as_ref()
    }
}

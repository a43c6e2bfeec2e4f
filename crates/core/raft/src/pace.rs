//! How many bytes may be on their way to one member.
//!
//! Heartbeats and their answers share a connection with entries, chunks and proposals. If those take longer than
//! an election timeout to get through, the leader falls. So a sender begins with a small budget, raises it while
//! the link keeps up, and lowers it when messages queue. The bounds of [`Options`] hold besides.
//!
//! One message at a time is timed. What it takes beyond the fastest one, it has spent in a queue.

use core::time::Duration;

use synod_base::Time;

use crate::Options;

/// A link of 1 Mbit/s carries this in half of the usual election timeout.
const BUDGET_FIRST: usize = 64 << 10;
const BUDGET_MIN: usize = 32 << 10;

/// So many heartbeat intervals in a queue lower the budget.
const QUEUED_MAX: u32 = 3;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    budget: usize,
    fastest: Duration,
    timed: Option<Timed>,
}

/// A message whose answer is awaited.
#[derive(Clone, Copy, Debug)]
struct Timed {
    number: u64,
    sent: Time,
    /// Bytes that were on their way then.
    load: usize,
}

impl Pace {
    pub(crate) const NEW: Self = Self { budget: BUDGET_FIRST, fastest: Duration::MAX, timed: None };

    /// Whether another message may follow so many bytes that are on their way.
    pub(crate) const fn has_room(&self, load: usize) -> bool {
        load < self.budget
    }

    /// The bytes that this message may have, but no more than `most`. Two messages fit the budget, so that the
    /// link works while one is answered.
    pub(crate) fn message_bytes(&self, load: usize, most: usize) -> usize {
        most.min(self.budget / 2).min(self.budget.saturating_sub(load))
    }

    /// Times a message that is sent behind `load` bytes, unless another is being timed. Numbers rise.
    pub(crate) fn time(&mut self, number: u64, load: usize, now: Time) {
        self.timed.get_or_insert(Timed { number, sent: now, load });
    }

    /// The messages up to this number have got through.
    pub(crate) fn on_answered(&mut self, number: u64, now: Time, options: &Options) {
        let Some(Timed { sent, load, .. }) = self.timed.take_if(|timed| timed.number <= number)
        else {
            return;
        };
        let took = now.since(sent);
        self.fastest = self.fastest.min(took);
        let queued = took - self.fastest;
        // A delay behind next to nothing is a loss or a pause, and says nothing about the link.
        if queued > options.heartbeat_interval * QUEUED_MAX && load >= BUDGET_MIN {
            self.budget = (self.budget.min(load) / 2).max(BUDGET_MIN);
        } else if queued < options.heartbeat_interval && load >= self.budget / 2 {
            self.raise(self.budget, options);
        }
    }

    /// So many bytes were answered after this time. The budget grows by them if, at that rate, all of it takes less
    /// than a heartbeat interval: a fast link does not wait for heartbeats to be timed.
    pub(crate) fn on_carried(&mut self, bytes: usize, took: Duration, options: &Options) {
        let interval = options.heartbeat_interval.as_micros();
        if bytes as u128 * interval > self.budget as u128 * took.as_micros() {
            self.raise(bytes, options);
        }
    }

    fn raise(&mut self, bytes: usize, options: &Options) {
        let largest = options.append_bytes_max.max(options.snapshot_chunk_bytes as usize);
        // So large that only the options bind.
        let most = options.in_flight_bytes_max.saturating_add(largest).saturating_mul(2);
        self.budget = self.budget.saturating_add(bytes).min(most.max(BUDGET_FIRST));
    }
}

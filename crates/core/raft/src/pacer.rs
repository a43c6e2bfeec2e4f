//! How many bytes may be on their way to one member.
//!
//! Heartbeats and their answers share a connection with entries, chunks and proposals. If those take longer than
//! an election timeout to get through, the leader falls. So a sender begins with a small budget, raises it while
//! the link keeps up, and lowers it when messages queue. The bounds of [`RaftOptions`] hold besides.
//!
//! One message at a time is timed. What it takes beyond the fastest one, it has spent in a queue.

use core::time::Duration;

use synod_base::Time;

use crate::RaftOptions;

/// A link of 1 Mbit/s carries this in half of the usual election timeout.
const INITIAL_BUDGET: usize = 64 << 10;
const BUDGET_MIN: usize = 32 << 10;

/// So many heartbeat intervals in a queue lower the budget.
const QUEUE_DELAY_MAX: u32 = 3;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Pacer {
    budget: usize,
    min_rtt: Duration,
    sample: Option<RttSample>,
}

/// A message whose answer is awaited.
#[derive(Clone, Copy, Debug)]
struct RttSample {
    sequence: u64,
    sent_at: Time,
    /// Bytes that were on their way then.
    in_flight: usize,
}

impl Pacer {
    pub(crate) const NEW: Self =
        Self { budget: INITIAL_BUDGET, min_rtt: Duration::MAX, sample: None };

    /// Whether another message may follow so many bytes that are on their way.
    pub(crate) const fn can_send(&self, in_flight: usize) -> bool {
        in_flight < self.budget
    }

    /// The bytes that this message may have, but no more than `most`. Two messages fit the budget, so that the
    /// link works while one is answered.
    pub(crate) fn message_bytes(&self, in_flight: usize, limit: usize) -> usize {
        limit.min(self.budget / 2).min(self.budget.saturating_sub(in_flight))
    }

    /// Times a message that is sent behind `load` bytes, unless another is being timed. Numbers rise.
    pub(crate) fn start_sample(&mut self, sequence: u64, in_flight: usize, now: Time) {
        self.sample.get_or_insert(RttSample { sequence, sent_at: now, in_flight });
    }

    /// The messages up to this number have got through.
    pub(crate) fn on_acked(&mut self, sequence: u64, now: Time, options: &RaftOptions) {
        let Some(RttSample { sent_at, in_flight, .. }) =
            self.sample.take_if(|sample| sample.sequence <= sequence)
        else {
            return;
        };
        let rtt = now.since(sent_at);
        self.min_rtt = self.min_rtt.min(rtt);
        let queue_delay = rtt - self.min_rtt;
        // A delay behind next to nothing is a loss or a pause, and says nothing about the link.
        if queue_delay > options.heartbeat_interval * QUEUE_DELAY_MAX && in_flight >= BUDGET_MIN {
            self.budget = (self.budget.min(in_flight) / 2).max(BUDGET_MIN);
        } else if queue_delay < options.heartbeat_interval && in_flight >= self.budget / 2 {
            self.raise(self.budget, options);
        }
    }

    /// So many bytes were answered after this time. The budget grows by them if, at that rate, all of it takes less
    /// than a heartbeat interval: a fast link does not wait for heartbeats to be timed.
    pub(crate) fn on_delivered(&mut self, bytes: usize, rtt: Duration, options: &RaftOptions) {
        let interval = options.heartbeat_interval.as_micros();
        if bytes as u128 * interval > self.budget as u128 * rtt.as_micros() {
            self.raise(bytes, options);
        }
    }

    fn raise(&mut self, bytes: usize, options: &RaftOptions) {
        let largest = options.append_bytes_max.max(options.snapshot_chunk_bytes as usize);
        // So large that only the options bind.
        let limit = options.in_flight_bytes_max.saturating_add(largest).saturating_mul(2);
        self.budget = self.budget.saturating_add(bytes).min(limit.max(INITIAL_BUDGET));
    }
}

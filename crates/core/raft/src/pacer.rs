//! Congestion control: limits the bytes in flight to one member.
//!
//! Heartbeats and their replies share a connection with entries, snapshot chunks and proposals. If
//! that traffic delays them by an election timeout, the leader is deposed. A sender therefore
//! starts with a small budget, raises it while the link keeps up, and lowers it when messages
//! queue. The limits in [`RaftOptions`] also apply.
//!
//! The round-trip time (RTT) is sampled for one message at a time. Any excess over the minimum RTT
//! counts as queueing delay.

use core::time::Duration;

use synod_base::Time;

use crate::RaftOptions;

/// The initial limit on bytes in flight. A 1 Mbit/s link transfers this many in half the default
/// election timeout.
const INITIAL_BUDGET: usize = 64 << 10;
const BUDGET_MIN: usize = 32 << 10;

/// The queueing delay, in heartbeat intervals, above which the budget is lowered.
const QUEUE_DELAY_MAX: u32 = 3;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Pacer {
    budget: usize,
    min_rtt: Duration,
    sample: Option<RttSample>,
}

/// A message whose round trip is being timed.
#[derive(Clone, Copy, Debug)]
struct RttSample {
    sequence: u64,
    sent_at: Time,
    /// Bytes in flight when the message was sent.
    in_flight: usize,
}

impl Pacer {
    pub(crate) const NEW: Self =
        Self { budget: INITIAL_BUDGET, min_rtt: Duration::MAX, sample: None };

    /// Returns whether the budget allows another message on top of `in_flight` bytes.
    pub(crate) const fn can_send(&self, in_flight: usize) -> bool {
        in_flight < self.budget
    }

    /// Returns the maximum size of the next message, capped at `limit`. Two messages fit in the
    /// budget, so the link stays busy while one awaits its reply.
    pub(crate) fn message_bytes(&self, in_flight: usize, limit: usize) -> usize {
        limit.min(self.budget / 2).min(self.budget.saturating_sub(in_flight))
    }

    /// Starts timing a message, unless another one is being timed. Sequence numbers must increase.
    pub(crate) fn start_sample(&mut self, sequence: u64, in_flight: usize, now: Time) {
        self.sample.get_or_insert(RttSample { sequence, sent_at: now, in_flight });
    }

    /// Adjusts the budget after the messages up to `sequence` were acknowledged.
    pub(crate) fn on_acked(&mut self, sequence: u64, now: Time, options: &RaftOptions) {
        let Some(RttSample { sent_at, in_flight, .. }) =
            self.sample.take_if(|sample| sample.sequence <= sequence)
        else {
            return;
        };
        let rtt = now.since(sent_at);
        self.min_rtt = self.min_rtt.min(rtt);
        let queue_delay = rtt - self.min_rtt;
        // With few bytes in flight, a delay indicates a loss or a paused process, not congestion.
        if queue_delay > options.heartbeat_interval * QUEUE_DELAY_MAX && in_flight >= BUDGET_MIN {
            self.budget = (self.budget.min(in_flight) / 2).max(BUDGET_MIN);
        } else if queue_delay < options.heartbeat_interval && in_flight >= self.budget / 2 {
            self.raise_budget(self.budget, options);
        }
    }

    /// Records that `bytes` were acknowledged after `rtt`. Grows the budget by `bytes` if, at that
    /// rate, the whole budget takes less than a heartbeat interval. This lets a fast link ramp up
    /// without waiting for heartbeat samples.
    pub(crate) fn on_delivered(&mut self, bytes: usize, rtt: Duration, options: &RaftOptions) {
        let interval = options.heartbeat_interval.as_micros();
        if bytes as u128 * interval > self.budget as u128 * rtt.as_micros() {
            self.raise_budget(bytes, options);
        }
    }

    fn raise_budget(&mut self, bytes: usize, options: &RaftOptions) {
        let largest_message = options.append_bytes_max.max(options.snapshot_chunk_bytes as usize);
        // Large enough that only the limits in the options apply.
        let limit = options.in_flight_bytes_max.saturating_add(largest_message).saturating_mul(2);
        self.budget = self.budget.saturating_add(bytes).min(limit.max(INITIAL_BUDGET));
    }
}

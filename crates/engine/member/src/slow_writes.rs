//! Records slow writes, and splits their latency into queueing, disk and replication.
//!
//! Tracking costs one clock read per write and two numbers per log batch. The breakdown is computed
//! only for a slow write, from the timings of slow batches. Writes that complete together mostly
//! share a cause, so only the slowest of them is recorded.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use synod_base::Time;
use synod_store::SlowWrite;

const SLOW_WRITE_THRESHOLD: Duration = Duration::from_millis(100);

/// A faster log batch is never counted as the cause of a slow write.
const SLOW_BATCH_THRESHOLD: Duration = Duration::from_millis(10);

/// The number of slow writes kept: enough for a reader that polls every few seconds.
const LOG_CAPACITY: usize = 64;

/// The number of slow batches kept. Together they span more than a client's timeout, so a pending
/// write's batch is still among them.
const BATCHES_MAX: usize = 1024;

/// The most recent slow writes, oldest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlowWriteLog(Arc<Mutex<VecDeque<SlowWrite>>>);

impl SlowWriteLog {
    pub(crate) fn read(&self) -> Vec<SlowWrite> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().copied().collect()
    }

    fn add(&self, write: SlowWrite) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.len() == LOG_CAPACITY {
            entries.pop_front();
        }
        entries.push_back(write);
    }
}

/// The start times of a write, and the number of its log batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteTiming {
    submitted_at: Time,
    dequeued_at: Time,
    batch: u64,
}

/// The times at which a log batch was sent to the disk and became durable.
#[derive(Clone, Copy, Debug)]
struct BatchTiming {
    number: u64,
    sent_at: Time,
    durable_at: Time,
}

/// The member's role, which determines what its writes wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteRole {
    SoleVoter,
    Follower,
    Leader,
}

#[derive(Debug, Default)]
pub(crate) struct SlowWriteTracker {
    batches_sent: u64,
    /// The send times of batches that are not durable yet.
    in_flight: VecDeque<Time>,
    /// The most recent slow batches.
    slow_batches: VecDeque<BatchTiming>,
    /// The earliest submitted of the writes completed in this step.
    oldest_completed: Option<WriteTiming>,
    log: SlowWriteLog,
}

impl SlowWriteTracker {
    /// Returns a live handle to the recorded writes.
    pub(crate) fn log(&self) -> SlowWriteLog {
        self.log.clone()
    }

    /// Starts timing a write, which goes to the disk with the next batch.
    pub(crate) fn start_write(&self, submitted_at: Time, dequeued_at: Time) -> WriteTiming {
        WriteTiming { submitted_at, dequeued_at, batch: self.batches_sent + 1 }
    }

    pub(crate) fn on_batch_sent(&mut self, now: Time) {
        self.batches_sent += 1;
        self.in_flight.push_back(now);
    }

    pub(crate) fn on_durable(&mut self, now: Time) {
        let number = self.batches_sent + 1 - self.in_flight.len() as u64;
        let Some(sent_at) = self.in_flight.pop_front() else { return };
        if now.since(sent_at) >= SLOW_BATCH_THRESHOLD {
            if self.slow_batches.len() == BATCHES_MAX {
                self.slow_batches.pop_front();
            }
            self.slow_batches.push_back(BatchTiming { number, sent_at, durable_at: now });
        }
    }

    pub(crate) fn on_completed(&mut self, write: WriteTiming) {
        if self.oldest_completed.is_none_or(|oldest| write.submitted_at < oldest.submitted_at) {
            self.oldest_completed = Some(write);
        }
    }

    /// Records the slowest completed write, if it reached the threshold.
    pub(crate) fn record_slowest(
        &mut self,
        now: Time,
        wall_time: Time,
        role: impl Fn() -> WriteRole,
    ) {
        let Some(write) = self
            .oldest_completed
            .take()
            .filter(|write| now.since(write.submitted_at) >= SLOW_WRITE_THRESHOLD)
        else {
            return;
        };
        let role = role();
        // A follower waits for the leader, regardless of its own disk.
        let slow_batch = |number| {
            let mut batches =
                self.slow_batches.iter().rev().filter(|_| role != WriteRole::Follower);
            batches.find(|batch| batch.number == number)
        };
        // Only one batch is in flight at a time, so the write was queued until the previous batch
        // became durable.
        let disk_free_at = slow_batch(write.batch - 1)
            .map_or(write.dequeued_at, |batch| batch.durable_at.max(write.dequeued_at));
        let (sent_at, durable_at) = slow_batch(write.batch)
            .map_or((disk_free_at, disk_free_at), |batch| (batch.sent_at, batch.durable_at));
        let (total, disk) = (now.since(write.submitted_at), durable_at.min(now).since(sent_at));
        let queued = match role {
            WriteRole::SoleVoter => total.saturating_sub(disk),
            // A leader without contact to a quorum holds writes back. That counts as replication
            // time.
            WriteRole::Follower | WriteRole::Leader => disk_free_at.since(write.submitted_at),
        };
        let replication = total.saturating_sub(queued + disk);
        self.log.add(SlowWrite {
            finished_at: wall_time.since(Time::ZERO),
            queued,
            disk,
            replication,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    /// Returns each recorded write's queueing, disk and replication time in milliseconds.
    fn breakdowns(tracker: &SlowWriteTracker) -> Vec<[u128; 3]> {
        let parts = |write: SlowWrite| {
            [write.queued, write.disk, write.replication].map(|part| part.as_millis())
        };
        tracker.log.read().into_iter().map(parts).collect()
    }

    #[test]
    fn breaks_down_slow_write() {
        let mut tracker = SlowWriteTracker::default();
        let quick = tracker.start_write(at_ms(0), at_ms(0));
        tracker.on_batch_sent(at_ms(0));
        // This write arrives while the previous batch is in flight.
        let slow = tracker.start_write(at_ms(5), at_ms(10));
        tracker.on_durable(at_ms(50));
        tracker.on_completed(quick);
        tracker.record_slowest(at_ms(50), at_ms(50), || WriteRole::Leader);
        assert_eq!(breakdowns(&tracker), [] as [[u128; 3]; 0]);
        tracker.on_batch_sent(at_ms(50));
        tracker.on_durable(at_ms(90));
        tracker.on_completed(tracker.start_write(at_ms(91), at_ms(91)));
        tracker.on_completed(slow);
        tracker.record_slowest(at_ms(290), at_ms(1290), || WriteRole::Leader);
        assert_eq!(breakdowns(&tracker), [[45, 40, 200]]);
        assert_eq!(tracker.log.read()[0].finished_at, Duration::from_millis(1290));
    }

    #[test]
    fn follower_wait_counts_as_replication() {
        let mut tracker = SlowWriteTracker::default();
        let slow = tracker.start_write(at_ms(0), at_ms(20));
        tracker.on_batch_sent(at_ms(20));
        tracker.on_durable(at_ms(500));
        tracker.on_completed(slow);
        tracker.record_slowest(at_ms(520), at_ms(520), || WriteRole::Follower);
        assert_eq!(breakdowns(&tracker), [[20, 0, 500]]);
    }

    #[test]
    fn held_back_write_counts_as_replication() {
        for (role, expected) in
            [(WriteRole::Leader, [0, 30, 470]), (WriteRole::SoleVoter, [470, 30, 0])]
        {
            let mut tracker = SlowWriteTracker::default();
            let slow = tracker.start_write(at_ms(0), at_ms(0));
            tracker.on_batch_sent(at_ms(400));
            tracker.on_durable(at_ms(430));
            tracker.on_completed(slow);
            tracker.record_slowest(at_ms(500), at_ms(500), || role);
            assert_eq!(breakdowns(&tracker), [expected]);
        }
    }

    #[test]
    fn ignores_fast_batches() {
        let mut tracker = SlowWriteTracker::default();
        let slow = tracker.start_write(at_ms(0), at_ms(0));
        tracker.on_batch_sent(at_ms(0));
        tracker.on_durable(at_ms(1));
        tracker.on_batch_sent(at_ms(1));
        tracker.on_durable(at_ms(100));
        tracker.on_completed(slow);
        tracker.record_slowest(at_ms(200), at_ms(200), || WriteRole::Leader);
        assert_eq!(breakdowns(&tracker), [[0, 0, 200]]);
    }
}

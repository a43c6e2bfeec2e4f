//! Writes that took long, and what they waited for.
//!
//! A write pays for this with one look at the clock, and a batch of the log with two numbers. Which part of its way
//! took the time is worked out only for a slow one, from what the log's batches took that were slow themselves. Of the
//! writes that are answered together, which mostly waited for the same, the one that waited longest is told.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use synod_base::Time;
use synod_store::SlowWrite;

/// A write that takes so long is slow.
const SLOW_WRITE_THRESHOLD: Duration = Duration::from_millis(100);

/// A batch of the log that is durable sooner is no reason for a slow write.
const SLOW_BATCH_THRESHOLD: Duration = Duration::from_millis(10);

/// Whoever reads them comes every few seconds.
const LOG_CAPACITY: usize = 64;

/// So many slow batches take longer than clients wait.
const BATCHES_MAX: usize = 1024;

/// Slow writes that were told, the oldest first.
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

/// When a write was asked for and taken, and the log's batch that it belongs to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteTiming {
    submitted: Time,
    dequeued: Time,
    batch: u64,
}

/// A batch of the log, from when it was sent to the disk until it was durable.
#[derive(Clone, Copy, Debug)]
struct BatchTiming {
    number: u64,
    sent: Time,
    durable: Time,
}

/// What a member is among the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteRole {
    /// The only one that counts.
    SoleVoter,
    Follower,
    Leader,
}

#[derive(Debug, Default)]
pub(crate) struct SlowWriteTracker {
    /// How many batches were sent.
    batches_sent: u64,
    /// When those were sent that are not durable yet.
    in_flight: VecDeque<Time>,
    /// The newest slow ones.
    slow_batches: VecDeque<BatchTiming>,
    /// Of the writes that were answered lately, the one that was asked for first.
    oldest_completed: Option<WriteTiming>,
    log: SlowWriteLog,
}

impl SlowWriteTracker {
    /// Those that were told, now and later.
    pub(crate) fn log(&self) -> SlowWriteLog {
        self.log.clone()
    }

    /// The core has taken a write, which goes to the disk with the next batch.
    pub(crate) fn start_write(&self, submitted: Time, dequeued: Time) -> WriteTiming {
        WriteTiming { submitted, dequeued, batch: self.batches_sent + 1 }
    }

    pub(crate) fn on_batch_sent(&mut self, now: Time) {
        self.batches_sent += 1;
        self.in_flight.push_back(now);
    }

    pub(crate) fn on_durable(&mut self, now: Time) {
        let number = self.batches_sent + 1 - self.in_flight.len() as u64;
        let Some(sent) = self.in_flight.pop_front() else { return };
        if now.since(sent) >= SLOW_BATCH_THRESHOLD {
            if self.slow_batches.len() == BATCHES_MAX {
                self.slow_batches.pop_front();
            }
            self.slow_batches.push_back(BatchTiming { number, sent, durable: now });
        }
    }

    pub(crate) fn on_completed(&mut self, write: WriteTiming) {
        if self.oldest_completed.is_none_or(|oldest| write.submitted < oldest.submitted) {
            self.oldest_completed = Some(write);
        }
    }

    /// Tells of the answered write that waited longest, if that was long.
    pub(crate) fn record_slowest(&mut self, now: Time, wall: Time, role: impl Fn() -> WriteRole) {
        let Some(write) = self
            .oldest_completed
            .take()
            .filter(|write| now.since(write.submitted) >= SLOW_WRITE_THRESHOLD)
        else {
            return;
        };
        let role = role();
        // One that another member leads waits for that member, whatever the disk here does.
        let slow_batch = |number| {
            let mut batches =
                self.slow_batches.iter().rev().filter(|_| role != WriteRole::Follower);
            batches.find(|batch| batch.number == number)
        };
        // There is one batch on its way at a time.
        let disk_free_at = slow_batch(write.batch - 1)
            .map_or(write.dequeued, |batch| batch.durable.max(write.dequeued));
        let (sent, durable) = slow_batch(write.batch)
            .map_or((disk_free_at, disk_free_at), |batch| (batch.sent, batch.durable));
        let (total, disk) = (now.since(write.submitted), durable.min(now).since(sent));
        let queued = match role {
            WriteRole::SoleVoter => total.saturating_sub(disk),
            // A leader that does not hear enough others holds back what it is asked for.
            WriteRole::Follower | WriteRole::Leader => disk_free_at.since(write.submitted),
        };
        let members = total.saturating_sub(queued + disk);
        self.log.add(SlowWrite {
            finished_at: wall.since(Time::ZERO),
            queued,
            disk,
            replication: members,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    /// Milliseconds that the told writes waited for their turn, the disk and other members.
    fn breakdowns(tracker: &SlowWriteTracker) -> Vec<[u128; 3]> {
        let parts = |write: SlowWrite| {
            [write.queued, write.disk, write.replication].map(|part| part.as_millis())
        };
        tracker.log.read().into_iter().map(parts).collect()
    }

    #[test]
    fn breaks_down_slow_write() {
        let mut tracker = SlowWriteTracker::default();
        let quick = tracker.start_write(at(0), at(0));
        tracker.on_batch_sent(at(0));
        // It comes while the batch before is on its way.
        let slow = tracker.start_write(at(5), at(10));
        tracker.on_durable(at(50));
        tracker.on_completed(quick);
        tracker.record_slowest(at(50), at(50), || WriteRole::Leader);
        assert_eq!(breakdowns(&tracker), [] as [[u128; 3]; 0]);
        tracker.on_batch_sent(at(50));
        tracker.on_durable(at(90));
        tracker.on_completed(tracker.start_write(at(91), at(91)));
        tracker.on_completed(slow);
        tracker.record_slowest(at(290), at(1290), || WriteRole::Leader);
        assert_eq!(breakdowns(&tracker), [[45, 40, 200]]);
        assert_eq!(tracker.log.read()[0].finished_at, Duration::from_millis(1290));
    }

    #[test]
    fn follower_wait_counts_as_replication() {
        let mut tracker = SlowWriteTracker::default();
        let slow = tracker.start_write(at(0), at(20));
        tracker.on_batch_sent(at(20));
        tracker.on_durable(at(500));
        tracker.on_completed(slow);
        tracker.record_slowest(at(520), at(520), || WriteRole::Follower);
        assert_eq!(breakdowns(&tracker), [[20, 0, 500]]);
    }

    #[test]
    fn held_back_write_counts_as_replication() {
        for (role, expected) in
            [(WriteRole::Leader, [0, 30, 470]), (WriteRole::SoleVoter, [470, 30, 0])]
        {
            let mut tracker = SlowWriteTracker::default();
            let slow = tracker.start_write(at(0), at(0));
            tracker.on_batch_sent(at(400));
            tracker.on_durable(at(430));
            tracker.on_completed(slow);
            tracker.record_slowest(at(500), at(500), || role);
            assert_eq!(breakdowns(&tracker), [expected]);
        }
    }

    #[test]
    fn ignores_fast_batches() {
        let mut tracker = SlowWriteTracker::default();
        let slow = tracker.start_write(at(0), at(0));
        tracker.on_batch_sent(at(0));
        tracker.on_durable(at(1));
        tracker.on_batch_sent(at(1));
        tracker.on_durable(at(100));
        tracker.on_completed(slow);
        tracker.record_slowest(at(200), at(200), || WriteRole::Leader);
        assert_eq!(breakdowns(&tracker), [[0, 0, 200]]);
    }
}

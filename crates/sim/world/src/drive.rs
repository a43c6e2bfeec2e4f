//! A member's disk: it executes jobs in time, and fails as disks do.
//!
//! The operations of a job run one by one; between them lie the syncs, which take their time. A
//! loss of power finds some operations done, some done and not synced, and the rest not begun. The
//! two lanes go on independently, as two threads with their own files would.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use synod_base::{Bytes, Ticket, Time, Xoshiro256};
use synod_record::{CrashRetention, DiskParams, EventId};
use synod_replica::{DiskJob, DiskLane};
use synod_wal::{DiskOp, FileName, ModelDisk, SyncFailureMode};

use crate::keyed::{About, Keyed, exponential};

/// How much longer a slow sync takes.
const SLOW: u64 = 100;

/// How long it takes until a reading is answered.
pub(crate) const READ_US: u64 = 50;

/// A disk and what is to be done on it.
#[derive(Debug, Default)]
pub(crate) struct Drive {
    pub(crate) model: ModelDisk,
    log: Queue,
    snapshot: Queue,
    readings: VecDeque<Reading>,
    /// Syncs begun, over all restarts: names them.
    syncs: u64,
    /// Syncs do not return before.
    stuck: Time,
    /// The next sync fails, what the kernel does then, and how long the member is to be down.
    failing: Option<(SyncFailureMode, u64)>,
    /// There is no room before.
    full: Time,
    /// So many operations that need room find some nevertheless.
    spared: u32,
    /// How it failed last in this life of the member.
    failure: Option<Failure>,
    /// Snapshots, and files of records, that lack what could not be written, and from where on: the writer does not go
    /// on with them behind that.
    unfinished: BTreeMap<FileName, u64>,
}

#[derive(Debug, Default)]
struct Queue {
    jobs: VecDeque<(DiskJob, Option<EventId>)>,
    /// The next operation of the first job.
    op: usize,
    /// It is a sync that was begun.
    syncs: bool,
}

#[derive(Debug)]
struct Reading {
    ticket: Ticket,
    file: FileName,
    offset: u64,
    len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// There was no room.
    Full,
    /// A page was to be written in part, and the rest of it can't be read.
    Page,
    /// A sync failed; the member is to be down for this long.
    Sync { down_us: u64 },
}

/// How far a lane got.
#[derive(Debug)]
pub(crate) enum Advance {
    /// A job is done.
    Done { ticket: Ticket, issued: Option<EventId> },
    /// An operation of this job failed.
    Failed { ticket: Ticket, failure: synod_replica::DiskJobFailure },
    /// There is nothing to do.
    Idle,
    /// Look again then.
    Wait(Time),
}

/// Where and when a disk works.
#[derive(Clone, Copy)]
pub(crate) struct At<'a> {
    pub(crate) now: Time,
    pub(crate) keyed: Keyed,
    pub(crate) dials: &'a DiskParams,
    pub(crate) member: u32,
}

impl Drive {
    /// Takes a job. Returns whether the lane was idle and is to be advanced.
    pub(crate) fn submit(&mut self, job: DiskJob, issued: Option<EventId>) -> bool {
        let queue = self.lane(job.lane);
        queue.jobs.push_back((job, issued));
        queue.jobs.len() == 1
    }

    /// Goes on with a lane as far as it gets without waiting, up to the end of a job.
    pub(crate) fn advance(&mut self, at: At<'_>, lane: DiskLane) -> Advance {
        let mut queue = std::mem::take(self.lane(lane));
        let advance = self.work(at, &mut queue);
        if matches!(advance, Advance::Failed { .. }) {
            // The rest of the job is not done. Nor is what waits behind it in the log: a member that
            // halts asks for nothing more; one that does not is served as if nothing had happened.
            let mut jobs = std::mem::take(&mut queue.jobs);
            jobs.pop_front();
            queue = Queue::default();
            if lane == DiskLane::Snapshot {
                queue.jobs = jobs;
            }
        }
        *self.lane(lane) = queue;
        advance
    }

    fn work(&mut self, at: At<'_>, queue: &mut Queue) -> Advance {
        let Some((job, _)) = queue.jobs.front() else { return Advance::Idle };
        while let Some(op) = job.ops.get(queue.op) {
            let is_sync = matches!(op, DiskOp::Sync { .. } | DiskOp::SyncDirectory);
            if let DiskOp::Sync { file: file @ FileName::Records { .. } } = op
                && self.unfinished.contains_key(file)
            {
                let reason = "there was no room for an earlier write";
                return self.fail(job.ticket, op, Failure::Full, reason);
            }
            if is_sync && !queue.syncs {
                queue.syncs = true;
                return Advance::Wait(at.now + Duration::from_micros(self.sync_us(at)));
            }
            if is_sync && at.now < self.stuck {
                return Advance::Wait(self.stuck);
            }
            if is_sync && let Some((unwritten, down_us)) = self.failing.take() {
                if let DiskOp::Sync { file } = op {
                    let mut dice =
                        at.keyed.dice(About::Unwritten, u64::from(at.member), self.syncs);
                    let reached = if unwritten == SyncFailureMode::Kept { 500_000 } else { 0 };
                    self.model.fail_sync(*file, unwritten, |_| dice.chance(reached));
                }
                let ticket = job.ticket;
                return self.fail(ticket, op, Failure::Sync { down_us }, "a sync failed");
            }
            if self.model.would_fail(op) {
                return self.fail(job.ticket, op, Failure::Page, "a write failed");
            }
            if let Some(growth) = growth(op)
                && self.is_full(at, op, growth)
            {
                return self.fail(job.ticket, op, Failure::Full, "no space left on the disk");
            }
            match op {
                DiskOp::Create { file, .. } | DiskOp::Remove { file } => {
                    self.unfinished.remove(file);
                }
                DiskOp::Write { file: file @ FileName::Records { .. }, offset, .. }
                    if self.unfinished.get(file).is_some_and(|from| offset <= from) =>
                {
                    self.unfinished.remove(file);
                }
                _ if file_of(op).is_some_and(|file| self.unfinished.contains_key(&file)) => {
                    let is_record = matches!(file_of(op), Some(FileName::Records { .. }));
                    let how = if is_record { Failure::Full } else { Failure::Page };
                    return self.fail(job.ticket, op, how, "an earlier write failed");
                }
                _ => {}
            }
            self.model.execute(op);
            queue.syncs = false;
            queue.op += 1;
        }
        let (job, issued) = queue.jobs.pop_front().expect("it was looked at");
        queue.op = 0;
        Advance::Done { ticket: job.ticket, issued }
    }

    fn fail(&mut self, ticket: Ticket, op: &DiskOp, how: Failure, reason: &str) -> Advance {
        let file = file_of(op);
        let is_found_out = matches!(
            file,
            Some(
                FileName::Records { .. }
                    | FileName::SnapshotDraft(_)
                    | FileName::SnapshotIncoming(_)
            )
        );
        if let Some(file) = file.filter(|_| is_found_out) {
            let from = if let DiskOp::Write { offset, .. } = op { *offset } else { 0 };
            self.unfinished.entry(file).or_insert(from);
        }
        self.failure = Some(how);
        let (is_full, reason) = (how == Failure::Full, reason.into());
        Advance::Failed { ticket, failure: synod_replica::DiskJobFailure { file, is_full, reason } }
    }

    fn sync_us(&mut self, at: At<'_>) -> u64 {
        let mut dice = at.keyed.dice(About::Sync, u64::from(at.member), self.syncs);
        self.syncs += 1;
        let us = at.dials.sync_min_us.max(1) + exponential(&mut dice, at.dials.sync_mean_us);
        if at.dials.slow_ppm > 0 && dice.chance(at.dials.slow_ppm) { us * SLOW } else { us }
    }

    /// Whether the operation needs room that is not there.
    fn is_full(&mut self, at: At<'_>, op: &DiskOp, end: u64) -> bool {
        let capacity = at.dials.capacity_bytes;
        if at.now >= self.full && capacity == 0 {
            return false;
        }
        let (DiskOp::Create { file, .. } | DiskOp::Write { file, .. }) = op else { return false };
        let len_of = |file| self.model.len(file).map_or(0, |len| len as u64);
        let before = if matches!(op, DiskOp::Create { .. }) { 0 } else { len_of(*file) };
        let growth = end.saturating_sub(before);
        let used = || self.model.files().into_iter().map(len_of).sum::<u64>();
        let is_full = growth > 0 && (at.now < self.full || used() + growth > capacity);
        let is_spared = is_full && self.spared > 0;
        self.spared -= u32::from(is_spared);
        is_full && !is_spared
    }

    /// Notes that a part of a file is to be read.
    pub(crate) fn read(&mut self, ticket: Ticket, file: FileName, offset: u64, len: usize) {
        self.readings.push_back(Reading { ticket, file, offset, len });
    }

    /// What was asked for longest.
    pub(crate) fn finish_reading(&mut self) -> Option<(Ticket, Option<Bytes>)> {
        let Reading { ticket, file, offset, len } = self.readings.pop_front()?;
        Some((ticket, self.model.read(file, offset, len).map(Bytes::from)))
    }

    /// The member is gone: what was to be done is forgotten, and of what was not synced only what
    /// `keep` says is left.
    pub(crate) fn crash(&mut self, keep: CrashRetention, dice: &mut Xoshiro256) {
        self.log = Queue::default();
        self.snapshot = Queue::default();
        self.readings.clear();
        self.failure = None;
        self.unfinished.clear();
        match keep {
            // The process dies, the machine goes on: what was written is found again, and is no
            // more durable than before. A loss of power may still take it.
            CrashRetention::All => {
                // Whatever it has taken for written since, the kernel may have forgotten.
                if self.model.has_unwritten() {
                    let share =
                        [0, 500_000, 1_000_000][usize::try_from(dice.below(3)).unwrap_or(0)];
                    self.model.evict(|| dice.chance(share));
                }
            }
            CrashRetention::Nothing => self.model.crash(|| false),
            CrashRetention::Prefix => {
                let loss = [500_000, 200_000, 50_000]
                    [usize::from(dice.chance(333_333)) + usize::from(dice.chance(500_000))];
                let mut is_over = false;
                self.model.crash(|| {
                    is_over |= dice.chance(loss);
                    !is_over
                });
            }
            CrashRetention::Subset => {
                let survival = [100_000, 500_000, 900_000]
                    [usize::from(dice.chance(333_333)) + usize::from(dice.chance(500_000))];
                self.model.crash(|| dice.chance(survival));
            }
        }
    }

    /// Everything written becomes durable, as when the machine is shut down.
    pub(crate) fn settle(&mut self) {
        self.model.crash(|| true);
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        self.failure
    }

    /// Whether a lane has nothing to do.
    pub(crate) fn is_idle(&self, lane: DiskLane) -> bool {
        let queue = match lane {
            DiskLane::Log => &self.log,
            DiskLane::Snapshot => &self.snapshot,
        };
        queue.jobs.is_empty()
    }

    /// Until when the disk has no room.
    pub(crate) fn full_until(&self) -> Time {
        self.full
    }

    pub(crate) fn stick(&mut self, until: Time) {
        self.stuck = self.stuck.max(until);
    }

    /// There is no room before, but for so many operations.
    pub(crate) fn fill(&mut self, until: Time, spared: u32) {
        self.full = self.full.max(until);
        self.spared = spared;
    }

    pub(crate) fn fail_next_sync(&mut self, unwritten: SyncFailureMode, down_us: u64) {
        self.failing = Some((unwritten, down_us));
    }

    /// Ends everything that ails the disk, as far as it lies ahead.
    pub(crate) fn heal(&mut self) {
        self.stuck = Time::ZERO;
        self.full = Time::ZERO;
        self.failing = None;
    }

    pub(crate) fn syncs(&self) -> u64 {
        self.syncs
    }

    fn lane(&mut self, lane: DiskLane) -> &mut Queue {
        match lane {
            DiskLane::Log => &mut self.log,
            DiskLane::Snapshot => &mut self.snapshot,
        }
    }
}

fn file_of(op: &DiskOp) -> Option<FileName> {
    match op {
        DiskOp::Create { file, .. }
        | DiskOp::Remove { file }
        | DiskOp::Rename { from: file, .. }
        | DiskOp::Sync { file }
        | DiskOp::Write { file, .. } => Some(*file),
        DiskOp::SyncDirectory => None,
    }
}

/// Up to which byte the operation needs its file to reach.
fn growth(op: &DiskOp) -> Option<u64> {
    match op {
        DiskOp::Create { len, .. } => Some(*len),
        DiskOp::Write { offset, bytes, .. } => Some(offset + bytes.len() as u64),
        _ => None,
    }
}

#[cfg(test)]
mod tests;

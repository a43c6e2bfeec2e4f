//! The machine of a member: its key, clock and disk, and the running process.

use std::time::Duration;

use synod_base::Time;
use synod_pbft::{Pbft, PbftInput};
use synod_record::{EventId, NodeId};

use super::disk::Disk;
use super::keys::Key;
use super::registers::{Image, Registers};
use super::stage::{Happening, Job, Stage};
use super::twins::Side;
use crate::clock::Clock;
use crate::keyed::{About, exponential};

pub(super) struct Host {
    /// Where the cluster has it.
    pub(super) place: usize,
    pub(super) number: NodeId,
    pub(super) copy: Side,
    pub(super) is_honest: bool,
    pub(super) key: Key,
    pub(super) clock: Clock,
    pub(super) disk: Disk,
    /// Counts the stops, so that what concerns an earlier life is recognised.
    pub(super) life: u32,
    pub(super) process: Option<Box<Process>>,
    /// It never starts again.
    pub(super) is_retired: bool,
    /// It takes no step before.
    pub(super) paused: Time,
    /// Counts the jobs of disk and state machine. Each has its own dice.
    jobs: u64,
}

/// What a crash takes.
pub(super) struct Process {
    pub(super) pbft: Pbft,
    pub(super) registers: Registers,
    pub(super) inbox: Vec<(PbftInput, Option<EventId>)>,
    pub(super) is_due: bool,
    pub(super) is_syncing: bool,
    pub(super) is_executing: bool,
    pub(super) has_timer: bool,
    /// The bytes so far of the snapshot that is being received.
    pub(super) receiving: Vec<u8>,
    pub(super) received: Option<Image>,
}

impl Host {
    pub(super) fn new(stage: &Stage<'_>, place: usize, number: NodeId, is_honest: bool) -> Self {
        Self {
            place,
            number,
            copy: Side::First,
            is_honest,
            key: Key::new(number, 0),
            clock: clock(stage, number),
            disk: Disk::default(),
            life: 0,
            process: None,
            is_retired: false,
            paused: Time::ZERO,
            jobs: 0,
        }
    }

    pub(super) fn pbft(&self) -> Option<&Pbft> {
        self.process.as_ref().map(|process| &process.pbft)
    }

    pub(super) fn schedule(&self, stage: &mut Stage<'_>, at: Time, job: Job) {
        let cause = stage.cause.filter(|_| !matches!(job, Job::Timer));
        stage.at(at, Happening::Host { host: self.place, life: self.life, job, cause });
    }

    /// Puts an input before the process. Inputs gather for a moment, and share a flush.
    pub(super) fn deliver(&mut self, stage: &mut Stage<'_>, input: PbftInput) {
        let Some(process) = &mut self.process else { return };
        process.inbox.push((input, stage.cause));
        if !std::mem::replace(&mut process.is_due, true) {
            let pace = stage.options.timeout / (100 << (stage.script.seed % 7));
            self.schedule(stage, self.paused.max(stage.now + pace), Job::Step);
        }
    }

    pub(super) fn set_clock(&mut self, stage: &mut Stage<'_>, clock: Clock) {
        self.clock = clock;
        // The step fills in the time, which has moved on by then.
        self.deliver(stage, PbftInput::Clock { wall: Time::ZERO });
    }

    /// When a job of the disk ends that begins now.
    pub(super) fn disk_done(&mut self, stage: &Stage<'_>) -> Time {
        let least = Duration::from_micros(stage.script.disk.sync_min_us);
        self.disk.stuck.max(self.work_done(stage) + least)
    }

    /// When a job of the state machine ends that begins now.
    pub(super) fn work_done(&mut self, stage: &Stage<'_>) -> Time {
        self.jobs += 1;
        let dials = &stage.script.disk;
        let mut dice = stage.keyed.dice(About::Work, u64::from(self.number), self.jobs);
        let is_healed = stage.now > crate::world::us(stage.script.duration_us);
        let times = if !is_healed && dice.chance(dials.slow_ppm) { 100 } else { 1 };
        let us = exponential(&mut dice, dials.sync_mean_us).saturating_mul(times);
        stage.now + Duration::from_micros(us)
    }
}

/// A member's clock as the script sets it.
pub(super) fn clock(stage: &Stage<'_>, number: NodeId) -> Clock {
    let (dials, place) = (&stage.script.clock, number as usize - 1);
    let rate = dials.rate_ppm.get(place).copied().unwrap_or(0);
    Clock::new(rate, dials.offset_us.get(place).copied().unwrap_or(0))
}

impl Process {
    pub(super) fn new(pbft: Pbft, registers: Registers) -> Self {
        Self {
            pbft,
            registers,
            inbox: Vec::new(),
            is_due: false,
            is_syncing: false,
            is_executing: false,
            has_timer: false,
            receiving: Vec::new(),
            received: None,
        }
    }
}

//! Collects a seed's faults with their start times.

use synod_record::{CrashRetention, Fault, LinkState, OperatorAction, Timed};

use super::SeedConfig;
use crate::Profile;
use crate::rng::ScriptRng;

/// Builds a script's fault list, and tracks the expected membership.
pub(super) struct FaultTimeline<'a> {
    pub(super) config: &'a SeedConfig,
    /// The expected members, assuming that every scheduled membership change succeeds.
    pub(super) members: Vec<u32>,
    /// The id for the next added member.
    pub(super) next_member: u32,
    /// The effect of a crash on unsynced writes. Sampled per crash if `None`.
    crash_retention: Option<CrashRetention>,
    faults: Vec<Timed<Fault>>,
}

impl<'a> FaultTimeline<'a> {
    pub(super) fn new(config: &'a SeedConfig, rng: &mut ScriptRng) -> Self {
        let kinds = [
            CrashRetention::All,
            CrashRetention::Nothing,
            CrashRetention::Prefix,
            CrashRetention::Subset,
        ];
        let retention = rng.percent(60).then(|| *rng.pick(&kinds));
        Self {
            config,
            members: config.initial_members(),
            next_member: config.members + 1,
            crash_retention: retention,
            faults: Vec::new(),
        }
    }

    /// Returns the faults, sorted by time.
    pub(super) fn finish(mut self) -> Vec<Timed<Fault>> {
        self.faults.sort_by_key(|fault| fault.at_us);
        self.faults
    }

    pub(super) fn add(&mut self, at_us: u64, fault: Fault) {
        self.faults.push(Timed { at_us, item: fault });
    }

    pub(super) fn add_operator_action(&mut self, at_us: u64, action: OperatorAction) {
        self.add(at_us, Fault::Operator(action));
    }

    pub(super) fn pick_member(&self, rng: &mut ScriptRng) -> u32 {
        *rng.pick(&self.members)
    }

    /// Picks up to `count` distinct members, in random order.
    pub(super) fn pick_members(&self, count: usize, rng: &mut ScriptRng) -> Vec<u32> {
        rng.sample(&self.members, count)
    }

    pub(super) fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// Samples a duration between `min_percent` and `max_percent` of the election timeout, in
    /// microseconds.
    pub(super) fn sample_duration(
        &self,
        min_percent: u64,
        max_percent: u64,
        rng: &mut ScriptRng,
    ) -> u64 {
        // For Paxos the timeout covers a whole ballot rather than a missed heartbeat, so use
        // shorter durations.
        let divisor = if self.config.profile == Profile::Paxos { 400 } else { 100 };
        rng.log_uniform(min_percent, max_percent) * self.config.election_timeout_us / divisor
    }

    pub(super) fn add_crash(&mut self, at_us: u64, member: u32, down_us: u64, rng: &mut ScriptRng) {
        let kinds = [
            CrashRetention::All,
            CrashRetention::Nothing,
            CrashRetention::Prefix,
            CrashRetention::Subset,
        ];
        let retention = self.crash_retention.unwrap_or(*rng.pick(&kinds));
        self.add(at_us, Fault::Crash { member, keep: retention, down_us });
    }

    /// Slows all links among `members`, which widens short race windows.
    pub(super) fn slow_down(&mut self, at_us: u64, members: &[u32], by_us: u64, for_us: u64) {
        for from in members {
            for to in members.iter().filter(|to| *to != from) {
                self.add_link_fault(at_us, (*from, *to), LinkState::Slow { by_us }, for_us);
            }
        }
    }

    /// Adds a fault to the one-way link from `ends.0` to `ends.1`.
    pub(super) fn add_link_fault(
        &mut self,
        at_us: u64,
        ends: (u32, u32),
        state: LinkState,
        for_us: u64,
    ) {
        let (from, to) = ends;
        self.add(at_us, Fault::Link { from, to, state, for_us });
    }

    /// Adds a fault to all of `member`'s links in the given direction.
    pub(super) fn add_member_link_faults(
        &mut self,
        at_us: u64,
        member: u32,
        direction: LinkDirection,
        state: LinkState,
        for_us: u64,
    ) {
        for other in self.members.clone() {
            if other != member && direction.is_out() {
                self.add_link_fault(at_us, (member, other), state, for_us);
            }
            if other != member && direction.is_in() {
                self.add_link_fault(at_us, (other, member), state, for_us);
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkDirection {
    Both,
    In,
    Out,
}

impl LinkDirection {
    pub(super) const ALL: [Self; 3] = [Self::Both, Self::In, Self::Out];

    const fn is_in(self) -> bool {
        matches!(self, Self::Both | Self::In)
    }

    const fn is_out(self) -> bool {
        matches!(self, Self::Both | Self::Out)
    }
}

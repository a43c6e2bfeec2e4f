//! Faults as they are placed in time.

use synod_record::{CrashRetention, Fault, LinkState, OperatorAction, Timed};

use super::SeedConfig;
use crate::Profile;
use crate::rng::ScriptRng;

/// Collects a seed's faults.
pub(super) struct FaultTimeline<'a> {
    pub(super) config: &'a SeedConfig,
    /// Members that are thought to exist: those of the beginning, and those that operators add.
    pub(super) members: Vec<u32>,
    /// The number of the next member to be.
    pub(super) next_member: u32,
    /// How a loss of power treats what is not synced, in this seed; drawn each time when empty.
    keep: Option<CrashRetention>,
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
        let keep = rng.percent(60).then(|| *rng.pick(&kinds));
        Self {
            config,
            members: config.initial_members(),
            next_member: config.members + 1,
            keep,
            faults: Vec::new(),
        }
    }

    /// The faults in the order of their times.
    pub(super) fn finish(mut self) -> Vec<Timed<Fault>> {
        self.faults.sort_by_key(|fault| fault.at_us);
        self.faults
    }

    pub(super) fn add(&mut self, at_us: u64, fault: Fault) {
        self.faults.push(Timed { at_us, item: fault });
    }

    pub(super) fn add_operator_action(&mut self, at_us: u64, operator: OperatorAction) {
        self.add(at_us, Fault::Operator(operator));
    }

    pub(super) fn pick_member(&self, rng: &mut ScriptRng) -> u32 {
        *rng.pick(&self.members)
    }

    /// So many of them, in random order.
    pub(super) fn pick_members(&self, count: usize, rng: &mut ScriptRng) -> Vec<u32> {
        rng.sample(&self.members, count)
    }

    /// The least number of members that can decide.
    pub(super) fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// A time between these two, in hundredths of the election timeout.
    pub(super) fn sample_duration(&self, low: u64, high: u64, rng: &mut ScriptRng) -> u64 {
        // The unit is that of a whole attempt for Paxos, and of a sign of life for Raft.
        let divisor = if self.config.profile == Profile::Paxos { 400 } else { 100 };
        rng.log_uniform(low, high) * self.config.unit_us / divisor
    }

    pub(super) fn crash(&mut self, at_us: u64, member: u32, down_us: u64, rng: &mut ScriptRng) {
        let kinds = [
            CrashRetention::All,
            CrashRetention::Nothing,
            CrashRetention::Prefix,
            CrashRetention::Subset,
        ];
        let keep = self.keep.unwrap_or(*rng.pick(&kinds));
        self.add(at_us, Fault::Crash { member, keep, down_us });
    }

    /// All links among these members get slow, so that what takes a moment takes long.
    pub(super) fn slow_down(&mut self, at_us: u64, members: &[u32], by_us: u64, for_us: u64) {
        for from in members {
            for to in members.iter().filter(|to| *to != from) {
                self.add_link_fault(at_us, (*from, *to), LinkState::Slow { by_us }, for_us);
            }
        }
    }

    /// One direction between two members.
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

    /// All links of a member in the given directions.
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

/// Which of a member's directions.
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

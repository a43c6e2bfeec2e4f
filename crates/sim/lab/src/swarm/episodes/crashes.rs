//! Episodes that crash, restart or pause members. Each starts at time `at` and returns its
//! duration.

use synod_record::{Fault, OperatorAction};

use super::FaultTimeline;
use crate::FaultClass;
use crate::rng::ScriptRng;

/// Crashes members, some repeatedly, while they create their initial files.
pub(super) fn crash_during_first_start(timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) {
    for member in timeline.members.clone() {
        let mut now = 0;
        for _ in 0..rng.uniform(0, 3) {
            now += rng.log_uniform(1, 40_000);
            let downtime_us = rng.log_uniform(1, 1_000);
            timeline.add_crash(now, member, downtime_us, rng);
            now += downtime_us;
        }
    }
}

pub(super) fn crash_all(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let is_simultaneous = rng.percent(60);
    let downtime_us = timeline.sample_duration(5, 200, rng);
    for member in timeline.members.clone() {
        let delay = if is_simultaneous { 0 } else { timeline.sample_duration(1, 20, rng) };
        let extra_downtime =
            if rng.percent(50) { 0 } else { timeline.sample_duration(1, 300, rng) };
        timeline.add_crash(at + delay, member, downtime_us + extra_downtime, rng);
    }
    downtime_us * 2
}

pub(super) fn crash_loop(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let member = timeline.pick_member(rng);
    let mut now = at;
    for _ in 0..rng.uniform(2, 6) {
        let downtime_us = timeline.sample_duration(1, 60, rng);
        timeline.add_crash(now, member, downtime_us, rng);
        now += downtime_us + timeline.sample_duration(1, 150, rng);
    }
    now - at
}

pub(super) fn crash_some(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let tolerated = timeline.members.len() - timeline.majority();
    let count = if rng.percent(60) { tolerated } else { tolerated + 1 };
    let downtime_us = timeline.sample_duration(20, 600, rng);
    for member in timeline.pick_members(count.max(1), rng) {
        let delay = timeline.sample_duration(1, 50, rng);
        timeline.add_crash(at + delay, member, downtime_us, rng);
    }
    downtime_us
}

pub(super) fn pause(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let for_us = timeline.sample_duration(20, 800, rng);
    if timeline.config.is_enabled(FaultClass::Clock) && rng.percent(30) {
        let (member, late_us) = (timeline.pick_member(rng), timeline.sample_duration(20, 400, rng));
        timeline.add(at, Fault::TimerStarvation { member, late_us, for_us });
        return for_us;
    }
    let count = if rng.percent(75) { 1 } else { timeline.majority() };
    if count == 1 && timeline.config.is_enabled(FaultClass::Operator) && rng.percent(50) {
        let member = timeline.pick_member(rng);
        timeline.add_operator_action(at, OperatorAction::Transfer { to: Some(member) });
        let start = at + timeline.sample_duration(10, 100, rng);
        timeline.add(start, Fault::Pause { member, for_us });
        return start - at + for_us;
    }
    for member in timeline.pick_members(count, rng) {
        timeline.add(at, Fault::Pause { member, for_us });
    }
    for_us
}

pub(super) fn rolling_outage(
    at: u64,
    timeline: &mut FaultTimeline<'_>,
    rng: &mut ScriptRng,
) -> u64 {
    let mut now = at;
    let can_crash = timeline.config.is_enabled(FaultClass::Crash);
    let can_pause = timeline.config.is_enabled(FaultClass::Pause);
    for member in timeline.pick_members(timeline.members.len(), rng) {
        let for_us = timeline.sample_duration(50, 300, rng);
        if can_crash && (!can_pause || rng.percent(70)) {
            timeline.add_crash(now, member, for_us, rng);
        } else {
            timeline.add(now, Fault::Pause { member, for_us });
        }
        now += rng.uniform(for_us / 2, for_us + timeline.config.election_timeout_us);
    }
    now - at
}

pub(super) fn rolling_restart(
    at: u64,
    timeline: &mut FaultTimeline<'_>,
    rng: &mut ScriptRng,
) -> u64 {
    let mut now = at;
    for member in timeline.pick_members(timeline.members.len(), rng) {
        timeline.add_operator_action(now, OperatorAction::Restart { member });
        now += timeline.sample_duration(5, 300, rng);
    }
    now - at
}

//! Episodes that target the leader. The leader is unknown when a script is generated, so each
//! episode first transfers leadership to its target.

use synod_record::{Fault, OperatorAction};

use super::links::random_link_state;
use crate::FaultClass;
use crate::rng::ScriptRng;
use crate::swarm::timeline::{FaultTimeline, LinkDirection};

/// Reproduces Figure 8 of the Raft paper: each leader replicates entries to a minority and then
/// crashes.
pub(super) fn crash_leaders(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let mut now = at;
    for _ in 0..rng.uniform(2, 5) {
        let leader = timeline.pick_member(rng);
        timeline.add_operator_action(now, OperatorAction::Transfer { to: Some(leader) });
        now += timeline.sample_duration(10, 100, rng);
        let reachable_followers = timeline.pick_members(rng.uniform_u32(0, 1) as usize, rng);
        let group: Vec<u32> = reachable_followers
            .into_iter()
            .filter(|other| *other != leader)
            .chain([leader])
            .collect();
        let partition_us = timeline.sample_duration(20, 150, rng);
        timeline.add(now, Fault::Partition { groups: vec![group], for_us: partition_us });
        let downtime_us = timeline.sample_duration(50, 400, rng);
        timeline.add_crash(now + partition_us.saturating_sub(1), leader, downtime_us, rng);
        now += partition_us + timeline.sample_duration(20, 300, rng);
    }
    now - at
}

/// Alternates leadership between two members, so that delayed messages to and from a third arrive
/// when the same member leads in a later term.
pub(super) fn alternate_leaders(
    at: u64,
    timeline: &mut FaultTimeline<'_>,
    rng: &mut ScriptRng,
) -> u64 {
    let chosen = timeline.pick_members(3, rng);
    let (&first, rest) = chosen.split_first().expect("there are members");
    let second = rest.first().copied().unwrap_or(first);
    let mut now = at;
    for turn in 0..rng.uniform(2, 6) {
        let (leader, other) = if turn % 2 == 0 { (first, second) } else { (second, first) };
        timeline.add_operator_action(now, OperatorAction::Transfer { to: Some(leader) });
        now += timeline.sample_duration(10, 150, rng);
        let for_us = timeline.sample_duration(10, 150, rng);
        if let Some(third) = rest.get(1)
            && timeline.config.is_enabled(FaultClass::Links)
        {
            let state = random_link_state(timeline, rng);
            let ends = if rng.percent(50) { (leader, *third) } else { (*third, leader) };
            timeline.add_link_fault(now, ends, state, for_us);
        }
        if timeline.config.is_enabled(FaultClass::Partition) && rng.percent(40) {
            let group = if rng.percent(70) { vec![leader] } else { vec![leader, other] };
            timeline.add(now, Fault::Partition { groups: vec![group], for_us });
        }
        if timeline.config.is_enabled(FaultClass::Crash) && rng.percent(30) {
            let (member, downtime_us) = (*rng.pick(&chosen), timeline.sample_duration(1, 50, rng));
            timeline.add_crash(now, member, downtime_us, rng);
        }
        now += for_us;
    }
    now - at
}

pub(super) fn isolate_leader(
    at: u64,
    timeline: &mut FaultTimeline<'_>,
    rng: &mut ScriptRng,
) -> u64 {
    let leader = timeline.pick_member(rng);
    timeline.add_operator_action(at, OperatorAction::Transfer { to: Some(leader) });
    let start = at + timeline.sample_duration(20, 200, rng);
    let for_us = timeline.sample_duration(50, 600, rng);
    // A leader with stalled timers does not notice that it was deposed. Only the quorum round that
    // confirms a read detects it.
    if timeline.config.is_enabled(FaultClass::Clock) && rng.percent(50) {
        timeline.add(start, Fault::TimerStarvation { member: leader, late_us: for_us, for_us });
    }
    if timeline.config.is_enabled(FaultClass::Links) && rng.percent(50) {
        let direction = *rng.pick(&LinkDirection::ALL);
        let state = random_link_state(timeline, rng);
        timeline.add_member_link_faults(start, leader, direction, state, for_us);
    } else {
        let mut group = vec![leader];
        group.extend(timeline.pick_members(1, rng).into_iter().filter(|other| *other != leader));
        if rng.percent(50) {
            group.truncate(1);
        }
        timeline.add(start, Fault::Partition { groups: vec![group], for_us });
    }
    start - at + for_us
}

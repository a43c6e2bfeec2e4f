//! Episodes of link faults and partitions. Each starts at time `at` and returns its duration.

use synod_record::{Fault, LinkState};

use crate::FaultClass;
use crate::rng::ScriptRng;
use crate::swarm::timeline::{FaultTimeline, LinkDirection};

pub(super) fn link_faults(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let for_us = timeline.sample_duration(20, 800, rng);
    let state = random_link_state(timeline, rng);
    match rng.uniform(0, 4) {
        0 => {
            let (member, direction) = (timeline.pick_member(rng), *rng.pick(&LinkDirection::ALL));
            timeline.add_member_link_faults(at, member, direction, state, for_us);
        }
        // Bridge: two members cannot reach each other, while the others reach both.
        1 => {
            if let [first, second] = *timeline.pick_members(2, rng) {
                timeline.add_link_fault(at, (first, second), state, for_us);
                timeline.add_link_fault(at, (second, first), state, for_us);
            }
        }
        // Star: every member reaches only the hub.
        2 => {
            let hub = timeline.pick_member(rng);
            let members = timeline.members.clone();
            for from in members.iter().copied().filter(|from| *from != hub) {
                for to in members.iter().copied().filter(|to| *to != hub && *to != from) {
                    timeline.add_link_fault(at, (from, to), LinkState::Cut, for_us);
                }
            }
        }
        _ => {
            for _ in 0..rng.uniform(1, 2 * timeline.members.len() as u64) {
                if let [from, to] = *timeline.pick_members(2, rng) {
                    let state = random_link_state(timeline, rng);
                    timeline.add_link_fault(at, (from, to), state, for_us);
                }
            }
        }
    }
    for_us
}

pub(super) fn random_link_state(timeline: &FaultTimeline<'_>, rng: &mut ScriptRng) -> LinkState {
    match rng.uniform(0, 5) {
        0 | 1 => LinkState::Clogged,
        2..=4 => LinkState::Cut,
        _ => LinkState::Slow { by_us: timeline.sample_duration(2, 100, rng) },
    }
}

pub(super) fn partition(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let for_us = timeline.sample_duration(30, 800, rng);
    let mut members = timeline.members.clone();
    rng.shuffle(&mut members);
    let groups = match rng.uniform(0, 5) {
        // One isolated member.
        0 | 1 => vec![members.split_off(1), members],
        // A majority and the rest.
        2 | 3 => {
            let rest = members.split_off(timeline.majority().min(members.len()));
            vec![members, rest]
        }
        // Two or three random groups.
        4 => {
            let mut groups = vec![Vec::new(); rng.uniform_u32(2, 3) as usize];
            for member in members {
                let group = rng.uniform(0, groups.len() as u64 - 1);
                groups[usize::try_from(group).expect("index fits usize")].push(member);
            }
            groups
        }
        // Every member is isolated.
        _ => members.into_iter().map(|member| vec![member]).collect(),
    };
    let groups = groups.into_iter().filter(|group| !group.is_empty()).collect();
    timeline.add(at, Fault::Partition { groups, for_us });
    for_us
}

/// Isolates several members one after another, then reconnects them in random order.
pub(super) fn staggered_isolation(
    at: u64,
    timeline: &mut FaultTimeline<'_>,
    rng: &mut ScriptRng,
) -> u64 {
    let count =
        rng.uniform_u32(1, u32::try_from(timeline.members.len()).expect("member count fits u32"));
    let chosen = timeline.pick_members(count as usize, rng);
    let step = timeline.sample_duration(10, 150, rng);
    let state = if rng.percent(60) { LinkState::Clogged } else { LinkState::Cut };
    let isolation_phase_us = step * u64::from(count);
    let mut heal_order: Vec<u64> = (0..u64::from(count)).collect();
    rng.shuffle(&mut heal_order);
    for (order, (member, heal_order)) in (0..).zip(chosen.into_iter().zip(heal_order)) {
        let start = at + step * order;
        let end = at + isolation_phase_us + step * (heal_order + 1);
        timeline.add_member_link_faults(start, member, LinkDirection::Both, state, end - start);
    }
    isolation_phase_us + step * u64::from(count)
}

/// Adds faults that are still active when the script ends. In liveness mode they never heal.
pub(super) fn add_permanent_faults(timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) {
    let duration = timeline.config.duration_us;
    let at = duration - timeline.config.election_timeout_us;
    let for_us = timeline.config.election_timeout_us * 1000;
    let is_enabled = |class| timeline.config.is_enabled(class);
    let (has_link_faults, has_crashes, has_partitions) = (
        is_enabled(FaultClass::Links),
        is_enabled(FaultClass::Crash),
        is_enabled(FaultClass::Partition),
    );
    if has_link_faults && rng.percent(60) {
        // Each pair of members may have lost one direction, or both.
        let percent = *rng.pick(&[10, 25, 50]);
        for from in timeline.members.clone() {
            for to in timeline.members.clone() {
                if from != to && rng.percent(percent) {
                    timeline.add_link_fault(at, (from, to), LinkState::Cut, for_us);
                }
            }
        }
    } else if has_link_faults {
        let (member, direction) = (timeline.pick_member(rng), *rng.pick(&LinkDirection::ALL));
        timeline.add_member_link_faults(at, member, direction, LinkState::Cut, for_us);
    }
    if has_crashes && rng.percent(50) {
        let member = timeline.pick_member(rng);
        timeline.add_crash(at, member, for_us, rng);
    }
    if has_partitions && rng.percent(30) {
        let member = timeline.pick_member(rng);
        timeline.add(at, Fault::Partition { groups: vec![vec![member]], for_us });
    }
}

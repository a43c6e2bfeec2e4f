//! Episodes of membership changes.

use synod_record::{Fault, OperatorAction};

use super::timeline::FaultTimeline;
use crate::FaultClass;
use crate::rng::ScriptRng;

/// Maximum cluster size at any point in a script.
const MEMBERS_MAX: usize = 7;

/// Schedules faults from the given time and returns their duration.
type EpisodeFn = fn(u64, &mut FaultTimeline<'_>, &mut ScriptRng) -> u64;

/// Schedules a random episode at time `at` and returns its duration.
pub(super) fn schedule(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let count = timeline.members.len();
    let kinds: [(EpisodeFn, u32); 6] = [
        (add, if count < MEMBERS_MAX { 3 } else { 0 }),
        (remove, if count > 2 { 3 } else { 0 }),
        (replace, 4),
        (replace_slowly, if timeline.config.is_enabled(FaultClass::Links) { 4 } else { 0 }),
        (
            replace_and_partition,
            if timeline.config.is_enabled(FaultClass::Partition) { 3 } else { 0 },
        ),
        (wipe, if count > 2 { 2 } else { 0 }),
    ];
    let kind = rng.weighted(&kinds).expect("replacing is always possible");
    kind(at, timeline, rng)
}

fn add(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    timeline.add_operator_action(at, OperatorAction::Add);
    timeline.members.push(timeline.next_member);
    timeline.next_member += 1;
    timeline.sample_duration(20, 400, rng)
}

/// Removes a member, which may be the leader, or be partitioned and miss its own removal.
fn remove(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let member = timeline.pick_member(rng);
    if timeline.config.is_enabled(FaultClass::Operator) && rng.percent(40) {
        timeline.add_operator_action(at, OperatorAction::Transfer { to: Some(member) });
    }
    let start = at + timeline.sample_duration(5, 50, rng);
    let for_us = timeline.sample_duration(50, 600, rng);
    if timeline.config.is_enabled(FaultClass::Partition) && rng.percent(40) {
        timeline.add(start, Fault::Partition { groups: vec![vec![member]], for_us });
    }
    timeline.add_operator_action(start + 1, OperatorAction::Remove { member });
    timeline.members.retain(|other| *other != member);
    for_us
}

/// Replaces a random subset of the voters in one joint change.
fn replace(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let voters = next_voters(timeline, rng);
    timeline.add_operator_action(at, OperatorAction::Replace { voters: voters.clone() });
    let length = timeline.sample_duration(20, 400, rng);
    if timeline.config.is_enabled(FaultClass::Operator) && rng.percent(50) {
        for member in timeline.members.clone() {
            timeline.add_operator_action(
                at + rng.uniform(1, length),
                OperatorAction::Snapshot { member },
            );
        }
    }
    if timeline.config.is_enabled(FaultClass::Crash) && rng.percent(40) {
        let (member, downtime_us) =
            (timeline.pick_member(rng), timeline.sample_duration(20, 300, rng));
        timeline.add_crash(at + rng.uniform(1, length), member, downtime_us, rng);
    }
    timeline.members = voters;
    length
}

/// Partitions the outgoing voters from the incoming ones during a joint change.
fn replace_and_partition(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let old = timeline.members.clone();
    let voters = next_voters(timeline, rng);
    timeline.add_operator_action(at, OperatorAction::Replace { voters: voters.clone() });
    let start = at + timeline.sample_duration(1, 100, rng);
    let for_us = timeline.sample_duration(50, 500, rng);
    let group: Vec<u32> = if rng.percent(50) {
        old.into_iter().filter(|member| !voters.contains(member) || rng.percent(30)).collect()
    } else {
        voters.iter().copied().filter(|member| !old.contains(member) || rng.percent(30)).collect()
    };
    if !group.is_empty() {
        timeline.add(start, Fault::Partition { groups: vec![group], for_us });
    }
    timeline.members = voters;
    start - at + for_us
}

/// Prolongs a joint change with slow links, and schedules snapshots, crashes and partitions while
/// it is in progress.
fn replace_slowly(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let old = timeline.members.clone();
    let voters = next_voters(timeline, rng);
    let mut all_members = old.clone();
    all_members.extend(voters.iter().filter(|voter| !old.contains(voter)));
    let by_us = timeline.sample_duration(5, 30, rng);
    let for_us = timeline.sample_duration(400, 1200, rng);
    timeline.slow_down(at, &all_members, by_us, for_us);
    timeline.add_operator_action(at + 1, OperatorAction::Replace { voters: voters.clone() });
    let is_enabled = |class| timeline.config.is_enabled(class);
    let (has_crashes, has_operator_actions, has_partitions) = (
        is_enabled(FaultClass::Crash),
        is_enabled(FaultClass::Operator),
        is_enabled(FaultClass::Partition),
    );
    if has_operator_actions {
        let step = for_us / 24;
        for (index, member) in (0..24).zip(all_members.iter().cycle().copied()) {
            timeline.add_operator_action(
                at + step * index + step / 2,
                OperatorAction::Snapshot { member },
            );
        }
    }
    let middle = at + rng.uniform(for_us / 8, for_us);
    if has_crashes {
        let count =
            rng.uniform_u32(1, u32::try_from(all_members.len()).expect("member count fits u32"));
        for member in rng.sample(&all_members, count as usize) {
            let downtime_us = timeline.sample_duration(2, 60, rng);
            timeline.add_crash(middle, member, downtime_us, rng);
        }
    }
    if has_partitions && rng.percent(70) {
        let group = if rng.percent(50) { old } else { voters.clone() };
        let partition_us = timeline.sample_duration(100, 600, rng);
        timeline.add(middle + 1, Fault::Partition { groups: vec![group], for_us: partition_us });
    }
    timeline.members = voters;
    for_us
}

fn wipe(at: u64, timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> u64 {
    let member = timeline.pick_member(rng);
    timeline.add(at, Fault::Wipe { member });
    timeline.members.retain(|other| *other != member);
    timeline.members.push(timeline.next_member);
    timeline.next_member += 1;
    timeline.sample_duration(50, 600, rng)
}

fn next_voters(timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) -> Vec<u32> {
    let staying_count =
        rng.uniform_u32(0, u32::try_from(timeline.members.len()).expect("member count fits u32"));
    let mut voters = timeline.pick_members(staying_count as usize, rng);
    let free_slots = MEMBERS_MAX - voters.len();
    let min = u32::from(voters.is_empty());
    let joining_count =
        rng.uniform_u32(min, u32::try_from(free_slots.min(3)).expect("at most three").max(min));
    for _ in 0..joining_count {
        voters.push(timeline.next_member);
        timeline.next_member += 1;
    }
    voters.sort_unstable();
    voters
}

//! Episodes: what goes wrong at one time, and how one leads to the next.
//!
//! Scripts are written before anyone knows who will lead. Where an episode means the leader, it
//! first has leadership handed to the member it is about (`Transfer`): such a nemesis needs tens of
//! seeds where blind faults need thousands.

mod crashes;
mod disks;
mod leaders;
mod links;

use synod_record::{Fault, OperatorAction, Timed};

use super::SeedConfig;
use super::membership;
use super::timeline::FaultTimeline;
use super::{copies, identity};
use crate::rng::ScriptRng;
use crate::{FaultClass, Profile};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EpisodeKind {
    /// A leader that leads while others do not hear it loses power; several times over.
    CrashLeaders,
    Crash,
    /// All lose power at about the same time.
    CrashAll,
    /// One member loses power again and again.
    CrashLoop,
    /// As many as can be spared, or one more.
    CrashSome,
    Disk,
    /// Two members take leadership from each other, while a third hears one of them badly.
    FlipFlop,
    /// A leader that is cut off, in one direction or both.
    IsolateLeader,
    /// Some directions of links change.
    Links,
    Membership,
    /// Two halves, of which one or none can decide.
    Partition,
    /// A member is not scheduled, or its timers are late.
    Pause,
    /// Members stop one after the other, each before the last is well.
    RollingOutage,
    /// Members are restarted one after the other.
    RollingRestart,
    /// Acknowledged bytes are damaged.
    Rot,
    /// Snapshots are cut, and someone who has missed what they cover must get one.
    Snapshots,
    /// The links of several members stop one after the other and come back in another order.
    Swizzle,
    /// Disks are stuck, and then power is lost: nothing of what was said meanwhile is on them.
    StuckCrash,
    /// Leadership is handed over.
    Transfer,
}

pub(super) fn faults(config: &SeedConfig, rng: &mut ScriptRng) -> Vec<Timed<Fault>> {
    let mut timeline = FaultTimeline::new(config, rng);
    jump_clocks(&mut timeline, rng);
    if config.profile == Profile::Storage && config.has(FaultClass::Crash) && rng.percent(50) {
        crashes::crash_during_first_start(&mut timeline, rng);
    }
    if config.profile == Profile::Strangers && config.has(FaultClass::Membership) {
        identity::schedule(&mut timeline, rng);
    }
    if config.profile == Profile::Copies && config.has(FaultClass::Membership) {
        copies::schedule(&mut timeline, rng);
    }
    let kinds = weights(config, rng);
    let unit = config.unit_us;
    // Of the peace between episodes, and of how many episodes begin before the last is over.
    let is_paxos = config.profile == Profile::Paxos;
    // One decision does not take long; what is to disturb it must be quick.
    let gap_us = *rng.pick(&[unit / 2, unit, unit * 2, unit * 4]) / if is_paxos { 8 } else { 1 };
    let is_early = is_paxos || rng.percent(25);
    let overlap_percent = *rng.pick(if is_paxos { &[20, 60, 80, 90] } else { &[0, 0, 20, 60] });
    let mut at = if is_early { rng.uniform(1, unit / 2) } else { unit * 2 };
    let end = config.duration_us - unit * 2;
    while at < end {
        let Some(kind) = rng.weighted(&kinds) else { break };
        let duration = schedule(kind, at, &mut timeline, rng);
        let is_overlapped = rng.percent(overlap_percent);
        at += if is_overlapped { rng.uniform(0, duration) } else { duration };
        at += rng.exponential(gap_us) + 1;
    }
    if config.workload_end_us < end && config.has(FaultClass::Operator) && rng.percent(60) {
        disks::snapshot_after_workload(&mut timeline, rng);
    }
    if config.profile == Profile::Liveness {
        links::add_permanent_faults(&mut timeline, rng);
    }
    timeline.finish()
}

/// How likely each kind is, in this seed: often not at all.
fn weights(config: &SeedConfig, rng: &mut ScriptRng) -> Vec<(EpisodeKind, u32)> {
    let has = |class| config.has(class);
    let can_transfer = has(FaultClass::Operator);
    let possible = [
        (
            EpisodeKind::CrashLeaders,
            can_transfer && has(FaultClass::Crash) && has(FaultClass::Partition),
        ),
        (EpisodeKind::Crash, has(FaultClass::Crash)),
        (EpisodeKind::CrashAll, has(FaultClass::Crash)),
        (EpisodeKind::CrashLoop, has(FaultClass::Crash)),
        (EpisodeKind::CrashSome, has(FaultClass::Crash)),
        (EpisodeKind::Disk, has(FaultClass::Disk)),
        (EpisodeKind::FlipFlop, can_transfer),
        (
            EpisodeKind::IsolateLeader,
            can_transfer && (has(FaultClass::Partition) || has(FaultClass::Links)),
        ),
        (EpisodeKind::Links, has(FaultClass::Links)),
        (EpisodeKind::Membership, has(FaultClass::Membership)),
        (EpisodeKind::Partition, has(FaultClass::Partition)),
        (EpisodeKind::Pause, has(FaultClass::Pause)),
        (EpisodeKind::RollingOutage, has(FaultClass::Crash) || has(FaultClass::Pause)),
        (EpisodeKind::RollingRestart, has(FaultClass::Operator)),
        (EpisodeKind::Rot, has(FaultClass::Rot)),
        (EpisodeKind::Snapshots, has(FaultClass::Operator)),
        (EpisodeKind::StuckCrash, has(FaultClass::Crash) && has(FaultClass::Disk)),
        (EpisodeKind::Swizzle, has(FaultClass::Links)),
        (EpisodeKind::Transfer, has(FaultClass::Operator)),
    ];
    let mut kinds: Vec<(EpisodeKind, u32)> = possible
        .into_iter()
        .map(|(kind, is_possible)| {
            let drawn = *rng.pick(&[0, 1, 1, 2, 4]);
            (kind, if is_possible { drawn } else { 0 })
        })
        .collect();
    for (kind, weight) in &mut kinds {
        let is_profile_focus = matches!(
            (config.profile, *kind),
            (Profile::Membership, EpisodeKind::Membership)
                | (
                    Profile::Disk,
                    EpisodeKind::Rot | EpisodeKind::CrashAll | EpisodeKind::StuckCrash
                )
                | (
                    Profile::Paxos,
                    EpisodeKind::CrashLoop | EpisodeKind::Links | EpisodeKind::StuckCrash
                )
                | (Profile::Snapshots, EpisodeKind::Snapshots)
                | (Profile::Storage, EpisodeKind::CrashAll | EpisodeKind::Disk | EpisodeKind::Rot)
        );
        if is_profile_focus && *weight > 0 {
            *weight *= 4;
        }
    }
    if config.has(FaultClass::Membership)
        && config.profile == Profile::Membership
        && let Some((_, weight)) =
            kinds.iter_mut().find(|(kind, _)| *kind == EpisodeKind::Membership)
    {
        *weight = (*weight).max(4);
    }
    kinds
}

/// Places one episode and says how long it takes.
fn schedule(
    kind: EpisodeKind,
    at: u64,
    timeline: &mut FaultTimeline<'_>,
    rng: &mut ScriptRng,
) -> u64 {
    match kind {
        EpisodeKind::CrashLeaders => leaders::crash_leaders(at, timeline, rng),
        EpisodeKind::Crash => {
            let (member, down) = (timeline.pick_member(rng), timeline.sample_duration(5, 800, rng));
            timeline.crash(at, member, down, rng);
            down
        }
        EpisodeKind::CrashAll => crashes::crash_all(at, timeline, rng),
        EpisodeKind::CrashLoop => crashes::crash_loop(at, timeline, rng),
        EpisodeKind::CrashSome => crashes::crash_some(at, timeline, rng),
        EpisodeKind::Disk => disks::disk(at, timeline, rng),
        EpisodeKind::FlipFlop => leaders::flip_flop(at, timeline, rng),
        EpisodeKind::IsolateLeader => leaders::isolate_leader(at, timeline, rng),
        EpisodeKind::Links => links::links(at, timeline, rng),
        EpisodeKind::Membership => membership::schedule(at, timeline, rng),
        EpisodeKind::Partition => links::partition(at, timeline, rng),
        EpisodeKind::Pause => crashes::pause(at, timeline, rng),
        EpisodeKind::RollingOutage => crashes::rolling_outage(at, timeline, rng),
        EpisodeKind::RollingRestart => crashes::rolling_restart(at, timeline, rng),
        EpisodeKind::Rot => disks::rot(at, timeline, rng),
        EpisodeKind::Snapshots => disks::snapshots(at, timeline, rng),
        EpisodeKind::StuckCrash => disks::stuck_crash(at, timeline, rng),
        EpisodeKind::Swizzle => links::swizzle(at, timeline, rng),
        EpisodeKind::Transfer => {
            let to = rng.percent(80).then(|| timeline.pick_member(rng));
            timeline.add_operator_action(at, OperatorAction::Transfer { to });
            timeline.sample_duration(10, 100, rng)
        }
    }
}

fn jump_clocks(timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) {
    if !timeline.config.has(FaultClass::Clock) || rng.percent(50) {
        return;
    }
    for _ in 0..rng.uniform(1, 5) {
        let (member, at) = (timeline.pick_member(rng), rng.uniform(0, timeline.config.duration_us));
        let by = i64::try_from(rng.log_uniform(1_000, 60_000_000)).expect("a minute");
        let by_us = if rng.percent(50) { -by } else { by };
        timeline.add(at, Fault::ClockJump { member, by_us });
    }
}

//! Schedules faults as a sequence of episodes, each a group of related faults.
//!
//! The leader is unknown when a script is generated, so an episode that targets the leader first
//! transfers leadership to its target. Targeted faults find a bug in tens of seeds where untargeted
//! faults need thousands.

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
    /// Successive leaders are partitioned and then lose power.
    CrashLeaders,
    Crash,
    /// All members lose power at about the same time.
    CrashAll,
    /// One member loses power repeatedly.
    CrashLoop,
    /// The largest minority loses power, or one member more.
    CrashSome,
    Disk,
    /// Leadership alternates between two members, while a third has a bad link to the leader.
    AlternateLeaders,
    /// A leader that is cut off, in one direction or both.
    IsolateLeader,
    /// Some one-way links are cut, clogged or slow.
    Links,
    Membership,
    /// Members split into groups, of which at most one has a quorum.
    Partition,
    /// A member is not scheduled, or its timers are late.
    Pause,
    /// Members stop in turn, each before the previous one has recovered.
    RollingOutage,
    /// Members are restarted one after the other.
    RollingRestart,
    /// Durable bytes are corrupted.
    Corruption,
    /// Members take snapshots, and a lagging member must install one.
    Snapshots,
    /// The links of several members stop one after the other and come back in another order.
    StaggeredIsolation,
    /// Disks hang and then lose power, so that writes since the hang are not durable.
    DiskHangThenCrash,
    /// Leadership is transferred.
    Transfer,
}

pub(super) fn faults(config: &SeedConfig, rng: &mut ScriptRng) -> Vec<Timed<Fault>> {
    let mut timeline = FaultTimeline::new(config, rng);
    jump_clocks(&mut timeline, rng);
    if config.profile == Profile::Storage && config.is_enabled(FaultClass::Crash) && rng.percent(50)
    {
        crashes::crash_during_first_start(&mut timeline, rng);
    }
    if config.profile == Profile::Strangers && config.is_enabled(FaultClass::Membership) {
        identity::schedule(&mut timeline, rng);
    }
    if config.profile == Profile::Copies && config.is_enabled(FaultClass::Membership) {
        copies::schedule(&mut timeline, rng);
    }
    let kinds = weights(config, rng);
    let timeout_us = config.election_timeout_us;
    // Sample the gap between episodes, and the percentage of episodes that overlap the previous
    // one.
    let is_paxos = config.profile == Profile::Paxos;
    // A Paxos decision is quick, so faults must come quickly to affect it.
    let gap_us = *rng.pick(&[timeout_us / 2, timeout_us, timeout_us * 2, timeout_us * 4])
        / if is_paxos { 8 } else { 1 };
    let is_early = is_paxos || rng.percent(25);
    let overlap_percent = *rng.pick(if is_paxos { &[20, 60, 80, 90] } else { &[0, 0, 20, 60] });
    let mut at = if is_early { rng.uniform(1, timeout_us / 2) } else { timeout_us * 2 };
    let end = config.duration_us - timeout_us * 2;
    while at < end {
        let Some(kind) = rng.weighted(&kinds) else { break };
        let duration = schedule(kind, at, &mut timeline, rng);
        let is_overlapped = rng.percent(overlap_percent);
        at += if is_overlapped { rng.uniform(0, duration) } else { duration };
        at += rng.exponential(gap_us) + 1;
    }
    if config.workload_end_us < end && config.is_enabled(FaultClass::Operator) && rng.percent(60) {
        disks::snapshot_after_workload(&mut timeline, rng);
    }
    if config.profile == Profile::Liveness {
        links::add_permanent_faults(&mut timeline, rng);
    }
    timeline.finish()
}

/// Samples the weight of each episode kind for this seed. Many are zero.
fn weights(config: &SeedConfig, rng: &mut ScriptRng) -> Vec<(EpisodeKind, u32)> {
    let is_enabled = |class| config.is_enabled(class);
    let can_transfer = is_enabled(FaultClass::Operator);
    let possible = [
        (
            EpisodeKind::CrashLeaders,
            can_transfer && is_enabled(FaultClass::Crash) && is_enabled(FaultClass::Partition),
        ),
        (EpisodeKind::Crash, is_enabled(FaultClass::Crash)),
        (EpisodeKind::CrashAll, is_enabled(FaultClass::Crash)),
        (EpisodeKind::CrashLoop, is_enabled(FaultClass::Crash)),
        (EpisodeKind::CrashSome, is_enabled(FaultClass::Crash)),
        (EpisodeKind::Disk, is_enabled(FaultClass::Disk)),
        (EpisodeKind::AlternateLeaders, can_transfer),
        (
            EpisodeKind::IsolateLeader,
            can_transfer && (is_enabled(FaultClass::Partition) || is_enabled(FaultClass::Links)),
        ),
        (EpisodeKind::Links, is_enabled(FaultClass::Links)),
        (EpisodeKind::Membership, is_enabled(FaultClass::Membership)),
        (EpisodeKind::Partition, is_enabled(FaultClass::Partition)),
        (EpisodeKind::Pause, is_enabled(FaultClass::Pause)),
        (
            EpisodeKind::RollingOutage,
            is_enabled(FaultClass::Crash) || is_enabled(FaultClass::Pause),
        ),
        (EpisodeKind::RollingRestart, is_enabled(FaultClass::Operator)),
        (EpisodeKind::Corruption, is_enabled(FaultClass::Corruption)),
        (EpisodeKind::Snapshots, is_enabled(FaultClass::Operator)),
        (
            EpisodeKind::DiskHangThenCrash,
            is_enabled(FaultClass::Crash) && is_enabled(FaultClass::Disk),
        ),
        (EpisodeKind::StaggeredIsolation, is_enabled(FaultClass::Links)),
        (EpisodeKind::Transfer, is_enabled(FaultClass::Operator)),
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
                    EpisodeKind::Corruption
                        | EpisodeKind::CrashAll
                        | EpisodeKind::DiskHangThenCrash
                )
                | (
                    Profile::Paxos,
                    EpisodeKind::CrashLoop | EpisodeKind::Links | EpisodeKind::DiskHangThenCrash
                )
                | (Profile::Snapshots, EpisodeKind::Snapshots)
                | (
                    Profile::Storage,
                    EpisodeKind::CrashAll | EpisodeKind::Disk | EpisodeKind::Corruption
                )
        );
        if is_profile_focus && *weight > 0 {
            *weight *= 4;
        }
    }
    if config.is_enabled(FaultClass::Membership)
        && config.profile == Profile::Membership
        && let Some((_, weight)) =
            kinds.iter_mut().find(|(kind, _)| *kind == EpisodeKind::Membership)
    {
        *weight = (*weight).max(4);
    }
    kinds
}

/// Schedules one episode at time `at` and returns its duration.
fn schedule(
    kind: EpisodeKind,
    at: u64,
    timeline: &mut FaultTimeline<'_>,
    rng: &mut ScriptRng,
) -> u64 {
    match kind {
        EpisodeKind::CrashLeaders => leaders::crash_leaders(at, timeline, rng),
        EpisodeKind::Crash => {
            let (member, downtime_us) =
                (timeline.pick_member(rng), timeline.sample_duration(5, 800, rng));
            timeline.add_crash(at, member, downtime_us, rng);
            downtime_us
        }
        EpisodeKind::CrashAll => crashes::crash_all(at, timeline, rng),
        EpisodeKind::CrashLoop => crashes::crash_loop(at, timeline, rng),
        EpisodeKind::CrashSome => crashes::crash_some(at, timeline, rng),
        EpisodeKind::Disk => disks::disk_fault(at, timeline, rng),
        EpisodeKind::AlternateLeaders => leaders::alternate_leaders(at, timeline, rng),
        EpisodeKind::IsolateLeader => leaders::isolate_leader(at, timeline, rng),
        EpisodeKind::Links => links::link_faults(at, timeline, rng),
        EpisodeKind::Membership => membership::schedule(at, timeline, rng),
        EpisodeKind::Partition => links::partition(at, timeline, rng),
        EpisodeKind::Pause => crashes::pause(at, timeline, rng),
        EpisodeKind::RollingOutage => crashes::rolling_outage(at, timeline, rng),
        EpisodeKind::RollingRestart => crashes::rolling_restart(at, timeline, rng),
        EpisodeKind::Corruption => disks::corruption(at, timeline, rng),
        EpisodeKind::Snapshots => disks::snapshots(at, timeline, rng),
        EpisodeKind::DiskHangThenCrash => disks::hang_then_crash(at, timeline, rng),
        EpisodeKind::StaggeredIsolation => links::staggered_isolation(at, timeline, rng),
        EpisodeKind::Transfer => {
            let to = rng.percent(80).then(|| timeline.pick_member(rng));
            timeline.add_operator_action(at, OperatorAction::Transfer { to });
            timeline.sample_duration(10, 100, rng)
        }
    }
}

fn jump_clocks(timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) {
    if !timeline.config.is_enabled(FaultClass::Clock) || rng.percent(50) {
        return;
    }
    for _ in 0..rng.uniform(1, 5) {
        let (member, at) = (timeline.pick_member(rng), rng.uniform(0, timeline.config.duration_us));
        let jump_us = i64::try_from(rng.log_uniform(1_000, 60_000_000)).expect("a minute fits i64");
        let by_us = if rng.percent(50) { -jump_us } else { jump_us };
        timeline.add(at, Fault::ClockJump { member, by_us });
    }
}

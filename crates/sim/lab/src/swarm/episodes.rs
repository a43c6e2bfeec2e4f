//! Episodes: what goes wrong at one time, and how one leads to the next.
//!
//! Scripts are written before anyone knows who will lead. Where an episode means the leader, it
//! first has leadership handed to the member it is about (`Transfer`): such a nemesis needs tens of
//! seeds where blind faults need thousands.

mod crashes;
mod disks;
mod leaders;
mod links;

use synod_record::{Fault, Operator, Timed};

use super::Setting;
use super::membership;
use super::timeline::Timeline;
use super::{copies, strangers};
use crate::dice::Dice;
use crate::{FaultClass, Profile};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A leader that leads while others do not hear it loses power; several times over.
    Coup,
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
    Relay,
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

pub(super) fn faults(setting: &Setting, dice: &mut Dice) -> Vec<Timed<Fault>> {
    let mut timeline = Timeline::new(setting, dice);
    jump_clocks(&mut timeline, dice);
    if setting.profile == Profile::Storage && setting.has(FaultClass::Crash) && dice.percent(50) {
        crashes::first_start(&mut timeline, dice);
    }
    if setting.profile == Profile::Strangers && setting.has(FaultClass::Membership) {
        strangers::place(&mut timeline, dice);
    }
    if setting.profile == Profile::Copies && setting.has(FaultClass::Membership) {
        copies::place(&mut timeline, dice);
    }
    let kinds = weights(setting, dice);
    let unit = setting.unit_us;
    // Of the peace between episodes, and of how many episodes begin before the last is over.
    let is_paxos = setting.profile == Profile::Paxos;
    // One decision does not take long; what is to disturb it must be quick.
    let gap_us = *dice.pick(&[unit / 2, unit, unit * 2, unit * 4]) / if is_paxos { 8 } else { 1 };
    let is_early = is_paxos || dice.percent(25);
    let overlapping = *dice.pick(if is_paxos { &[20, 60, 80, 90] } else { &[0, 0, 20, 60] });
    let mut at = if is_early { dice.between(1, unit / 2) } else { unit * 2 };
    let end = setting.duration_us - unit * 2;
    while at < end {
        let Some(kind) = dice.weighted(&kinds) else { break };
        let length = place(kind, at, &mut timeline, dice);
        let is_overlapped = dice.percent(overlapping);
        at += if is_overlapped { dice.between(0, length) } else { length };
        at += dice.wait(gap_us) + 1;
    }
    if setting.silent_us < end && setting.has(FaultClass::Operator) && dice.percent(60) {
        disks::end_in_silence(&mut timeline, dice);
    }
    if setting.profile == Profile::Liveness {
        links::make_permanent(&mut timeline, dice);
    }
    timeline.finish()
}

/// How likely each kind is, in this seed: often not at all.
fn weights(setting: &Setting, dice: &mut Dice) -> Vec<(Kind, u32)> {
    let has = |class| setting.has(class);
    let steers = has(FaultClass::Operator);
    let possible = [
        (Kind::Coup, steers && has(FaultClass::Crash) && has(FaultClass::Partition)),
        (Kind::Crash, has(FaultClass::Crash)),
        (Kind::CrashAll, has(FaultClass::Crash)),
        (Kind::CrashLoop, has(FaultClass::Crash)),
        (Kind::CrashSome, has(FaultClass::Crash)),
        (Kind::Disk, has(FaultClass::Disk)),
        (Kind::FlipFlop, steers),
        (Kind::IsolateLeader, steers && (has(FaultClass::Partition) || has(FaultClass::Links))),
        (Kind::Links, has(FaultClass::Links)),
        (Kind::Membership, has(FaultClass::Membership)),
        (Kind::Partition, has(FaultClass::Partition)),
        (Kind::Pause, has(FaultClass::Pause)),
        (Kind::Relay, has(FaultClass::Crash) || has(FaultClass::Pause)),
        (Kind::RollingRestart, has(FaultClass::Operator)),
        (Kind::Rot, has(FaultClass::Rot)),
        (Kind::Snapshots, has(FaultClass::Operator)),
        (Kind::StuckCrash, has(FaultClass::Crash) && has(FaultClass::Disk)),
        (Kind::Swizzle, has(FaultClass::Links)),
        (Kind::Transfer, has(FaultClass::Operator)),
    ];
    let mut kinds: Vec<(Kind, u32)> = possible
        .into_iter()
        .map(|(kind, is_possible)| {
            let drawn = *dice.pick(&[0, 1, 1, 2, 4]);
            (kind, if is_possible { drawn } else { 0 })
        })
        .collect();
    for (kind, weight) in &mut kinds {
        let is_theme = matches!(
            (setting.profile, *kind),
            (Profile::Membership, Kind::Membership)
                | (Profile::Disk, Kind::Rot | Kind::CrashAll | Kind::StuckCrash)
                | (Profile::Paxos, Kind::CrashLoop | Kind::Links | Kind::StuckCrash)
                | (Profile::Snapshots, Kind::Snapshots)
                | (Profile::Storage, Kind::CrashAll | Kind::Disk | Kind::Rot)
        );
        if is_theme && *weight > 0 {
            *weight *= 4;
        }
    }
    if setting.has(FaultClass::Membership)
        && setting.profile == Profile::Membership
        && let Some((_, weight)) = kinds.iter_mut().find(|(kind, _)| *kind == Kind::Membership)
    {
        *weight = (*weight).max(4);
    }
    kinds
}

/// Places one episode and says how long it takes.
fn place(kind: Kind, at: u64, timeline: &mut Timeline<'_>, dice: &mut Dice) -> u64 {
    match kind {
        Kind::Coup => leaders::coup(at, timeline, dice),
        Kind::Crash => {
            let (member, down) = (timeline.member(dice), timeline.span(5, 800, dice));
            timeline.crash(at, member, down, dice);
            down
        }
        Kind::CrashAll => crashes::crash_all(at, timeline, dice),
        Kind::CrashLoop => crashes::crash_loop(at, timeline, dice),
        Kind::CrashSome => crashes::crash_some(at, timeline, dice),
        Kind::Disk => disks::disk(at, timeline, dice),
        Kind::FlipFlop => leaders::flip_flop(at, timeline, dice),
        Kind::IsolateLeader => leaders::isolate_leader(at, timeline, dice),
        Kind::Links => links::links(at, timeline, dice),
        Kind::Membership => membership::place(at, timeline, dice),
        Kind::Partition => links::partition(at, timeline, dice),
        Kind::Pause => crashes::pause(at, timeline, dice),
        Kind::Relay => crashes::relay(at, timeline, dice),
        Kind::RollingRestart => crashes::rolling_restart(at, timeline, dice),
        Kind::Rot => disks::rot(at, timeline, dice),
        Kind::Snapshots => disks::snapshots(at, timeline, dice),
        Kind::StuckCrash => disks::stuck_crash(at, timeline, dice),
        Kind::Swizzle => links::swizzle(at, timeline, dice),
        Kind::Transfer => {
            let to = dice.percent(80).then(|| timeline.member(dice));
            timeline.operate(at, Operator::Transfer { to });
            timeline.span(10, 100, dice)
        }
    }
}

fn jump_clocks(timeline: &mut Timeline<'_>, dice: &mut Dice) {
    if !timeline.setting.has(FaultClass::Clock) || dice.percent(50) {
        return;
    }
    for _ in 0..dice.between(1, 5) {
        let (member, at) = (timeline.member(dice), dice.between(0, timeline.setting.duration_us));
        let by = i64::try_from(dice.spread(1_000, 60_000_000)).expect("a minute");
        let by_us = if dice.percent(50) { -by } else { by };
        timeline.add(at, Fault::ClockJump { member, by_us });
    }
}

//! The ways in which a script is made smaller, each a pass over it.

use std::collections::BTreeSet;

use synod_record::{Call, ClockDials, Fault, Keep, LinkState, Operator, Protocol, Script, Timed};

use super::remove::remove_needless;
use super::{Search, Subject};
use crate::calm;

/// Ends the script as early as it still fails.
pub(super) fn cut_time<S: Subject>(search: &mut Search<'_, S>) {
    let mut fails_not = 0;
    // A thousandth of the whole is near enough.
    let near = (search.best.duration_us / 1000).max(1);
    while search.best.duration_us > fails_not + near {
        let end = fails_not + (search.best.duration_us - fails_not) / 2;
        if !search.tries(|script| cut(script, end)) {
            fails_not = end;
        }
    }
}

fn cut(script: &mut Script, end_us: u64) {
    script.calls.retain(|call| call.at_us <= end_us);
    script.faults.retain(|fault| fault.at_us <= end_us);
    script.duration_us = end_us;
}

/// Leaves out whole clients.
pub(super) fn drop_clients<S: Subject>(search: &mut Search<'_, S>) {
    let calling: BTreeSet<u32> = search.best.calls.iter().map(|call| call.what.client).collect();
    for client in calling {
        search.tries(|script| script.calls.retain(|call| call.what.client != client));
    }
    let needed = search.best.calls.iter().map(|call| call.what.client + 1).max().unwrap_or(0);
    search.tries(|script| script.clients = script.clients.min(needed));
}

pub(super) fn drop_calls<S: Subject>(search: &mut Search<'_, S>) {
    let calls = search.best.calls.clone();
    remove_needless(&calls, |kept| search.tries(|script| script.calls = kept.to_vec()));
}

pub(super) fn drop_faults<S: Subject>(search: &mut Search<'_, S>) {
    let faults = search.best.faults.clone();
    remove_needless(&faults, |kept| search.tries(|script| script.faults = kept.to_vec()));
}

/// Starts with fewer members: the last ones go, and the faults that concern them.
pub(super) fn drop_members<S: Subject>(search: &mut Search<'_, S>) {
    while search.best.members > members_min(&search.best) {
        let is_smaller = search.tries(|script| {
            let gone = script.members;
            script.members -= 1;
            script.faults.retain_mut(|fault| stays_without(&mut fault.what, gone));
            script.fates.clear();
        });
        if !is_smaller {
            break;
        }
    }
}

/// With too few members for its liars, PBFT would fail without any bug.
fn members_min(script: &Script) -> u32 {
    let liars = u32::try_from(script.liars().len()).expect("a few members");
    if script.protocol == Protocol::Pbft { 3 * liars.max(1) + 1 } else { 1 }
}

/// Whether a fault is about anyone else; groups lose the member that is gone.
fn stays_without(fault: &mut Fault, gone: u32) -> bool {
    match fault {
        Fault::ClockJump { member, .. }
        | Fault::Cloned { member }
        | Fault::Comeback { member }
        | Fault::Copied { member }
        | Fault::Crash { member, .. }
        | Fault::Forced { member, .. }
        | Fault::Restored { member }
        | Fault::DiskFull { member, .. }
        | Fault::DiskStuck { member, .. }
        | Fault::DiskSyncError { member, .. }
        | Fault::Forged { member, .. }
        | Fault::Lie { member, .. }
        | Fault::Operator(
            Operator::Rekey { member }
            | Operator::Remove { member }
            | Operator::Restart { member }
            | Operator::Snapshot { member },
        )
        | Fault::Pause { member, .. }
        | Fault::PutBack { member, .. }
        | Fault::Reborn { member, .. }
        | Fault::Rot { member, .. }
        | Fault::SectorSwap { member, .. }
        | Fault::SegmentLost { member, .. }
        | Fault::SnapshotRot { member, .. }
        | Fault::TimerStarvation { member, .. }
        | Fault::Wipe { member } => *member != gone,
        Fault::DiskSwap { first, second } => *first != gone && *second != gone,
        Fault::Link { from, to, .. } => *from != gone && *to != gone,
        Fault::FaultyClient { .. } | Fault::Operator(Operator::Add) => true,
        Fault::Operator(Operator::Replace { voters }) => {
            voters.retain(|member| *member != gone);
            !voters.is_empty()
        }
        Fault::Operator(Operator::Transfer { to }) => *to != Some(gone),
        Fault::Partition { groups, .. } => {
            for group in groups.iter_mut() {
                group.retain(|member| *member != gone);
            }
            groups.retain(|group| !group.is_empty());
            !groups.is_empty()
        }
    }
}

/// Turns the dials to where nothing happens by chance, one after the other.
pub(super) fn calm_dials<S: Subject>(search: &mut Search<'_, S>) {
    search.tries(|script| {
        script.network = calm::network(script);
        script.disk = calm::disk(script);
        script.clock = ClockDials::default();
        script.tuning = calm::tuning(script);
    });
    search.tries(|script| script.network = calm::network(script));
    search.tries(|script| script.disk = calm::disk(script));
    search.tries(|script| script.clock = ClockDials::default());
    search.tries(|script| script.tuning = calm::tuning(script));
    search.tries(|script| script.network.replay_ppm = 0);
    search.tries(|script| script.network.duplicate_ppm = 0);
    search.tries(|script| script.network.corrupt_ppm = 0);
    search.tries(|script| script.network.chunk_damage_ppm = 0);
    search.tries(|script| script.network.loss_ppm = 0);
    search.tries(|script| {
        script.network.zones.clear();
        script.network.zone_delay_us.clear();
        script.network.client_zones.clear();
    });
    search.tries(|script| script.network.delay_mean_us = 0);
    search.tries(|script| script.disk.slow_ppm = 0);
    search.tries(|script| script.disk.sync_mean_us = 0);
    let calm = calm::tuning(&search.best);
    search.tries(|script| script.tuning.append_bytes_max = calm.append_bytes_max);
    search.tries(|script| script.tuning.in_flight_max = calm.in_flight_max);
    search.tries(|script| script.tuning.kept_bytes_max = calm.kept_bytes_max);
    search.tries(|script| script.tuning.uncommitted_bytes_max = calm.uncommitted_bytes_max);
    search.tries(|script| script.tuning.history_revisions = calm.history_revisions);
    search.tries(|script| script.tuning.sessions_max = calm.sessions_max);
    search.tries(|script| script.tuning.session_idle_us = calm.session_idle_us);
    search.tries(|script| script.tuning.replay_bytes_max = calm.replay_bytes_max);
    search.tries(|script| script.tuning.segment_bytes = calm.segment_bytes);
    search.tries(|script| script.tuning.snapshot_after_bytes = calm.snapshot_after_bytes);
    search.tries(|script| script.tuning.snapshot_chunk_bytes = calm.snapshot_chunk_bytes);
}

/// The most fates that are written down: with more, taking them out one by one would eat the
/// budget, and nobody reads them.
const FATES_MAX: usize = 4_000;

/// Writes every message's fate down, turns the network's dials off, and takes out the fates that
/// do not matter: what is left are the messages that were lost or late to some effect.
pub(super) fn write_fates_down<S: Subject>(search: &mut Search<'_, S>) {
    let calm = calm::network(&search.best);
    if search.best.fates.is_empty() {
        if search.best.network == calm {
            return;
        }
        let fates = search.subject.fates(&search.best);
        if fates.is_empty() || fates.len() > FATES_MAX {
            return;
        }
        search.tries(|script| {
            script.fates = fates;
            script.network = calm;
        });
    }
    let fates = search.best.fates.clone();
    remove_needless(&fates, |kept| search.tries(|script| script.fates = kept.to_vec()));
}

/// Makes each fault shorter and plainer.
pub(super) fn simplify_faults<S: Subject>(search: &mut Search<'_, S>) {
    for place in 0..search.best.faults.len() {
        for plain in plainer(&search.best.faults[place].what) {
            if search.tries(|script| script.faults[place].what = plain) {
                break;
            }
        }
        for _ in 0..10 {
            let is_shorter = search.tries(|script| {
                if let Some(length) = length(&mut script.faults[place].what) {
                    *length /= 2;
                }
            });
            if !is_shorter {
                break;
            }
        }
    }
    let members: BTreeSet<u32> = (1..=search.best.members).collect();
    for place in 0..search.best.faults.len() {
        if let Fault::Partition { groups, .. } = &search.best.faults[place].what {
            let named: BTreeSet<u32> = groups.iter().flatten().copied().collect();
            // Those in no group form one of their own: the largest group need not be named.
            let is_whole = named.is_superset(&members);
            let largest = (0..groups.len()).max_by_key(|group| groups[*group].len());
            if let Some(largest) = largest.filter(|_| is_whole && groups.len() > 1) {
                search.tries(|script| {
                    if let Fault::Partition { groups, .. } = &mut script.faults[place].what {
                        groups.remove(largest);
                    }
                });
            }
        }
    }
}

fn plainer(fault: &Fault) -> Vec<Fault> {
    match *fault {
        Fault::Crash { member, keep, down_us } if keep != Keep::All => {
            let kinds: &[Keep] =
                if keep == Keep::Nothing { &[Keep::All] } else { &[Keep::All, Keep::Nothing] };
            kinds.iter().map(|keep| Fault::Crash { member, keep: *keep, down_us }).collect()
        }
        Fault::Link { from, to, state, for_us } if state != LinkState::Cut => {
            vec![Fault::Link { from, to, state: LinkState::Cut, for_us }]
        }
        _ => Vec::new(),
    }
}

/// How long a fault lasts.
fn length(fault: &mut Fault) -> Option<&mut u64> {
    match fault {
        Fault::Crash { down_us: length, .. }
        | Fault::DiskFull { for_us: length, .. }
        | Fault::DiskStuck { for_us: length, .. }
        | Fault::DiskSyncError { down_us: length, .. }
        | Fault::Forged { for_us: length, .. }
        | Fault::Link { for_us: length, .. }
        | Fault::Partition { for_us: length, .. }
        | Fault::Pause { for_us: length, .. }
        | Fault::PutBack { down_us: length, .. }
        | Fault::Reborn { down_us: length, .. }
        | Fault::Rot { down_us: length, .. }
        | Fault::SectorSwap { down_us: length, .. }
        | Fault::SegmentLost { down_us: length, .. }
        | Fault::TimerStarvation { for_us: length, .. } => Some(length),
        Fault::Lie { for_us, .. } => for_us.as_mut(),
        Fault::ClockJump { .. }
        | Fault::Cloned { .. }
        | Fault::Comeback { .. }
        | Fault::Copied { .. }
        | Fault::DiskSwap { .. }
        | Fault::Forced { .. }
        | Fault::Restored { .. }
        | Fault::FaultyClient { .. }
        | Fault::Operator(_)
        | Fault::SnapshotRot { .. }
        | Fault::Wipe { .. } => None,
    }
}

/// Makes calls plainer: no sessions, one key instead of all or two.
pub(super) fn simplify_calls<S: Subject>(search: &mut Search<'_, S>) {
    search.tries(|script| {
        for call in &mut script.calls {
            call.what.retries = false;
        }
    });
    // With more calls than this nobody reads them one by one.
    const READ_MAX: usize = 50;
    if search.best.calls.len() > READ_MAX {
        return;
    }
    for place in 0..search.best.calls.len() {
        let Timed { what, .. } = &search.best.calls[place];
        let plainer = match what.call {
            Call::GetAll { linearizable } => Call::Get { key: 0, linearizable },
            Call::CompareAndPut { key, serial }
            | Call::PutBoth { first: key, serial, .. }
            | Call::PutIfSpan { key, serial, .. }
            | Call::Lock { key, serial, .. } => Call::Put { key, serial },
            _ => continue,
        };
        search.tries(|script| script.calls[place].what.call = plainer);
    }
}

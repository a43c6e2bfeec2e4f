//! Generates the non-Byzantine faults and operator actions of a PBFT script.

use synod_record::{CrashRetention, Fault, LinkState, OperatorAction, Timed};

use crate::FaultClass;
use crate::rng::ScriptRng;
use crate::swarm::SeedConfig;

/// Maximum number of episodes (groups of simultaneous faults) per fault class.
const EPISODES_MAX: [(FaultClass, u32); 7] = [
    (FaultClass::Clock, 2),
    (FaultClass::Crash, 6),
    (FaultClass::Disk, 3),
    (FaultClass::Links, 4),
    (FaultClass::Membership, 3),
    (FaultClass::Partition, 6),
    (FaultClass::Pause, 3),
];

const CRASH_MODES: [CrashRetention; 4] =
    [CrashRetention::All, CrashRetention::Nothing, CrashRetention::Nothing, CrashRetention::Prefix];

pub(super) fn faults(config: &SeedConfig, rng: &mut ScriptRng) -> Vec<Timed<Fault>> {
    let mut faults = Vec::new();
    for (class, max) in EPISODES_MAX.into_iter().filter(|(class, _)| config.is_enabled(*class)) {
        for _ in 0..rng.uniform_u32(1, max) {
            let at_us = rng.uniform(0, config.duration_us);
            let episode = episode(config, class, rng);
            faults.extend(episode.into_iter().map(|fault| Timed { at_us, item: fault }));
        }
    }
    if config.is_enabled(FaultClass::Crash) && rng.percent(40) {
        let at_us = if faults.is_empty() { 0 } else { rng.pick(&faults).at_us };
        faults.extend(crash_burst(config, at_us, rng));
    }
    faults
}

/// Generates many short crashes right after another fault, during view changes, roster changes or
/// state transfers.
fn crash_burst(config: &SeedConfig, from_us: u64, rng: &mut ScriptRng) -> Vec<Timed<Fault>> {
    let timeout_us = config.election_timeout_us;
    let (count, for_us) =
        (rng.log_uniform_u32(4, 32), rng.log_uniform(timeout_us / 4, 4 * timeout_us));
    let crash = |_| {
        let (member, down_us) =
            (rng.uniform_u32(1, config.members), rng.log_uniform(timeout_us / 256, timeout_us / 4));
        let fault = Fault::Crash { member, keep: *rng.pick(&CRASH_MODES), down_us };
        Timed { at_us: (from_us + rng.uniform(0, for_us)).min(config.duration_us), item: fault }
    };
    (0..count).map(crash).collect()
}

fn episode(config: &SeedConfig, class: FaultClass, rng: &mut ScriptRng) -> Vec<Fault> {
    let (timeout_us, initial_members) = (config.election_timeout_us, config.initial_members());
    let member = *rng.pick(&initial_members);
    let for_us = rng.log_uniform(timeout_us / 4, 8 * timeout_us);
    let count = if rng.percent(60) { 1 } else { rng.uniform_u32(1, config.members) };
    let targets = rng.sample(&initial_members, count as usize);
    match class {
        FaultClass::Clock => {
            let by_us = for_us.cast_signed() * rng.pick(&[-1, 1]);
            vec![Fault::ClockJump { member, by_us }]
        }
        FaultClass::Crash => {
            let crash = |member| {
                let keep = *rng.pick(&CRASH_MODES);
                Fault::Crash {
                    member,
                    keep,
                    down_us: rng.log_uniform(timeout_us / 64, 8 * timeout_us),
                }
            };
            targets.into_iter().map(crash).collect()
        }
        FaultClass::Disk => vec![Fault::DiskStuck { member, for_us }],
        FaultClass::Links => {
            let slow = LinkState::Slow { by_us: rng.log_uniform(timeout_us / 8, 2 * timeout_us) };
            let state = *rng.pick(&[LinkState::Clogged, LinkState::Cut, LinkState::Cut, slow]);
            let is_outward = rng.percent(50);
            let link = |other| {
                let (from, to) = if is_outward { (member, other) } else { (other, member) };
                Fault::Link { from, to, state, for_us }
            };
            let others =
                initial_members.into_iter().filter(|other| *other != member && rng.percent(70));
            others.map(link).collect()
        }
        FaultClass::Membership => {
            let changes = [
                OperatorAction::Add,
                OperatorAction::Rekey { member },
                OperatorAction::Remove { member },
            ];
            vec![Fault::Operator(rng.pick(&changes).clone())]
        }
        FaultClass::Partition => vec![Fault::Partition { groups: vec![targets], for_us }],
        _ => vec![Fault::Pause { member, for_us }],
    }
}

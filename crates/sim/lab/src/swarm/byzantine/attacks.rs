//! Generates the Byzantine behaviour of members and clients.

use synod_record::{ClientAttack, Fault, Lie, Timed};

use crate::FaultClass;
use crate::rng::ScriptRng;
use crate::swarm::SeedConfig;

const CLIENT_ATTACKS: [ClientAttack; 5] = [
    ClientAttack::FillerRequests,
    ClientAttack::Equivocate,
    ClientAttack::Forge,
    ClientAttack::FloodSessions,
    ClientAttack::SendToOneMember,
];

pub(super) fn faults(config: &SeedConfig, rng: &mut ScriptRng) -> Vec<Timed<Fault>> {
    if !config.is_enabled(FaultClass::Byzantine) {
        return Vec::new();
    }
    let byzantine_members = pick_byzantine_members(config, rng);
    let mut faults = Vec::new();
    for _ in 0..rng.uniform_u32(1, 4) {
        let at_us = if rng.percent(50) { 0 } else { rng.uniform(0, config.duration_us) };
        let for_us = rng
            .percent(25)
            .then(|| rng.log_uniform(config.election_timeout_us, 8 * config.election_timeout_us));
        let members = if rng.percent(65) {
            byzantine_members.clone()
        } else {
            vec![*rng.pick(&byzantine_members)]
        };
        for attack in pick_attacks(config, rng) {
            if matches!(attack, Lie::Censor { .. }) {
                faults.push(Timed {
                    at_us,
                    item: Fault::FaultyClient { attack: ClientAttack::FillerRequests },
                });
            }
            let make_fault = |member| Fault::Lie { member, lie: attack.clone(), for_us };
            faults.extend(members.iter().map(|member| Timed { at_us, item: make_fault(*member) }));
        }
    }
    // The Byzantine members may have helped only some members advance. Silence them at the end, so
    // that the honest members must converge alone.
    if rng.percent(30) {
        let (at_us, attack) = (config.duration_us, Lie::Silent { to: config.initial_members() });
        let make_fault = |member| Fault::Lie { member, lie: attack.clone(), for_us: None };
        faults.extend(
            byzantine_members.iter().map(|member| Timed { at_us, item: make_fault(*member) }),
        );
    }
    if rng.percent(15) {
        let at_us = rng.uniform(0, config.duration_us);
        faults.push(Timed {
            at_us,
            item: Fault::FaultyClient { attack: *rng.pick(&CLIENT_ATTACKS) },
        });
    }
    faults
}

/// Picks the Byzantine members: usually f, and usually among the first primaries, where they do the
/// most harm.
fn pick_byzantine_members(config: &SeedConfig, rng: &mut ScriptRng) -> Vec<u32> {
    let max = (config.members - 1) / 3;
    let count = if rng.percent(85) { max } else { rng.uniform_u32(1, max) };
    let candidates = if rng.percent(65) { count + 1 } else { config.members };
    rng.sample(&(1..=candidates).collect::<Vec<_>>(), count as usize)
}

/// Picks one attack, or several that only work together.
fn pick_attacks(config: &SeedConfig, rng: &mut ScriptRng) -> Vec<Lie> {
    let timeout_us = config.election_timeout_us;
    let initial_members = config.initial_members();
    let target_count = rng.uniform_u32(1, config.members / 2 + 1);
    let to = rng.sample(&initial_members, target_count as usize);
    match rng.uniform_u32(0, 30) {
        0 => vec![Lie::WrongStatus],
        1 => vec![Lie::Censor { client: rng.uniform_u32(0, config.clients - 1) }],
        2 => vec![Lie::DemandViewChange],
        3 => vec![Lie::Delay { by_us: timeout_us * rng.uniform(30, 95) / 100 }],
        4..=6 => vec![Lie::Equivocate { to }],
        7 => vec![Lie::Flood],
        8 => vec![Lie::CorruptBytes],
        9 => vec![Lie::Impersonate],
        10 => vec![Lie::ForgeRequests],
        11 => vec![Lie::SkipSequences { by: *rng.pick(&[1, 3, 8, 11, 12, 16, 1 << 60, u64::MAX]) }],
        12 => {
            vec![Lie::FutureTimestamps { by_us: rng.log_uniform(timeout_us, 1_000 * timeout_us) }]
        }
        13 => vec![Lie::WrongDigest],
        14 => vec![Lie::RepeatRequests],
        15 => vec![Lie::Replay],
        16 => vec![Lie::Silent { to: initial_members }],
        17 => vec![Lie::Silent { to }],
        18 => vec![Lie::Silent { to }, Lie::WithholdCommits],
        19..=21 => {
            let period_us = rng.log_uniform(timeout_us / 4, 8 * timeout_us);
            vec![Lie::Twins { period_us, is_blank: rng.percent(30) }]
        }
        22 => vec![Lie::ProposeOutOfTurn],
        23 | 24 => vec![Lie::WrongCertificates],
        25 | 26 => vec![Lie::DemandViewChange, Lie::WrongNewView],
        27 => vec![Lie::WrongReplies],
        28 => vec![Lie::WrongStatus, Lie::WrongSnapshots],
        29 => vec![Lie::DemandViewChange, Lie::WrongViewChange],
        _ => vec![Lie::DemandViewChange, Lie::WithholdPrepares, Lie::WrongViewChange],
    }
}

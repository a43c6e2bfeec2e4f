//! Faults of members, disks, clocks and links, and operators.

use synod_base::Xoshiro256;
use synod_record::{
    ConsensusProtocol, CrashRetention, Fault, LinkState, OperatorAction, RunMode, Script, Timed,
};

use crate::scripts::{calm, with_calls, with_fault};
use crate::store::played;

fn keep(dice: &mut Xoshiro256) -> CrashRetention {
    [CrashRetention::All, CrashRetention::Nothing, CrashRetention::Prefix, CrashRetention::Subset]
        [usize::try_from(dice.below(4)).expect("few")]
}

/// A fault of some kind.
fn fault(dice: &mut Xoshiro256, members: u32) -> Fault {
    let mut any = || 1 + u32::try_from(dice.below(u64::from(members))).expect("few");
    let (member, other) = (any(), any());
    let for_us = 20_000 + dice.below(300_000);
    match dice.below(21) {
        0 => Fault::ClockJump { member, by_us: 5_000_000 - 1_000_000 * for_us.cast_signed() % 10 },
        1..5 => Fault::Crash { member, keep: keep(dice), down_us: for_us },
        5 => Fault::DiskStuck { member, for_us },
        6 => Fault::DiskSyncError { member, down_us: for_us, is_kept: false },
        7 => Fault::DiskFull { member, for_us, spared: 0 },
        8 => Fault::Link { from: member, to: other, state: LinkState::Cut, for_us },
        9 => Fault::Link { from: member, to: other, state: LinkState::Clogged, for_us },
        10 => {
            Fault::Link { from: member, to: other, state: LinkState::Slow { by_us: 9000 }, for_us }
        }
        11 => Fault::Pause { member, for_us },
        12..14 => Fault::Partition { groups: vec![vec![member, other]], for_us },
        14..16 => Fault::Rot { member, place: for_us, down_us: for_us, is_unreadable: false },
        16 => Fault::SectorSwap {
            member,
            place: for_us,
            is_lost: dice.chance(500_000),
            down_us: for_us,
        },
        17 => Fault::TimerStarvation { member, late_us: 50_000, for_us },
        18 => Fault::Operator(OperatorAction::Transfer { to: Some(other) }),
        19 => Fault::Operator(OperatorAction::Snapshot { member }),
        _ => Fault::Operator(OperatorAction::Restart { member }),
    }
}

fn rough(seed: u64, members: u32) -> Script {
    let mut script = calm(ConsensusProtocol::Raft, members, 4, seed);
    script.duration_us = 4_000_000;
    if seed.is_multiple_of(3) {
        script.network.loss_ppm = 50_000;
        script.network.duplicate_ppm = 50_000;
        script.network.replay_ppm = 20_000;
    }
    let mut script = with_calls(script, 150);
    let mut dice = Xoshiro256::new(seed ^ 0xfa);
    for at in 0..12 {
        let what = fault(&mut dice, members);
        script.faults.push(Timed { at_us: 500_000 + at * 280_000, item: what });
    }
    script
}

#[test]
fn a_cluster_survives_faults_of_all_kinds_and_converges() {
    let (mut crashed, mut damaged) = (0, 0);
    for seed in 0..60 {
        let (run, witness) = played(&rough(seed, 3 + 2 * u32::from(seed % 2 == 0)));
        assert!(run.end.converged, "seed {seed}");
        assert_eq!(witness.returned, 150);
        let first = &run.end.members[0];
        assert!(run.end.members.iter().all(|at| at.digest == first.digest));
        crashed += witness.crashed;
        damaged += run.stats.damages;
    }
    assert!(crashed > 100 && damaged > 10, "{crashed} {damaged}");
}

#[test]
fn a_core_makes_progress_after_faults() {
    for seed in 0..40 {
        let mut script = rough(seed, 5);
        script.mode = RunMode::Liveness;
        let (run, witness) = played(&script);
        assert!(run.end.converged);
        assert_eq!(witness.returned, witness.invoked);
    }
}

#[test]
fn the_same_faults_give_the_same_run() {
    for seed in 0..10 {
        let script = rough(seed, 3);
        assert_eq!(played(&script).0.trace_hash, played(&script).0.trace_hash);
    }
}

#[test]
fn operators_change_who_belongs() {
    for seed in 0..10 {
        let mut script = calm(ConsensusProtocol::Raft, 3, 4, seed);
        script.duration_us = 5_000_000;
        let script = with_calls(script, 200);
        let script = with_fault(script, 600_000, Fault::Operator(OperatorAction::Add));
        let script =
            with_fault(script, 1_500_000, Fault::Operator(OperatorAction::Remove { member: 1 }));
        let script = with_fault(script, 2_500_000, Fault::Wipe { member: 2 });
        let voters = vec![3, 4, 6, 7];
        let script =
            with_fault(script, 4_000_000, Fault::Operator(OperatorAction::Replace { voters }));
        let (run, witness) = played(&script);
        assert!(run.end.converged);
        assert_eq!(run.stats.skipped, 0);
        assert!(witness.lost >= 2, "{}", witness.lost);
        let voters: Vec<u64> = run.end.voters.iter().map(|voter| voter.get()).collect();
        assert_eq!(voters, [3, 4, 6, 7], "seed {seed}");
        assert_eq!(run.end.members.len(), voters.len());
    }
}

#[test]
fn a_sole_voter_with_damage_does_not_start() {
    let mut refused = 0;
    for seed in 0..20 {
        let script = with_calls(calm(ConsensusProtocol::Raft, 1, 2, seed), 60);
        let rot = Fault::Rot { member: 1, place: seed, down_us: 10_000, is_unreadable: false };
        let (run, _) = played(&with_fault(script, 900_000, rot));
        assert_eq!(run.stats.damages, 1);
        refused += u32::from(!run.end.converged);
    }
    assert!(refused > 10, "{refused}");
}

#[test]
fn entries_rot_on_a_majority_while_the_leader_has_them() {
    let mut majorities = 0;
    for seed in 0..20 {
        let mut script = with_calls(calm(ConsensusProtocol::Raft, 3, 2, seed), 100);
        script.duration_us = 4_000_000;
        for member in 1..=3 {
            // Down for so long that none is repaired before the next is hit.
            let rot = Fault::Rot { member, place: seed, down_us: 2_000_000, is_unreadable: false };
            script = with_fault(script, 1_000_000 + u64::from(member) * 1000, rot);
        }
        let (run, _) = played(&script);
        assert!(run.end.converged, "seed {seed}");
        majorities += u32::from(run.stats.damages > 1);
    }
    assert!(majorities > 3, "{majorities}");
}

#[test]
fn swapped_disks_are_noticed() {
    let mut script = with_calls(calm(ConsensusProtocol::Raft, 3, 2, 1), 60);
    script.duration_us = 2_000_000;
    for member in [1, 2] {
        let crash = Fault::Crash { member, keep: CrashRetention::All, down_us: 50_000 };
        script = with_fault(script, 800_000, crash);
    }
    let script = with_fault(script, 810_000, Fault::DiskSwap { first: 1, second: 2 });
    let (run, witness) = played(&script);
    assert!(run.end.converged);
    assert_eq!(run.stats.skipped, 0);
    assert_eq!(witness.returned, 60);
}

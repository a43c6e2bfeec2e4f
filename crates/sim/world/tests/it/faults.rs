//! Tests member, disk, clock and link faults, and operator actions.

use synod_base::Xoshiro256;
use synod_record::{
    ConsensusProtocol, CrashRetention, Fault, LinkState, OperatorAction, RunMode, Script, Timed,
};

use crate::scripts::{base_script, with_calls, with_fault};
use crate::store::run_checked;

fn random_retention(rng: &mut Xoshiro256) -> CrashRetention {
    [CrashRetention::All, CrashRetention::Nothing, CrashRetention::Prefix, CrashRetention::Subset]
        [usize::try_from(rng.below(4)).expect("value is small")]
}

fn random_fault(rng: &mut Xoshiro256, members: u32) -> Fault {
    let mut random_member =
        || 1 + u32::try_from(rng.below(u64::from(members))).expect("value is small");
    let (member, other) = (random_member(), random_member());
    let for_us = 20_000 + rng.below(300_000);
    match rng.below(21) {
        0 => Fault::ClockJump { member, by_us: 5_000_000 - 1_000_000 * for_us.cast_signed() % 10 },
        1..5 => Fault::Crash { member, keep: random_retention(rng), down_us: for_us },
        5 => Fault::DiskStuck { member, for_us },
        6 => Fault::DiskSyncError { member, down_us: for_us, keeps_pages: false },
        7 => Fault::DiskFull { member, for_us, allowed_ops: 0 },
        8 => Fault::Link { from: member, to: other, state: LinkState::Cut, for_us },
        9 => Fault::Link { from: member, to: other, state: LinkState::Clogged, for_us },
        10 => {
            Fault::Link { from: member, to: other, state: LinkState::Slow { by_us: 9000 }, for_us }
        }
        11 => Fault::Pause { member, for_us },
        12..14 => Fault::Partition { groups: vec![vec![member, other]], for_us },
        14..16 => {
            Fault::BitRot { member, site_seed: for_us, down_us: for_us, is_unreadable: false }
        }
        16 => Fault::SectorSwap {
            member,
            site_seed: for_us,
            is_lost: rng.chance(500_000),
            down_us: for_us,
        },
        17 => Fault::TimerStarvation { member, late_us: 50_000, for_us },
        18 => Fault::Operator(OperatorAction::Transfer { to: Some(other) }),
        19 => Fault::Operator(OperatorAction::Snapshot { member }),
        _ => Fault::Operator(OperatorAction::Restart { member }),
    }
}

fn faulty_script(seed: u64, members: u32) -> Script {
    let mut script = base_script(ConsensusProtocol::Raft, members, 4, seed);
    script.duration_us = 4_000_000;
    if seed.is_multiple_of(3) {
        script.network.loss_ppm = 50_000;
        script.network.duplicate_ppm = 50_000;
        script.network.replay_ppm = 20_000;
    }
    let mut script = with_calls(script, 150);
    let mut rng = Xoshiro256::new(seed ^ 0xfa);
    for index in 0..12 {
        let fault = random_fault(&mut rng, members);
        script.faults.push(Timed { at_us: 500_000 + index * 280_000, item: fault });
    }
    script
}

#[test]
fn converges_after_mixed_faults() {
    let (mut crashed, mut damaged) = (0, 0);
    for seed in 0..60 {
        let (run, observer) = run_checked(&faulty_script(seed, 3 + 2 * u32::from(seed % 2 == 0)));
        assert!(run.end.converged, "seed {seed}");
        assert_eq!(observer.calls_returned, 150);
        let first = &run.end.members[0];
        assert!(run.end.members.iter().all(|member| member.digest == first.digest));
        crashed += observer.crashes;
        damaged += run.stats.damages;
    }
    assert!(crashed > 100 && damaged > 10, "{crashed} {damaged}");
}

#[test]
fn core_quorum_progresses_after_faults() {
    for seed in 0..40 {
        let mut script = faulty_script(seed, 5);
        script.mode = RunMode::Liveness;
        let (run, observer) = run_checked(&script);
        assert!(run.end.converged);
        assert_eq!(observer.calls_returned, observer.calls_invoked);
    }
}

#[test]
fn faults_are_deterministic() {
    for seed in 0..10 {
        let script = faulty_script(seed, 3);
        assert_eq!(run_checked(&script).0.trace_hash, run_checked(&script).0.trace_hash);
    }
}

#[test]
fn operator_changes_membership() {
    for seed in 0..10 {
        let mut script = base_script(ConsensusProtocol::Raft, 3, 4, seed);
        script.duration_us = 5_000_000;
        let script = with_calls(script, 200);
        let script = with_fault(script, 600_000, Fault::Operator(OperatorAction::Add));
        let script =
            with_fault(script, 1_500_000, Fault::Operator(OperatorAction::Remove { member: 1 }));
        let script = with_fault(script, 2_500_000, Fault::Wipe { member: 2 });
        let voters = vec![3, 4, 6, 7];
        let script =
            with_fault(script, 4_000_000, Fault::Operator(OperatorAction::Replace { voters }));
        let (run, observer) = run_checked(&script);
        assert!(run.end.converged);
        assert_eq!(run.stats.skipped_faults, 0);
        assert!(observer.members_lost >= 2, "{}", observer.members_lost);
        let voters: Vec<u64> = run.end.voters.iter().map(|voter| voter.get()).collect();
        assert_eq!(voters, [3, 4, 6, 7], "seed {seed}");
        assert_eq!(run.end.members.len(), voters.len());
    }
}

#[test]
fn damaged_sole_voter_refuses_to_start() {
    let mut refused = 0;
    for seed in 0..20 {
        let script = with_calls(base_script(ConsensusProtocol::Raft, 1, 2, seed), 60);
        let rot =
            Fault::BitRot { member: 1, site_seed: seed, down_us: 10_000, is_unreadable: false };
        let (run, _) = run_checked(&with_fault(script, 900_000, rot));
        assert_eq!(run.stats.damages, 1);
        refused += u32::from(!run.end.converged);
    }
    assert!(refused > 10, "{refused}");
}

#[test]
fn leader_repairs_corrupt_majority() {
    let mut corrupt_majority_runs = 0;
    for seed in 0..20 {
        let mut script = with_calls(base_script(ConsensusProtocol::Raft, 3, 2, seed), 100);
        script.duration_us = 4_000_000;
        for member in 1..=3 {
            // The downtime is long enough that no member is repaired before the next is damaged.
            let rot =
                Fault::BitRot { member, site_seed: seed, down_us: 2_000_000, is_unreadable: false };
            script = with_fault(script, 1_000_000 + u64::from(member) * 1000, rot);
        }
        let (run, _) = run_checked(&script);
        assert!(run.end.converged, "seed {seed}");
        corrupt_majority_runs += u32::from(run.stats.damages > 1);
    }
    assert!(corrupt_majority_runs > 3, "{corrupt_majority_runs}");
}

#[test]
fn detects_swapped_disks() {
    let mut script = with_calls(base_script(ConsensusProtocol::Raft, 3, 2, 1), 60);
    script.duration_us = 2_000_000;
    for member in [1, 2] {
        let crash = Fault::Crash { member, keep: CrashRetention::All, down_us: 50_000 };
        script = with_fault(script, 800_000, crash);
    }
    let script = with_fault(script, 810_000, Fault::DiskSwap { first: 1, second: 2 });
    let (run, observer) = run_checked(&script);
    assert!(run.end.converged);
    assert_eq!(run.stats.skipped_faults, 0);
    assert_eq!(observer.calls_returned, 60);
}

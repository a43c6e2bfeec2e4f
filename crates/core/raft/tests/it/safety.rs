//! Randomized simulations that inject faults, heal them, and check that the cluster converges.

use std::time::Duration;

use synod_base::{MemberId, Xoshiro256};
use synod_raft::{MembershipChange, Raft};

use crate::simulation::{MessageFaultRates, RaftSimulation, member};

const SEEDS: u64 = 100;

/// The cluster size, and the faults to inject besides link failures and crashes.
#[derive(Clone, Copy)]
struct SafetyParams {
    voters: u64,
    spares: u64,
    changes_membership: bool,
    corrupts_logs: bool,
}

fn pick(rng: &mut Xoshiro256, ids: &[MemberId]) -> MemberId {
    ids[usize::try_from(rng.below(ids.len() as u64)).expect("fits in usize")]
}

fn random_change(
    rng: &mut Xoshiro256,
    cluster: &RaftSimulation,
    leader: MemberId,
) -> MembershipChange {
    let target = pick(rng, &cluster.ids());
    let membership = cluster.raft(leader).expect("leader is running").membership();
    if membership.learners().contains(&target) {
        MembershipChange::Promote(target)
    } else if !membership.is_voter(target) {
        MembershipChange::AddLearner(target)
    } else if rng.chance(500_000) && membership.voters().len() > 2 {
        MembershipChange::Remove(target)
    } else {
        let mut voters = membership.voters().to_vec();
        voters.retain(|voter| *voter != target || membership.voters().len() <= 2);
        voters.push(pick(rng, &cluster.ids()));
        MembershipChange::Replace { voters }
    }
}

/// Injects random faults, heals the cluster, and asserts that it converges.
fn run_seed(seed: u64, params: SafetyParams) -> RaftSimulation {
    let mut rng = Xoshiro256::new(seed ^ 0x5eed);
    let mut cluster = RaftSimulation::new(seed, params.voters, params.spares);
    cluster.faults = MessageFaultRates {
        loss: u32::try_from(rng.below(150_000)).expect("fits in u32"),
        duplicate: u32::try_from(rng.below(150_000)).expect("fits in u32"),
        reorder: u32::try_from(rng.below(200_000)).expect("fits in u32"),
    };
    for round in 0..60 {
        let ids = cluster.ids();
        for number in 0..rng.below(6) {
            let to = pick(&mut rng, &ids);
            cluster.propose(to, &format!("{round}.{number}"));
        }
        let (one, other) = (pick(&mut rng, &ids), pick(&mut rng, &ids));
        match rng.below(16) {
            0 => cluster.crash(one),
            1 => {
                if params.corrupts_logs && !cluster.has_corrupt_log() && rng.chance(500_000) {
                    cluster.crash(one);
                    cluster.corrupt_log(one);
                }
            }
            2 | 3 => cluster.start_all(),
            4 => cluster.isolate(one),
            5 => cluster.cut_link(one, other),
            6 | 7 => cluster.heal(),
            8 | 9 => cluster.create_snapshot(one),
            10..=12 => cluster.read(one),
            13 => {
                if let Some(leader) = cluster.leader() {
                    cluster.transfer(leader, rng.chance(500_000).then_some(one));
                }
            }
            _ => {
                if params.changes_membership
                    && let Some(leader) = cluster.leader()
                {
                    let change = random_change(&mut rng, &cluster, leader);
                    cluster.change_membership(leader, change);
                }
            }
        }
        cluster.run(Duration::from_micros(rng.below(400_000)));
    }
    cluster.faults = MessageFaultRates::NONE;
    cluster.heal();
    cluster.start_all();
    cluster.run(Duration::from_secs(15));
    let leader = cluster.leader().unwrap_or_else(|| panic!("seed {seed}: no leader"));
    for number in 0..5 {
        cluster.propose(leader, &format!("last {number}"));
        cluster.read(leader);
    }
    for id in cluster.ids() {
        if cluster.raft(id).is_some_and(|raft| raft.status().needs_snapshot) {
            cluster.create_snapshot(id);
        }
    }
    cluster.run(Duration::from_secs(10));
    let status = cluster.raft(leader).map(Raft::status).expect("member is running");
    assert!(status.is_confirmed_leader, "seed {seed}: the leader is still the leader");
    assert_eq!(cluster.pending_proposals(), 0, "seed {seed}: every proposal completes");
    assert_eq!(
        status.last.index.get(),
        cluster.committed_count() as u64,
        "seed {seed}: the whole log is committed"
    );
    let members: Vec<MemberId> =
        cluster.raft(leader).expect("member is running").membership().members().collect();
    for id in members {
        assert_eq!(cluster.applied(id), status.commit, "seed {seed}: member {id} has caught up");
        assert_eq!(cluster.digest(id), cluster.digest(leader), "seed {seed}: member {id} agrees");
    }
    cluster
}

/// Returns the total numbers of reads, installed snapshots, membership changes and transfers.
fn run_all_seeds(params: SafetyParams) -> (u64, u64, u64, u64) {
    let mut sums = (0, 0, 0, 0);
    for seed in 0..SEEDS {
        let cluster = run_seed(seed, params);
        sums.0 += cluster.reads_completed;
        sums.1 += cluster.snapshots_installed;
        sums.2 += cluster.changes_completed;
        sums.3 += cluster.transfers_completed;
    }
    sums
}

#[test]
fn three_members_survive_crashes_and_partitions() {
    let params =
        SafetyParams { voters: 3, spares: 0, changes_membership: false, corrupts_logs: false };
    let (reads, snapshots, _, transfers) = run_all_seeds(params);
    assert!(reads > SEEDS && snapshots > 0 && transfers > 0, "{reads} {snapshots} {transfers}");
}

#[test]
fn five_members_survive_crashes_and_partitions() {
    let params =
        SafetyParams { voters: 5, spares: 0, changes_membership: false, corrupts_logs: false };
    run_all_seeds(params);
}

#[test]
fn changes_membership_under_faults() {
    let params =
        SafetyParams { voters: 3, spares: 2, changes_membership: true, corrupts_logs: false };
    let (_, _, changes, _) = run_all_seeds(params);
    assert!(changes > SEEDS / 4, "{changes}");
}

#[test]
fn survives_one_corrupt_log() {
    let params =
        SafetyParams { voters: 3, spares: 0, changes_membership: false, corrupts_logs: true };
    run_all_seeds(params);
}

#[test]
fn grows_from_one_member() {
    let params =
        SafetyParams { voters: 1, spares: 3, changes_membership: true, corrupts_logs: false };
    let (_, snapshots, changes, _) = run_all_seeds(params);
    assert!(snapshots > 0 && changes > SEEDS / 4, "{snapshots} {changes}");
}

#[test]
fn single_member_serves_writes_and_reads() {
    let mut cluster = RaftSimulation::new(1, 1, 0);
    cluster.propose(member(1), "alone");
    cluster.read(member(1));
    cluster.run(Duration::from_millis(50));
    assert_eq!((cluster.committed_count(), cluster.reads_completed), (2, 1));
}

//! Random worlds: everything fails, then everything heals.

use std::time::Duration;

use synod_base::{MemberId, Xoshiro256};
use synod_raft::{MembershipChange, Raft};

use crate::network::{Faults, World, member};

const SEEDS: u64 = 100;

/// What a run may do besides failing links and crashes.
#[derive(Clone, Copy)]
struct Plan {
    voters: u64,
    others: u64,
    changes: bool,
    damages: bool,
}

fn pick(random: &mut Xoshiro256, ids: &[MemberId]) -> MemberId {
    ids[usize::try_from(random.below(ids.len() as u64)).expect("small")]
}

fn change(random: &mut Xoshiro256, world: &World, leader: MemberId) -> MembershipChange {
    let target = pick(random, &world.ids());
    let membership = world.raft(leader).expect("it leads").membership();
    if membership.learners().contains(&target) {
        MembershipChange::Promote(target)
    } else if !membership.is_voter(target) {
        MembershipChange::AddLearner(target)
    } else if random.chance(500_000) && membership.voters().len() > 2 {
        MembershipChange::Remove(target)
    } else {
        let mut voters = membership.voters().to_vec();
        voters.retain(|voter| *voter != target || membership.voters().len() <= 2);
        voters.push(pick(random, &world.ids()));
        MembershipChange::Replace { voters }
    }
}

/// Lets a world go wrong for a while, heals it, and expects it to agree again.
fn live_through(seed: u64, plan: Plan) -> World {
    let mut random = Xoshiro256::new(seed ^ 0x5eed);
    let mut world = World::new(seed, plan.voters, plan.others);
    world.faults = Faults {
        loss: u32::try_from(random.below(150_000)).expect("small"),
        repeat: u32::try_from(random.below(150_000)).expect("small"),
        reorder: u32::try_from(random.below(200_000)).expect("small"),
    };
    for round in 0..60 {
        let ids = world.ids();
        for number in 0..random.below(6) {
            let to = pick(&mut random, &ids);
            world.propose(to, &format!("{round}.{number}"));
        }
        let (one, other) = (pick(&mut random, &ids), pick(&mut random, &ids));
        match random.below(16) {
            0 => world.crash(one),
            1 => {
                if plan.damages && !world.anyone_damaged() && random.chance(500_000) {
                    world.crash(one);
                    world.damage(one);
                }
            }
            2 | 3 => world.start_all(),
            4 => world.isolate(one),
            5 => world.cut(one, other),
            6 | 7 => world.heal(),
            8 | 9 => world.cut_snapshot(one),
            10..=12 => world.read(one),
            13 => {
                if let Some(leader) = world.leader() {
                    world.transfer(leader, random.chance(500_000).then_some(one));
                }
            }
            _ => {
                if plan.changes
                    && let Some(leader) = world.leader()
                {
                    let change = change(&mut random, &world, leader);
                    world.change(leader, change);
                }
            }
        }
        world.run(Duration::from_micros(random.below(400_000)));
    }
    world.faults = Faults::NONE;
    world.heal();
    world.start_all();
    world.run(Duration::from_secs(15));
    let leader = world.leader().unwrap_or_else(|| panic!("seed {seed}: nobody leads"));
    for number in 0..5 {
        world.propose(leader, &format!("last {number}"));
        world.read(leader);
    }
    for id in world.ids() {
        if world.raft(id).is_some_and(|raft| raft.status().wants_snapshot) {
            world.cut_snapshot(id);
        }
    }
    world.run(Duration::from_secs(10));
    let status = world.raft(leader).map(Raft::status).expect("it runs");
    assert!(status.has_authority, "seed {seed}: the leader is still the leader");
    assert_eq!(world.unanswered(), 0, "seed {seed}: whoever proposes is answered");
    assert_eq!(status.last.index.get(), world.committed() as u64, "seed {seed}: all is committed");
    let everyone: Vec<MemberId> =
        world.raft(leader).expect("it runs").membership().members().collect();
    for id in everyone {
        assert_eq!(world.applied(id), status.commit, "seed {seed}: member {id} has caught up");
        assert_eq!(world.digest(id), world.digest(leader), "seed {seed}: member {id} agrees");
    }
    world
}

fn live_through_all(plan: Plan) -> (u64, u64, u64, u64) {
    let mut sums = (0, 0, 0, 0);
    for seed in 0..SEEDS {
        let world = live_through(seed, plan);
        sums.0 += world.reads_answered;
        sums.1 += world.snapshots_installed;
        sums.2 += world.changed;
        sums.3 += world.transferred;
    }
    sums
}

#[test]
fn three_members_agree_through_crashes_and_partitions() {
    let plan = Plan { voters: 3, others: 0, changes: false, damages: false };
    let (reads, snapshots, _, transfers) = live_through_all(plan);
    assert!(reads > SEEDS && snapshots > 0 && transfers > 0, "{reads} {snapshots} {transfers}");
}

#[test]
fn five_members_agree_through_crashes_and_partitions() {
    let plan = Plan { voters: 5, others: 0, changes: false, damages: false };
    live_through_all(plan);
}

#[test]
fn members_come_and_go_while_everything_fails() {
    let plan = Plan { voters: 3, others: 2, changes: true, damages: false };
    let (_, _, changes, _) = live_through_all(plan);
    assert!(changes > SEEDS / 4, "{changes}");
}

#[test]
fn a_disk_that_lost_entries_loses_none_for_the_cluster() {
    let plan = Plan { voters: 3, others: 0, changes: false, damages: true };
    live_through_all(plan);
}

#[test]
fn a_cluster_grows_from_one_member() {
    let plan = Plan { voters: 1, others: 3, changes: true, damages: false };
    let (_, snapshots, changes, _) = live_through_all(plan);
    assert!(snapshots > 0 && changes > SEEDS / 4, "{snapshots} {changes}");
}

#[test]
fn one_member_needs_nobody() {
    let mut world = World::new(1, 1, 0);
    world.propose(member(1), "alone");
    world.read(member(1));
    world.run(Duration::from_millis(50));
    assert_eq!((world.committed(), world.reads_answered), (2, 1));
}

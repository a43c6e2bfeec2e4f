//! Feature levels: members of two releases in one cluster, and no entry that one of them can't read.

use synod_base::Revision;
use synod_keyspace::{Command, Error as Refusal};
use synod_replica::{Error, MachineResponse};

use crate::cluster::{Cluster, group, member};
use crate::world::{SYNOD, put};

const PAST: Revision = Revision::new(1000);

/// A command that the second level brought.
fn newer() -> Command {
    Command::SkipRevisions { keyspace: SYNOD, past: PAST }
}

fn too_new(answer: &Result<MachineResponse, Error>) -> bool {
    matches!(answer, Err(Error::Rejected(Refusal::FeatureLevel { needed: 2, level: 1 })))
}

#[test]
fn no_member_proposes_what_the_level_does_not_allow() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("k", "v"));
    cluster.converge();
    let last = cluster.replica(member(1)).applied();
    for id in cluster.up() {
        let token = cluster.propose(id, newer());
        let answer = cluster.answer(token);
        assert!(too_new(&answer), "{answer:?}");
        let told = answer.expect_err("refused").to_string();
        assert!(told.contains("needs feature level 2, and the cluster has 1"), "{told}");
    }
    cluster.converge();
    assert_eq!(cluster.replica(member(1)).applied(), last, "nothing came into the log");
}

/// It might be right; but only what has been applied is known to be before it in every log.
#[test]
fn a_member_that_has_not_heard_of_the_level_does_not_use_it() {
    let mut cluster = Cluster::new(3, group());
    let leader = cluster.elect();
    cluster.converge();
    let late = cluster.up().into_iter().find(|id| *id != leader).expect("there are three");
    cluster.cut(late);
    cluster.apply(Command::RaiseFeatures { level: 2 });
    let token = cluster.propose(late, newer());
    let answer = cluster.answer(token);
    assert!(too_new(&answer), "{answer:?}");
    cluster.heal();
    cluster.converge();
    let token = cluster.propose(late, newer());
    assert!(matches!(cluster.answer(token), Ok(MachineResponse::Applied(_))));
}

#[test]
fn what_was_handed_to_a_lost_leader_is_still_allowed_under_the_next() {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(Command::RaiseFeatures { level: 2 });
    cluster.converge();
    let leader = cluster.elect();
    let other = cluster.up().into_iter().find(|id| *id != leader).expect("there are three");
    cluster.cut(leader);
    let token = cluster.propose(other, newer());
    assert!(matches!(cluster.answer(token), Ok(MachineResponse::Applied(_))));
    assert_ne!(cluster.elect(), leader);
    cluster.heal();
    cluster.converge();
    for id in cluster.up() {
        let revision = cluster.replica(id).keyspaces().revision(SYNOD).expect("it is there");
        assert!(revision > PAST, "{revision} on {id}");
    }
}

/// One member after the other gets the new release, in a cluster that is in use.
#[test]
fn members_of_two_releases_work_together_until_the_level_rises() {
    let mut cluster = Cluster::new(3, group());
    cluster.install(1);
    for number in 1..=3 {
        cluster.crash(member(number));
        cluster.start(member(number)).expect("intact");
    }
    for number in 1..=3 {
        cluster.install(2);
        cluster.crash(member(number));
        cluster.start(member(number)).expect("intact");
        cluster.elect();
        // What old members hand on, new leaders take, and the other way round.
        for id in cluster.up() {
            let token = cluster.propose(id, put("k", &format!("{id} in round {number}")));
            assert!(matches!(cluster.answer(token), Ok(MachineResponse::Applied(_))));
        }
        cluster.converge();
    }
    // One goes back, too late: it keeps its data and says what it needs.
    cluster.install(1);
    cluster.crash(member(3));
    cluster.start(member(3)).expect("the level has not risen yet");
    let token = cluster.propose(member(3), Command::RaiseFeatures { level: 2 });
    let answer = cluster.answer(token);
    assert!(matches!(answer, Err(Error::Unknown { .. })), "{answer:?}");
    let reason = cluster.node(member(3)).halted.clone().expect("it said why");
    assert!(reason.contains("has feature level 2, and this release understands 1"), "{reason}");
    cluster.install(2);
    cluster.crash(member(3));
    cluster.start(member(3)).expect("intact");
    cluster.apply(newer());
    cluster.converge();
}

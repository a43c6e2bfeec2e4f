//! A member that is too far behind for the log gets a snapshot, whatever happens on the way.

use std::time::Duration;

use synod_base::{MemberId, Revision};
use synod_keyspace::{Command, HistoryBudget, KeyRange};
use synod_replica::{
    DiskLane, Error, Input, MachineResponse, Membership, MembershipChange, Options, WatchId,
};
use synod_wal::FileName;

use crate::cluster::{Cluster, group, member};
use crate::world::{SYNOD, put};

/// A cluster whose member `laggard` is cut off and needs a snapshot to catch up.
fn behind() -> (Cluster, MemberId, MemberId) {
    let mut cluster = Cluster::new(3, group());
    cluster.apply(put("before", "x"));
    cluster.converge();
    let leader = cluster.elect();
    let laggard = cluster.up().into_iter().find(|id| *id != leader).expect("there are three");
    cluster.cut(laggard);
    for n in 0..60 {
        cluster.apply(put(&format!("key-{}", n % 20), &format!("value {n}")));
    }
    cluster.snapshot(leader);
    for n in 0..5 {
        cluster.apply(put("after", &n.to_string()));
    }
    assert!(cluster.replica(leader).status().first_retained > cluster.replica(laggard).applied());
    (cluster, leader, laggard)
}

#[test]
fn a_laggard_is_sent_a_snapshot_and_goes_on_from_it() {
    let (mut cluster, leader, laggard) = behind();
    assert_eq!(cluster.elect(), leader);
    cluster.heal();
    cluster.converge();
    assert_eq!(cluster.snapshots(laggard), cluster.snapshots(leader));
    let content = |cluster: &mut Cluster, id, file| cluster.node(id).disk.content(file);
    let file = cluster.snapshots(leader)[0];
    assert_eq!(content(&mut cluster, laggard, file), content(&mut cluster, leader, file));
    assert_eq!(cluster.value(laggard, "key-7").as_deref(), Some("value 47"));
    let drafts: Vec<FileName> = cluster.node(laggard).disk.files();
    assert!(drafts.iter().all(|file| !file.is_draft()), "{drafts:?}");

    // It starts from what it was sent, and can hand it on.
    cluster.crash(laggard);
    cluster.start(laggard).expect("intact");
    assert!(cluster.replica(laggard).recovery_report().snapshot.get() > 60);
    cluster.converge();
}

#[test]
fn a_new_member_is_brought_up_by_a_snapshot() {
    let (mut cluster, leader, _) = behind();
    cluster.heal();
    let new = member(4);
    cluster.add(new, &Membership::default());
    let change = MembershipChange::AddLearner(new);
    assert_eq!(cluster.change(leader, change), Ok(MachineResponse::MembershipChanged));
    cluster.converge();
    assert_eq!(cluster.value(new, "key-7").as_deref(), Some("value 47"));
    cluster.crash(new);
    cluster.start(new).expect("intact");
    cluster.converge();
    assert!(cluster.replica(new).raft().membership().learners().contains(&new));
}

/// E4, etcd #20650: what else the member did while it took over a snapshot spoiled the data.
#[test]
fn a_crash_after_any_disk_job_of_a_transfer_is_recovered_from() {
    for stop in 0.. {
        let (mut cluster, _, laggard) = behind();
        cluster.heal();
        let mut jobs = 0;
        let is_over = |cluster: &Cluster| {
            cluster.snapshots(laggard).len() == 1
                && cluster.replica(laggard).applied().get() > 60
                && !cluster.has_jobs(laggard)
        };
        cluster.stalled.insert(laggard);
        while jobs < stop && !is_over(&cluster) {
            cluster.stalled.clear();
            jobs += usize::from(cluster.disk_step(laggard));
            cluster.stalled.insert(laggard);
            cluster.round();
        }
        let is_whole = is_over(&cluster);
        cluster.stalled.clear();
        cluster.crash(laggard);
        cluster.start(laggard).expect("a crash is never damage");
        cluster.apply(put("again", &stop.to_string()));
        cluster.converge();
        assert_eq!(cluster.value(laggard, "key-7").as_deref(), Some("value 47"), "{stop} jobs");
        if is_whole {
            assert!(stop > 5, "{stop} jobs");
            return;
        }
    }
}

#[test]
fn a_transfer_goes_on_after_the_leader_was_lost() {
    let (mut cluster, leader, laggard) = behind();
    cluster.heal();
    let is_receiving = |cluster: &Cluster| {
        cluster.files(laggard).iter().any(|file| matches!(file, FileName::SnapshotIncoming(_)))
    };
    cluster.run_until(is_receiving);
    cluster.crash(leader);
    cluster.apply(put("k", "new leader"));
    cluster.converge();
    assert_eq!(cluster.value(laggard, "k").as_deref(), Some("new leader"));
}

/// E6, etcd #15271: a member that had caught up by a snapshot told its watchers the past once more.
#[test]
fn watches_go_on_over_a_snapshot_or_are_told_that_their_history_is_gone() {
    for compacted in [false, true] {
        let (mut cluster, leader, laggard) = behind();
        cluster.heal();
        cluster.converge();
        let watch = WatchId::new(1);
        let token = cluster.token();
        let open = Input::WatchOpen {
            token,
            watch,
            keyspace: SYNOD,
            range: KeyRange::all(),
            from: None,
            credit: 1,
        };
        cluster.give(laggard, open);
        let Ok(MachineResponse::WatchOpened { start }) = cluster.answer(token) else {
            panic!("it opens")
        };
        cluster.cut(laggard);
        for n in 0..60 {
            cluster.apply(put(&format!("key-{}", n % 20), &n.to_string()));
        }
        let last = start.get() + 59;
        if compacted {
            let revision = Revision::new(last - 10);
            cluster.apply(Command::Compact { keyspace: SYNOD, revision });
            // What was compacted is trimmed before the snapshot is cut.
            cluster.run_for(Duration::from_secs(1));
        }
        cluster.snapshot(leader);
        cluster.heal();
        cluster.converge();
        cluster.apply(put("key-0", "last"));
        cluster.converge();
        if compacted {
            let ended = cluster.ended.get(&watch);
            let refused = |error: &Error| {
                matches!(error, Error::Rejected(synod_keyspace::Error::Compacted { .. }))
            };
            assert!(ended.is_some_and(refused), "{ended:?}");
            assert_eq!(cluster.watched.get(&watch), None);
        } else {
            let all: Vec<u64> = (start.get()..=last + 1).collect();
            assert_eq!(cluster.watched[&watch], all);
        }
    }
}

#[test]
fn a_watch_that_rested_goes_on_where_its_member_stood() {
    for missed in [0, 1] {
        let (mut cluster, leader, laggard) = behind();
        cluster.heal();
        cluster.converge();
        let (watch, token) = (WatchId::new(1), cluster.token());
        let (keyspace, range) = (SYNOD, KeyRange::key("quiet"));
        let open = Input::WatchOpen { token, watch, keyspace, range, from: None, credit: 1 };
        cluster.give(laggard, open);
        cluster.answer(token).expect("it opens");
        for n in 0..20 {
            cluster.apply(put("other", &n.to_string()));
        }
        cluster.converge();
        let seen = cluster.replica(laggard).keyspaces().revision(SYNOD).expect("it is there");
        cluster.cut(laggard);
        for n in 0..60 {
            cluster.apply(put("other", &n.to_string()));
        }
        let revision = Revision::new(seen.get() + 1 + missed);
        cluster.apply(Command::Compact { keyspace, revision });
        // What was compacted is trimmed before the snapshot is cut.
        cluster.run_for(Duration::from_secs(1));
        cluster.snapshot(leader);
        cluster.heal();
        cluster.converge();
        cluster.apply(put("quiet", "now"));
        cluster.converge();
        assert!(cluster.replica(laggard).status().snapshot.index.get() > 80, "it was sent one");
        assert_eq!(cluster.ended.contains_key(&watch), missed > 0, "{missed} revisions missed");
        assert_eq!(cluster.watched.contains_key(&watch), missed == 0);
    }
}

/// E11, etcd #18055: a second snapshot came while the first was being written, whose file was then
/// taken for a leftover; the member fell over that.
#[test]
fn a_snapshot_that_comes_while_another_is_being_written_takes_its_place() {
    for stop in 0.. {
        let (mut cluster, laggard) = overtaken();
        // The disk does so many jobs more, and then the power is cut.
        cluster.stalled.insert(laggard);
        for _ in 0..stop {
            cluster.stalled.clear();
            cluster.disk_step(laggard);
            cluster.stalled.insert(laggard);
            cluster.round();
        }
        let is_whole = !cluster.has_jobs(laggard);
        cluster.stalled.clear();
        cluster.crash(laggard);
        cluster.start(laggard).expect("a crash is never damage");
        cluster.converge();
        assert_eq!(cluster.value(laggard, "key-7").as_deref(), Some("later"), "{stop} jobs");
        if is_whole {
            assert!(stop > 5, "{stop} jobs");
            return;
        }
    }
}

/// A cluster whose member `laggard` has received two snapshots, from two leaders, and has not written
/// the first yet.
fn overtaken() -> (Cluster, MemberId) {
    let (mut cluster, leader, laggard) = behind();
    let mut others = cluster.up().into_iter().filter(|id| ![leader, laggard].contains(id));
    let next = others.next().expect("of three");
    cluster.snapshot(next);
    cluster.without_snapshots.insert(laggard);
    cluster.heal();
    cluster.run_for(Duration::from_secs(2));
    let token = cluster.token();
    cluster.give(leader, Input::TransferLeadership { token, to: Some(next) });
    assert_eq!(cluster.answer(token), Ok(MachineResponse::LeadershipTransferred { to: next }));
    cluster.run_for(Duration::from_secs(2));
    cluster.apply(put("key-7", "later"));
    cluster.without_snapshots.clear();
    assert_eq!(cluster.unwritten_snapshots(laggard), 2);
    (cluster, laggard)
}

#[test]
fn what_a_snapshot_overtook_is_answered_as_unknown() {
    let mut cluster = Cluster::new(3, group());
    let leader = cluster.elect();
    cluster.cut(leader);
    let lost = cluster.propose(leader, put("lost", "x"));
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| id != leader));
    for n in 0..60 {
        cluster.apply(put(&format!("key-{}", n % 20), &format!("value {n}")));
    }
    let next = cluster.elect();
    cluster.snapshot(next);
    cluster.apply(put("k", "1"));
    cluster.heal();
    cluster.converge();
    assert!(cluster.replica(leader).recovery_report().is_new);
    assert_eq!(cluster.snapshots(leader).len(), 1, "it was sent a snapshot");
    let answer = cluster.answer(lost);
    assert!(matches!(answer, Err(Error::Unknown { .. } | Error::NotLeader { .. })), "{answer:?}");
}

#[test]
fn a_snapshot_found_damaged_while_it_is_handed_out_is_replaced() {
    for is_idle in [false, true] {
        let (mut cluster, leader, laggard) = behind();
        if is_idle {
            cluster.snapshot(leader);
        }
        let bad = *cluster.snapshots(leader).last().expect("it was cut");
        let len = cluster.node(leader).disk.len(bad).expect("it is there");
        cluster.node(leader).disk.damage(bad, |bytes| bytes[len / 2] ^= 4);
        cluster.heal();
        cluster.converge();
        assert_eq!(cluster.value(laggard, "key-7").as_deref(), Some("value 47"));
        cluster.crash(leader);
        cluster.start(leader).expect("the new one is intact");
        assert!(cluster.replica(leader).recovery_report().corrupt_snapshots.is_empty() || is_idle);
        cluster.converge();
    }
}

#[test]
fn snapshots_follow_the_growth_of_the_log_on_every_member() {
    let history = HistoryBudget { bytes: 1, revisions_min: 1, ..HistoryBudget::default() };
    let options = Options { history, snapshot_after_bytes: 2000, ..group() };
    let mut cluster = Cluster::new(3, options);
    for n in 0..200 {
        cluster.apply(put(&format!("key-{}", n % 20), &format!("value {n}")));
    }
    cluster.converge();
    for id in cluster.up() {
        assert_eq!(cluster.snapshots(id).len(), 2, "on {id}");
        let status = cluster.replica(id).status();
        assert!(status.first_retained.get() > 100, "{status:?}");
    }
    let follower = cluster.up().into_iter().find(|id| Some(*id) != cluster.leader());
    let follower = follower.expect("there are three");
    // The lanes of a disk are independent of each other: a stopped one stops only itself.
    cluster.crash(follower);
    cluster.start(follower).expect("intact");
    cluster.converge();
    assert!(!cluster.has_lane_jobs(follower, DiskLane::Log));
}

#[test]
fn parts_of_snapshots_that_a_crash_left_go_before_the_next_is_made() {
    for is_cut in [true, false] {
        let (mut cluster, leader, laggard) = behind();
        cluster.heal();
        let id = if is_cut { leader } else { laggard };
        if is_cut {
            let token = cluster.token();
            cluster.give(leader, Input::Snapshot { token });
        }
        let is_draft = |file: &FileName| {
            matches!(file, FileName::SnapshotDraft(_) | FileName::SnapshotIncoming(_))
        };
        cluster.run_until(|cluster| cluster.files(id).iter().any(is_draft));
        cluster.crash_keeping(id, || true);
        assert!(cluster.files(id).iter().any(is_draft));
        cluster.start(id).expect("a crash is never damage");
        // The lanes are independent: one that is slow is no reason to remove what is new.
        cluster.finish_lane(id, DiskLane::Snapshot);
        assert!(!cluster.files(id).iter().any(is_draft), "{:?}", cluster.files(id));
        cluster.converge();
    }
}

#[test]
fn a_sole_voter_grows_although_its_followers_were_away_when_they_were_named() {
    let mut cluster = Cluster::new(1, group());
    for n in 0..5 {
        cluster.apply(put(&n.to_string(), "x"));
    }
    let first = cluster.elect();
    let voters: Vec<MemberId> = (2..=3).map(member).collect();
    for id in &voters {
        cluster.add(*id, &Membership::default());
        cluster.cut(*id);
    }
    let token = cluster.token();
    let change = MembershipChange::Replace { voters: voters.clone() };
    cluster.give(first, Input::ChangeMembership { token, change });
    // Long enough to step down, and to be elected again without them.
    cluster.run_for(Duration::from_secs(5));
    cluster.heal();
    cluster.run_until(|cluster| cluster.leader().is_some_and(|id| voters.contains(&id)));
    cluster.crash(first);
    cluster.apply(put("k", "1"));
    cluster.converge();
    assert_eq!(cluster.value(voters[0], "4").as_deref(), Some("x"));
}

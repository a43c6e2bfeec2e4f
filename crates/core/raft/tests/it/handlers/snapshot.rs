//! Snapshots, cut, sent and taken.

use super::*;

fn meta(position: LogPosition, voters: &[u64], len: u64) -> SnapshotMeta {
    let membership = Membership::new(voters.iter().map(|id| member(*id)));
    SnapshotMeta { position, membership, len, checksum: 1 }
}

fn chunk(bench: &mut Bench, meta: &SnapshotMeta, offset: u64, bytes: &[u8]) -> Outputs {
    let body = Body::SnapshotChunk {
        snapshot: meta.clone(),
        offset,
        digest: checksum(offset, bytes),
        bytes: Bytes::from(bytes),
    };
    bench.receive(2, 3, body)
}

fn received(bench: &mut Bench, position: LogPosition, is_intact: bool) -> Outputs {
    bench.step(Input::SnapshotReceived { snapshot: position, is_intact })
}

#[test]
fn a_snapshot_comes_in_order_and_replaces_a_log_that_lacks_its_end() {
    let mut bench = Bench::new(3, &[1, 1]);
    let meta = meta(at(2, 9), &[1, 2, 4], 4);
    let outputs = chunk(&mut bench, &meta, 2, b"cd");
    let answer = |next, is_done| Body::SnapshotResponse { snapshot: at(2, 9), next, is_done };
    assert_eq!(sent(&outputs)[0].1, answer(0, false));
    chunk(&mut bench, &meta, 0, b"ab");
    let outputs = chunk(&mut bench, &meta, 2, b"cd");
    assert!(matches!(&outputs[..], [Output::WriteSnapshot { offset: 2, .. }, Output::Send { .. }]));
    let outputs = received(&mut bench, at(2, 9), true);
    let cut = persist(&outputs).expect("the log restarts").clone();
    assert_eq!((cut.last, cut.entries.len()), (Some(at(2, 9)), 0));
    assert!(matches!(&outputs[1], Output::InstallSnapshot { snapshot } if *snapshot == meta));
    assert_eq!(sent(&outputs), [(2, answer(4, true), Some(cut.ticket))]);
    assert_eq!(bench.raft.membership(), &meta.membership);
    let status = bench.raft.status();
    assert_eq!((status.commit, status.applied, status.last), (index(9), index(9), at(2, 9)));
}

#[test]
fn a_snapshot_keeps_the_entries_behind_it() {
    let mut bench = Bench::new(3, &[1, 1, 2]);
    let meta = meta(at(1, 2), &[1, 2, 3], 2);
    chunk(&mut bench, &meta, 0, b"ab");
    let outputs = received(&mut bench, at(1, 2), true);
    assert_eq!(persist(&outputs), None, "the log on disk is right");
    assert_eq!(bench.raft.status().last, at(2, 3));
    assert_eq!(bench.raft.status().commit, index(2));
}

#[test]
fn a_snapshot_of_what_is_committed_changes_nothing() {
    let mut bench = Bench::new(3, &[1, 1, 2]);
    bench.append(3, at(2, 3), vec![], 3);
    let meta = meta(at(1, 2), &[1, 2, 3], 2);
    let outputs = chunk(&mut bench, &meta, 0, b"ab");
    let done = Body::SnapshotResponse { snapshot: at(1, 2), next: 2, is_done: true };
    assert_eq!(sent(&outputs).into_iter().map(|sent| sent.1).collect::<Vec<_>>(), [done]);
    assert_eq!(bench.raft.status().last, at(2, 3));
}

#[test]
fn a_damaged_chunk_or_file_is_asked_for_again() {
    let mut bench = Bench::new(3, &[1]);
    let meta = meta(at(2, 9), &[1, 2, 3], 2);
    let body = Body::SnapshotChunk {
        snapshot: meta.clone(),
        offset: 0,
        digest: 1,
        bytes: Bytes::from("ab"),
    };
    assert!(sent(&bench.receive(2, 3, body)).is_empty());
    chunk(&mut bench, &meta, 0, b"ab");
    let outputs = received(&mut bench, at(2, 9), false);
    let again = Body::SnapshotResponse { snapshot: at(2, 9), next: 0, is_done: false };
    assert_eq!(sent(&outputs)[0].1, again);
    assert_eq!(bench.raft.status().commit, index(0));
}

#[test]
fn a_leader_sends_a_snapshot_where_entries_are_gone() {
    let options = Options { kept_bytes_max: 0, ..Options::default() };
    let mut bench = Bench::with(3, &[], LogPosition::ZERO, options);
    bench.lead();
    bench.matched(2, 1, 0);
    bench.step(Input::Applied { index: index(1) });
    let snapshot = meta(at(1, 1), &[1, 2, 3], 3);
    bench.step(Input::SnapshotCut { snapshot: snapshot.clone() });
    assert_eq!(bench.raft.status().first_kept, index(2));
    let outcome =
        AppendOutcome::Mismatch { prev: index(0), hint: LogPosition::ZERO, is_damaged: false };
    let outputs = bench.receive(3, 1, Body::AppendResponse { outcome, round: 0 });
    let read = Output::ReadSnapshot { to: member(3), snapshot: at(1, 1), offset: 0, len: 32 << 10 };
    assert!(outputs.contains(&read), "{outputs:?}");
    let bytes = Some(Bytes::from("abc"));
    let input = Input::SnapshotChunk { to: member(3), snapshot: at(1, 1), offset: 0, bytes };
    let outputs = bench.step(input);
    assert!(matches!(&sent(&outputs)[..], [(3, Body::SnapshotChunk { .. }, None)]));
    let state = |bench: &Bench| {
        let found = bench.raft.progress().find(|(id, _)| *id == member(3));
        found.map(|(_, view)| (view.matched, view.state))
    };
    assert_eq!(state(&bench), Some((index(0), ProgressState::Snapshot)), "sent is not received");
    let body = Body::SnapshotResponse { snapshot: at(1, 1), next: 3, is_done: true };
    bench.receive(3, 1, body);
    assert_eq!(state(&bench), Some((index(1), ProgressState::Replicate)));
}

#[test]
fn a_snapshot_in_the_middle_of_a_change_brings_both_halves() {
    let mut bench = Bench::new(1, &[]);
    let opened = bench.opened.clone();
    bench.durable(&opened);
    let replace = MembershipChange::Replace { voters: vec![member(2), member(3)] };
    bench.step(Input::ChangeMembership { token: Token::new(1), change: replace });
    let joint = bench.raft.membership().clone();
    assert!(joint.is_joint());

    let mut follower = Bench::new(3, &[]);
    let mut meta = meta(at(2, 9), &[1], 2);
    meta.membership = joint.clone();
    chunk(&mut follower, &meta, 0, b"ab");
    received(&mut follower, at(2, 9), true);
    assert_eq!(follower.raft.membership(), &joint);

    let restored = Restored {
        id: member(3),
        hard_state: HardState { term: Term::new(2), vote: None },
        membership: joint.clone(),
        snapshot: Some(meta),
        entries: vec![],
        unknown: LogPosition::ZERO,
    };
    let (raft, _) = Raft::open(Time::ZERO, Options::default(), 1, restored);
    assert_eq!(raft.membership(), &joint);
}

#[test]
fn a_new_member_is_spoken_to_although_every_entry_is_gone() {
    let options = Options { shared_bytes_max: 0, ..Options::default() };
    let mut bench = Bench::with(1, &[], LogPosition::ZERO, options);
    let opened = bench.opened.clone();
    bench.durable(&opened);
    bench.step(Input::Applied { index: index(1) });
    let change = MembershipChange::AddLearner(member(2));
    let outputs = bench.step(Input::ChangeMembership { token: Token::new(1), change });
    bench.durable(&outputs);
    bench.step(Input::Applied { index: index(2) });
    let outcome =
        AppendOutcome::Mismatch { prev: index(1), hint: LogPosition::ZERO, is_damaged: false };
    bench.receive(2, 1, Body::AppendResponse { outcome, round: 0 });
    assert!(bench.raft.status().wants_snapshot, "nothing reaches that far back");
    let snapshot = meta(at(1, 2), &[1], 3);
    let outputs = bench.step(Input::SnapshotCut { snapshot });
    assert!(outputs.iter().any(|output| matches!(output, Output::ReadSnapshot { .. })));
    assert!(!bench.raft.status().wants_snapshot);
}

#[test]
fn late_reports_of_applies_before_a_snapshot_are_ignored() {
    let mut bench = Bench::new(3, &[1, 1]);
    let outputs = bench.append(2, at(1, 2), vec![], 2);
    assert!(outputs.iter().any(|output| matches!(output, Output::Apply { .. })));
    let meta = meta(at(2, 9), &[1, 2, 3], 2);
    chunk(&mut bench, &meta, 0, b"ab");
    received(&mut bench, at(2, 9), true);
    bench.step(Input::Applied { index: index(2) });
    assert_eq!(bench.raft.status().applied, index(9));
}

/// A leader of three whose member 3 needs the snapshot after entry 2, and what it wants then.
fn sending(options: Options, len: u64) -> (Bench, SnapshotMeta, Outputs) {
    let mut bench = Bench::with(3, &[], LogPosition::ZERO, options);
    bench.lead();
    bench.matched(2, 1, 0);
    bench.step(Input::Applied { index: index(1) });
    write(&mut bench, 200);
    let snapshot = meta(at(1, 2), &[1, 2, 3], len);
    bench.step(Input::SnapshotCut { snapshot: snapshot.clone() });
    let outcome =
        AppendOutcome::Mismatch { prev: index(0), hint: LogPosition::ZERO, is_damaged: false };
    let outputs = bench.receive(3, 1, Body::AppendResponse { outcome, round: 0 });
    (bench, snapshot, outputs)
}

/// Proposes an entry of so many bytes, which member 2 takes, and which is applied.
fn write(bench: &mut Bench, bytes: usize) {
    let token = Token::new(bench.raft.status().last.index.get());
    let command = Bytes::from(vec![7; bytes]);
    let outputs = bench.step(Input::Propose { token, command });
    bench.durable(&outputs);
    let last = bench.raft.status().last.index;
    bench.matched(2, last.get(), 0);
    bench.step(Input::Applied { index: last });
}

/// With the snapshot comes the need for what was written meanwhile: a member whose transfer took longer
/// than the leader's next snapshot got one after another, and never caught up.
#[test]
fn the_log_behind_a_snapshot_under_way_is_kept_within_a_bound() {
    let options = Options { kept_bytes_max: 100, shared_bytes_max: 0, ..Options::default() };
    let bound = options.kept_bytes_max * Options::CATCH_UP_FACTOR;
    for (writes, is_kept) in [(10, true), (40, false)] {
        let (mut bench, _, _) = sending(options, 3);
        (0..writes).for_each(|_| write(&mut bench, bound / 20));
        let newer = meta(at(1, 2 + writes), &[1, 2, 3], 3);
        bench.step(Input::SnapshotCut { snapshot: newer });
        assert_eq!(bench.raft.status().first_kept == index(3), is_kept, "after {writes} writes");

        let body = Body::SnapshotResponse { snapshot: at(1, 2), next: 3, is_done: true };
        let outputs = bench.receive(3, 1, body);
        let goes_on = sent(&outputs).iter().any(|(to, body, _)| {
            *to == 3
                && matches!(body, Body::AppendEntries { prev, entries, .. }
                    if *prev == at(1, 2) && !entries.is_empty())
        });
        assert_eq!(goes_on, is_kept);
    }
}

#[test]
fn the_log_is_kept_until_the_member_has_caught_up_or_is_silent_for_long() {
    let options = Options { kept_bytes_max: 100, shared_bytes_max: 0, ..Options::default() };
    let cut = |bench: &mut Bench| {
        let last = bench.raft.status().last;
        bench.step(Input::SnapshotCut { snapshot: meta(last, &[1, 2, 3], 3) });
        bench.raft.status().first_kept.get()
    };
    let (mut bench, _, _) = sending(options, 3);
    (0..8).for_each(|_| write(&mut bench, 90));
    let done = Body::SnapshotResponse { snapshot: at(1, 2), next: 3, is_done: true };
    bench.receive(3, 1, done);
    // All there is was sent to it: from here on it is a follower like any other.
    assert!(cut(&mut bench) > 5);

    let (mut bench, _, _) = sending(options, 3);
    (0..8).for_each(|_| write(&mut bench, 90));
    assert_eq!(cut(&mut bench), 3);
    bench.now = bench.now + options.election_timeout * 31;
    write(&mut bench, 90);
    assert!(cut(&mut bench) > 5);
}

/// Chunks on their way over a link that takes so long for each, one after the other, when its answer
/// comes 100 ms later.
fn window_after(chunks: u64, each: Duration) -> u64 {
    let options = Options { snapshot_chunk_bytes: 10, kept_bytes_max: 0, ..Options::default() };
    let options = Options { in_flight_bytes_max: 320, ..options };
    let (mut bench, snapshot, mut outputs) = sending(options, 10 * (chunks + 100));
    let mut on_way = std::collections::VecDeque::new();
    let mut link_free = bench.now;
    for answered in 1..=chunks {
        while let Some(offset) = outputs.iter().find_map(|output| match output {
            Output::ReadSnapshot { offset, .. } => Some(*offset),
            _ => None,
        }) {
            let bytes = Some(Bytes::from(vec![0; 10]));
            let (to, snapshot) = (member(3), snapshot.position);
            outputs = bench.step(Input::SnapshotChunk { to, snapshot, offset, bytes });
            link_free = link_free.max(bench.now) + each;
            on_way.push_back(link_free + Duration::from_millis(100));
        }
        bench.now = on_way.pop_front().expect("some chunk is on its way").max(bench.now);
        let (snapshot, next) = (snapshot.position, 10 * answered);
        let body = Body::SnapshotResponse { snapshot, next, is_done: false };
        outputs = bench.receive(3, 1, body);
    }
    on_way.len() as u64 + 1
}

#[test]
fn as_many_chunks_are_on_their_way_as_fit_the_link() {
    let millis = Duration::from_millis;
    assert_eq!(window_after(2000, millis(0)), 32, "a long link is filled, up to the bound");
    // 256 KiB with 3 MB/s.
    let slow = window_after(200, millis(85));
    assert!((2..=4).contains(&slow), "{slow} chunks on a slow link");
}

#[test]
fn a_member_without_room_takes_no_snapshot_for_a_while() {
    let mut bench = Bench::new(3, &[1]);
    let meta = meta(at(2, 9), &[1, 2, 3], 4);
    chunk(&mut bench, &meta, 0, b"ab");
    let until = bench.now + Duration::from_secs(10);
    bench.step(Input::SnapshotRefused { until });
    assert!(sent(&chunk(&mut bench, &meta, 2, b"cd")).is_empty());
    bench.now = until;
    let again = Body::SnapshotResponse { snapshot: at(2, 9), next: 0, is_done: false };
    assert_eq!(sent(&chunk(&mut bench, &meta, 2, b"cd"))[0].1, again, "from the beginning");
}

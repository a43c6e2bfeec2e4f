//! Tests of creating, sending and receiving snapshots.

use super::*;

fn meta(position: LogPosition, voters: &[u64], len: u64) -> SnapshotMeta {
    let membership = Membership::new(voters.iter().map(|id| member(*id)));
    SnapshotMeta { position, membership, len, checksum: 1 }
}

fn receive_chunk(
    node: &mut RaftFixture,
    meta: &SnapshotMeta,
    offset: u64,
    bytes: &[u8],
) -> RaftOutputs {
    let body = MessageBody::SnapshotChunk {
        snapshot: meta.clone(),
        offset,
        digest: checksum(offset, bytes),
        bytes: Bytes::from(bytes),
    };
    node.receive(2, 3, body)
}

fn finish_snapshot(node: &mut RaftFixture, position: LogPosition, is_intact: bool) -> RaftOutputs {
    node.step(RaftInput::SnapshotReceived { snapshot: position, is_intact })
}

#[test]
fn snapshot_replaces_shorter_log() {
    let mut node = RaftFixture::new(3, &[1, 1]);
    let meta = meta(pos(2, 9), &[1, 2, 4], 4);
    let outputs = receive_chunk(&mut node, &meta, 2, b"cd");
    let reply =
        |next, is_done| MessageBody::SnapshotResponse { snapshot: pos(2, 9), next, is_done };
    assert_eq!(sent_messages(&outputs)[0].1, reply(0, false));
    receive_chunk(&mut node, &meta, 0, b"ab");
    let outputs = receive_chunk(&mut node, &meta, 2, b"cd");
    assert!(matches!(
        &outputs[..],
        [RaftOutput::WriteSnapshot { offset: 2, .. }, RaftOutput::Send { .. }]
    ));
    let outputs = finish_snapshot(&mut node, pos(2, 9), true);
    let reset = find_persist(&outputs).expect("the log is reset").clone();
    assert_eq!((reset.truncate_to, reset.entries.len()), (Some(pos(2, 9)), 0));
    assert!(matches!(&outputs[1], RaftOutput::InstallSnapshot { snapshot } if *snapshot == meta));
    assert_eq!(sent_messages(&outputs), [(2, reply(4, true), Some(reset.ticket))]);
    assert_eq!(node.raft.membership(), &meta.membership);
    let status = node.raft.status();
    assert_eq!((status.commit, status.applied, status.last), (index(9), index(9), pos(2, 9)));
}

#[test]
fn snapshot_keeps_later_entries() {
    let mut node = RaftFixture::new(3, &[1, 1, 2]);
    let meta = meta(pos(1, 2), &[1, 2, 3], 2);
    receive_chunk(&mut node, &meta, 0, b"ab");
    let outputs = finish_snapshot(&mut node, pos(1, 2), true);
    assert_eq!(find_persist(&outputs), None, "the log on disk is still valid");
    assert_eq!(node.raft.status().last, pos(2, 3));
    assert_eq!(node.raft.status().commit, index(2));
}

#[test]
fn ignores_already_committed_snapshot() {
    let mut node = RaftFixture::new(3, &[1, 1, 2]);
    node.receive_append(3, pos(2, 3), vec![], 3);
    let meta = meta(pos(1, 2), &[1, 2, 3], 2);
    let outputs = receive_chunk(&mut node, &meta, 0, b"ab");
    let done = MessageBody::SnapshotResponse { snapshot: pos(1, 2), next: 2, is_done: true };
    assert_eq!(sent_messages(&outputs).into_iter().map(|sent| sent.1).collect::<Vec<_>>(), [done]);
    assert_eq!(node.raft.status().last, pos(2, 3));
}

#[test]
fn rejects_corrupt_chunk_or_file() {
    let mut node = RaftFixture::new(3, &[1]);
    let meta = meta(pos(2, 9), &[1, 2, 3], 2);
    let body = MessageBody::SnapshotChunk {
        snapshot: meta.clone(),
        offset: 0,
        digest: 1,
        bytes: Bytes::from("ab"),
    };
    assert!(sent_messages(&node.receive(2, 3, body)).is_empty());
    receive_chunk(&mut node, &meta, 0, b"ab");
    let outputs = finish_snapshot(&mut node, pos(2, 9), false);
    let restart = MessageBody::SnapshotResponse { snapshot: pos(2, 9), next: 0, is_done: false };
    assert_eq!(sent_messages(&outputs)[0].1, restart);
    assert_eq!(node.raft.status().commit, index(0));
}

#[test]
fn sends_snapshot_for_compacted_entries() {
    let options = RaftOptions { retained_bytes_max: 0, ..RaftOptions::default() };
    let mut node = RaftFixture::with_options(3, &[], LogPosition::ZERO, options);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    node.step(RaftInput::Applied { index: index(1) });
    let snapshot = meta(pos(1, 1), &[1, 2, 3], 3);
    node.step(RaftInput::SnapshotCreated { snapshot: snapshot.clone() });
    assert_eq!(node.raft.status().first_retained, index(2));
    let outcome = AppendOutcome::Mismatch {
        prev: index(0),
        hint: LogPosition::ZERO,
        has_lost_entries: false,
    };
    let outputs = node.receive(3, 1, MessageBody::AppendResponse { outcome, round: 0 });
    let read =
        RaftOutput::ReadSnapshot { to: member(3), snapshot: pos(1, 1), offset: 0, len: 32 << 10 };
    assert!(outputs.contains(&read), "{outputs:?}");
    let bytes = Some(Bytes::from("abc"));
    let input = RaftInput::SnapshotChunk { to: member(3), snapshot: pos(1, 1), offset: 0, bytes };
    let outputs = node.step(input);
    assert!(matches!(&sent_messages(&outputs)[..], [(3, MessageBody::SnapshotChunk { .. }, None)]));
    let state = |node: &RaftFixture| {
        let found = node.raft.progress().find(|(id, _)| *id == member(3));
        found.map(|(_, view)| (view.matched, view.state))
    };
    assert_eq!(
        state(&node),
        Some((index(0), ProgressState::Snapshot)),
        "the snapshot is not acknowledged yet"
    );
    let body = MessageBody::SnapshotResponse { snapshot: pos(1, 1), next: 3, is_done: true };
    node.receive(3, 1, body);
    assert_eq!(state(&node), Some((index(1), ProgressState::Replicate)));
}

#[test]
fn snapshot_preserves_joint_membership() {
    let mut node = RaftFixture::new(1, &[]);
    let initial_outputs = node.initial_outputs.clone();
    node.complete_persist(&initial_outputs);
    let replace = MembershipChange::Replace { voters: vec![member(2), member(3)] };
    node.step(RaftInput::ChangeMembership { token: RaftToken::new(1), change: replace });
    let joint = node.raft.membership().clone();
    assert!(joint.is_joint());

    let mut follower = RaftFixture::new(3, &[]);
    let mut meta = meta(pos(2, 9), &[1], 2);
    meta.membership = joint.clone();
    receive_chunk(&mut follower, &meta, 0, b"ab");
    finish_snapshot(&mut follower, pos(2, 9), true);
    assert_eq!(follower.raft.membership(), &joint);

    let restored = RestoredState {
        id: member(3),
        hard_state: HardState { term: Term::new(2), vote: None },
        membership: joint.clone(),
        snapshot: Some(meta),
        entries: vec![],
        lost_up_to: LogPosition::ZERO,
    };
    let (raft, _) = Raft::open(Time::ZERO, RaftOptions::default(), 1, restored);
    assert_eq!(raft.membership(), &joint);
}

#[test]
fn requests_snapshot_for_new_member_after_compaction() {
    let options = RaftOptions { replicated_bytes_max: 0, ..RaftOptions::default() };
    let mut node = RaftFixture::with_options(1, &[], LogPosition::ZERO, options);
    let initial_outputs = node.initial_outputs.clone();
    node.complete_persist(&initial_outputs);
    node.step(RaftInput::Applied { index: index(1) });
    let change = MembershipChange::AddLearner(member(2));
    let outputs = node.step(RaftInput::ChangeMembership { token: RaftToken::new(1), change });
    node.complete_persist(&outputs);
    node.step(RaftInput::Applied { index: index(2) });
    let outcome = AppendOutcome::Mismatch {
        prev: index(1),
        hint: LogPosition::ZERO,
        has_lost_entries: false,
    };
    node.receive(2, 1, MessageBody::AppendResponse { outcome, round: 0 });
    assert!(node.raft.status().needs_snapshot, "the needed entries are compacted");
    let snapshot = meta(pos(1, 2), &[1], 3);
    let outputs = node.step(RaftInput::SnapshotCreated { snapshot });
    assert!(outputs.iter().any(|output| matches!(output, RaftOutput::ReadSnapshot { .. })));
    assert!(!node.raft.status().needs_snapshot);
}

#[test]
fn ignores_stale_apply_after_snapshot() {
    let mut node = RaftFixture::new(3, &[1, 1]);
    let outputs = node.receive_append(2, pos(1, 2), vec![], 2);
    assert!(outputs.iter().any(|output| matches!(output, RaftOutput::Apply { .. })));
    let meta = meta(pos(2, 9), &[1, 2, 3], 2);
    receive_chunk(&mut node, &meta, 0, b"ab");
    finish_snapshot(&mut node, pos(2, 9), true);
    node.step(RaftInput::Applied { index: index(2) });
    assert_eq!(node.raft.status().applied, index(9));
}

/// Returns a leader of three that starts sending member 3 a snapshot at entry 2, with the snapshot
/// and the latest outputs.
fn leader_sending_snapshot(
    options: RaftOptions,
    len: u64,
) -> (RaftFixture, SnapshotMeta, RaftOutputs) {
    let mut node = RaftFixture::with_options(3, &[], LogPosition::ZERO, options);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    node.step(RaftInput::Applied { index: index(1) });
    write(&mut node, 200);
    let snapshot = meta(pos(1, 2), &[1, 2, 3], len);
    node.step(RaftInput::SnapshotCreated { snapshot: snapshot.clone() });
    let outcome = AppendOutcome::Mismatch {
        prev: index(0),
        hint: LogPosition::ZERO,
        has_lost_entries: false,
    };
    let outputs = node.receive(3, 1, MessageBody::AppendResponse { outcome, round: 0 });
    (node, snapshot, outputs)
}

/// Proposes a command of the given size, replicates it to member 2 and applies it.
fn write(node: &mut RaftFixture, bytes: usize) {
    let token = RaftToken::new(node.raft.status().last.index.get());
    let command = Bytes::from(vec![7; bytes]);
    let outputs = node.step(RaftInput::Propose { token, command });
    node.complete_persist(&outputs);
    let last = node.raft.status().last.index;
    node.receive_ack(2, last.get(), 0);
    node.step(RaftInput::Applied { index: last });
}

/// Regression test: if a transfer outlasted the leader's next snapshot, the follower got one
/// snapshot after another and never caught up.
#[test]
fn retains_bounded_log_during_snapshot_transfer() {
    let options =
        RaftOptions { retained_bytes_max: 100, replicated_bytes_max: 0, ..RaftOptions::default() };
    let bound = options.retained_bytes_max * RaftOptions::CATCH_UP_FACTOR;
    for (writes, is_kept) in [(10, true), (40, false)] {
        let (mut node, _, _) = leader_sending_snapshot(options, 3);
        (0..writes).for_each(|_| write(&mut node, bound / 20));
        let newer = meta(pos(1, 2 + writes), &[1, 2, 3], 3);
        node.step(RaftInput::SnapshotCreated { snapshot: newer });
        assert_eq!(node.raft.status().first_retained == index(3), is_kept, "after {writes} writes");

        let body = MessageBody::SnapshotResponse { snapshot: pos(1, 2), next: 3, is_done: true };
        let outputs = node.receive(3, 1, body);
        let sends_entries = sent_messages(&outputs).iter().any(|(to, body, _)| {
            *to == 3
                && matches!(body, MessageBody::AppendEntries { prev, entries, .. }
                    if *prev == pos(1, 2) && !entries.is_empty())
        });
        assert_eq!(sends_entries, is_kept);
    }
}

#[test]
fn retains_log_until_follower_catches_up_or_times_out() {
    let options =
        RaftOptions { retained_bytes_max: 100, replicated_bytes_max: 0, ..RaftOptions::default() };
    let compact = |node: &mut RaftFixture| {
        let last = node.raft.status().last;
        node.step(RaftInput::SnapshotCreated { snapshot: meta(last, &[1, 2, 3], 3) });
        node.raft.status().first_retained.get()
    };
    let (mut node, _, _) = leader_sending_snapshot(options, 3);
    (0..8).for_each(|_| write(&mut node, 90));
    let done = MessageBody::SnapshotResponse { snapshot: pos(1, 2), next: 3, is_done: true };
    node.receive(3, 1, done);
    // All entries were sent, so the follower no longer counts as catching up.
    assert!(compact(&mut node) > 5);

    let (mut node, _, _) = leader_sending_snapshot(options, 3);
    (0..8).for_each(|_| write(&mut node, 90));
    assert_eq!(compact(&mut node), 3);
    node.now = node.now + options.election_timeout * 31;
    write(&mut node, 90);
    assert!(compact(&mut node) > 5);
}

/// Returns the window size after sending `chunks` over a serial link. Each reply arrives 100 ms
/// after its chunk.
fn window_after(chunks: u64, time_per_chunk: Duration) -> u64 {
    let options =
        RaftOptions { snapshot_chunk_bytes: 10, retained_bytes_max: 0, ..RaftOptions::default() };
    let options = RaftOptions { in_flight_bytes_max: 320, ..options };
    let (mut node, snapshot, mut outputs) = leader_sending_snapshot(options, 10 * (chunks + 100));
    let mut in_flight = std::collections::VecDeque::new();
    let mut link_free_at = node.now;
    for acked in 1..=chunks {
        while let Some(offset) = outputs.iter().find_map(|output| match output {
            RaftOutput::ReadSnapshot { offset, .. } => Some(*offset),
            _ => None,
        }) {
            let bytes = Some(Bytes::from(vec![0; 10]));
            let (to, snapshot) = (member(3), snapshot.position);
            outputs = node.step(RaftInput::SnapshotChunk { to, snapshot, offset, bytes });
            link_free_at = link_free_at.max(node.now) + time_per_chunk;
            in_flight.push_back(link_free_at + Duration::from_millis(100));
        }
        node.now = in_flight.pop_front().expect("a chunk is in flight").max(node.now);
        let (snapshot, next) = (snapshot.position, 10 * acked);
        let body = MessageBody::SnapshotResponse { snapshot, next, is_done: false };
        outputs = node.receive(3, 1, body);
    }
    in_flight.len() as u64 + 1
}

#[test]
fn snapshot_window_adapts_to_link() {
    let millis = Duration::from_millis;
    assert_eq!(window_after(2000, millis(0)), 32, "the window reaches its limit on a fast link");
    // 85 ms is the transfer time of a 256 KiB chunk at 3 MB/s.
    let slow = window_after(200, millis(85));
    assert!((2..=4).contains(&slow), "{slow} chunks on a slow link");
}

#[test]
fn pauses_receiving_after_write_failure() {
    let mut node = RaftFixture::new(3, &[1]);
    let meta = meta(pos(2, 9), &[1, 2, 3], 4);
    receive_chunk(&mut node, &meta, 0, b"ab");
    let until = node.now + Duration::from_secs(10);
    node.step(RaftInput::SnapshotWriteFailed { until });
    assert!(sent_messages(&receive_chunk(&mut node, &meta, 2, b"cd")).is_empty());
    node.now = until;
    let restart = MessageBody::SnapshotResponse { snapshot: pos(2, 9), next: 0, is_done: false };
    assert_eq!(
        sent_messages(&receive_chunk(&mut node, &meta, 2, b"cd"))[0].1,
        restart,
        "the transfer restarts"
    );
}

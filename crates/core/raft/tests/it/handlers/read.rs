//! Linearizable reads.

use super::*;

#[test]
fn batched_reads_share_one_round() {
    let mut node = RaftFixture::new(5, &[]);
    node.fire_timer();
    for from in [2, 3] {
        node.receive(from, 1, MessageBody::PreVoteResponse { granted: true });
    }
    for from in [2, 3] {
        node.receive(from, 1, MessageBody::VoteResponse { granted: true });
    }
    node.step(RaftInput::Durable { ticket: Ticket::new(2) });
    node.receive_ack(2, 1, 0);
    node.receive_ack(3, 1, 0);
    assert_eq!(node.raft.status().commit, index(1));
    node.raft.handle(node.now, RaftInput::Read { token: RaftToken::new(1) });
    node.raft.handle(node.now, RaftInput::Read { token: RaftToken::new(2) });
    assert_eq!(node.raft.flush(node.now), [], "the election's round is in flight");
    assert_eq!(node.receive_ack(2, 1, 1), []);
    let outputs = node.receive_ack(3, 1, 1);
    let rounds: Vec<u64> = sent_messages(&outputs)
        .into_iter()
        .filter_map(|(_, body, _)| match body {
            MessageBody::AppendEntries { entries, round, .. } if entries.is_empty() => Some(round),
            _ => None,
        })
        .collect();
    assert_eq!(rounds, [2; 4], "the election was round 1");
    assert_eq!(node.receive_ack(2, 1, 1), [], "an older round confirms no read");
    assert_eq!(node.receive_ack(2, 1, 2), [], "two of five are not a quorum");
    let ready = node.receive_ack(3, 1, 2);
    let index = index(1);
    assert_eq!(
        ready,
        [1, 2].map(|token| RaftOutput::ReadReady { token: RaftToken::new(token), index })
    );
}

#[test]
fn reads_wait_for_commit_in_current_term() {
    let mut node = RaftFixture::new(3, &[1]);
    node.become_leader();
    node.step(RaftInput::Read { token: RaftToken::new(1) });
    node.receive_ack(2, 1, 1);
    let outputs = node.receive_ack(2, 1, 2);
    assert!(!outputs.iter().any(|output| matches!(output, RaftOutput::ReadReady { .. })));
    let outputs = node.receive_ack(2, 2, 2);
    assert!(outputs.contains(&RaftOutput::ReadReady { token: RaftToken::new(1), index: index(2) }));
}

#[test]
fn follower_retries_read_index_until_deadline() {
    let mut node = RaftFixture::new(3, &[1]);
    assert_eq!(node.step(RaftInput::Read { token: RaftToken::new(1) }), [], "there is no leader");
    let outputs = node.receive_append(1, pos(1, 1), vec![], 1);
    let find_request = |outputs: &RaftOutputs| {
        sent_messages(outputs).into_iter().find_map(|(to, body, _)| match body {
            MessageBody::ReadIndex { id } => Some((to, id)),
            _ => None,
        })
    };
    let (2, first) = find_request(&outputs).expect("a request is sent") else {
        panic!("{outputs:?}")
    };
    let outputs = node.step(RaftInput::Read { token: RaftToken::new(2) });
    assert_eq!(find_request(&outputs), None, "one request at a time");
    node.now = node.now + Duration::from_millis(300);
    let (_, id) = find_request(&node.step(RaftInput::Timeout)).expect("the request is retried");
    assert_eq!(id, first.wrapping_add(1), "the retry uses the latest id");
    assert_eq!(
        node.receive(2, 1, MessageBody::ReadIndexResponse { id: id ^ 1 << 40, index: index(1) }),
        []
    );
    let ready = node.receive(2, 1, MessageBody::ReadIndexResponse { id, index: index(1) });
    let index = index(1);
    let both = [1, 2].map(|token| RaftOutput::ReadReady { token: RaftToken::new(token), index });
    assert_eq!(ready, both, "a reply also completes earlier requests");
    assert_eq!(node.receive(2, 1, MessageBody::ReadIndexResponse { id: first, index }), []);

    node.step(RaftInput::Read { token: RaftToken::new(3) });
    node.now = node.now + Duration::from_millis(300);
    let (_, retry_id) =
        find_request(&node.step(RaftInput::Timeout)).expect("the request is retried");
    assert_eq!(retry_id, id.wrapping_add(1));
    node.now = node.now + RaftOptions::default().request_timeout;
    let error = RaftError::NotLeader { leader: Some(member(2)) };
    let outputs = node.step(RaftInput::Timeout);
    assert!(
        outputs.contains(&RaftOutput::Rejected { token: RaftToken::new(3), error }),
        "{outputs:?}"
    );
}

#[test]
fn request_ids_differ_after_restart() {
    let first_request_id = |seed| {
        let restored = RestoredState {
            id: member(1),
            hard_state: HardState { term: Term::new(1), vote: None },
            snapshot: None,
            membership: Membership::new((1..=3).map(member)),
            entries: vec![],
            lost_up_to: LogPosition::ZERO,
        };
        let (raft, initial_outputs) =
            Raft::open(Time::ZERO, RaftOptions::default(), seed, restored);
        let mut node = RaftFixture { raft, now: Time::ZERO, initial_outputs };
        node.receive_append(1, LogPosition::ZERO, vec![], 0);
        let outputs = node.step(RaftInput::Read { token: RaftToken::new(1) });
        match sent_messages(&outputs)[..] {
            [(2, MessageBody::ReadIndex { id }, _)] => id,
            _ => panic!("{outputs:?}"),
        }
    };
    assert_ne!(first_request_id(1), first_request_id(2));
}

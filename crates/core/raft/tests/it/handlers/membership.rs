//! Tests of membership changes.

use super::*;

#[test]
fn promotion_enters_and_leaves_joint_membership() {
    let mut node = RaftFixture::new(1, &[]);
    let initial_outputs = node.initial_outputs.clone();
    node.complete_persist(&initial_outputs);
    let change =
        |token, change| RaftInput::ChangeMembership { token: RaftToken::new(token), change };
    let early = node.step(change(1, MembershipChange::Promote(member(2))));
    assert!(matches!(early[..], [RaftOutput::Rejected { error: RaftError::InvalidChange(_), .. }]));
    let outputs = node.step(change(2, MembershipChange::AddLearner(member(2))));
    let second = node.step(change(3, MembershipChange::AddLearner(member(3))));
    assert!(matches!(
        second[..],
        [RaftOutput::Rejected { error: RaftError::ChangeInProgress, .. }]
    ));
    let outputs = node.complete_persist(&outputs);
    assert!(outputs.contains(&RaftOutput::Changed { token: RaftToken::new(2) }));
    let behind = node.step(change(4, MembershipChange::Promote(member(2))));
    assert!(matches!(
        behind[..],
        [RaftOutput::Rejected { error: RaftError::InvalidChange(_), .. }]
    ));
    node.receive_ack(2, 2, 0);
    let joint = node.step(change(5, MembershipChange::Promote(member(2))));
    assert!(node.raft.membership().is_joint());
    node.complete_persist(&joint);
    assert_eq!(
        node.raft.status().commit,
        index(2),
        "commit also needs a majority of the new voters"
    );
    let outputs = node.receive_ack(2, 3, 0);
    assert!(!node.raft.membership().is_joint());
    let last = find_persist(&outputs).expect("the final membership").clone();
    assert_eq!(last.entries.len(), 1);
    node.complete_persist(&outputs);
    let outputs = node.receive_ack(2, 4, 0);
    assert!(outputs.contains(&RaftOutput::Changed { token: RaftToken::new(5) }));
    assert_eq!(node.raft.membership(), &Membership::new([member(1), member(2)]));
}

#[test]
fn removed_leader_transfers_leadership_after_commit() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    node.receive_ack(3, 1, 0);
    let token = RaftToken::new(1);
    let change = MembershipChange::Remove(member(1));
    let outputs = node.step(RaftInput::ChangeMembership { token, change });
    node.complete_persist(&outputs);
    node.receive_ack(2, 2, 0);
    let outputs = node.receive_ack(3, 2, 0);
    node.complete_persist(&outputs);
    node.receive_ack(2, 3, 0);
    let outputs = node.receive_ack(3, 3, 0);
    assert!(outputs.contains(&RaftOutput::Changed { token }));
    assert!(sent_messages(&outputs).iter().any(|(_, body, _)| *body == MessageBody::TimeoutNow));
    assert_eq!(node.raft.status().role, RaftRole::Follower);
    node.fire_timer();
    assert_eq!(node.raft.status().role, RaftRole::Follower, "a removed member must not campaign");
}

#[test]
fn learner_votes_but_does_not_campaign() {
    let restored = RestoredState {
        id: member(3),
        hard_state: HardState::default(),
        snapshot: None,
        membership: Membership::new([member(1), member(2)]),
        entries: vec![],
        lost_up_to: LogPosition::ZERO,
    };
    let (raft, initial_outputs) = Raft::open(Time::ZERO, RaftOptions::default(), 1, restored);
    let mut node = RaftFixture { raft, now: Time::ZERO, initial_outputs };
    node.fire_timer();
    assert_eq!(node.raft.status().role, RaftRole::Follower);
    let vote = MessageBody::RequestVote { last: LogPosition::ZERO, is_transfer: false };
    let outputs = node.receive(1, 1, vote);
    assert_eq!(sent_messages(&outputs)[0].1, MessageBody::VoteResponse { granted: true });
}

#[test]
fn change_requires_commit_in_current_term() {
    let mut node = RaftFixture::new(3, &[1]);
    node.become_leader();
    let input = || RaftInput::ChangeMembership {
        token: RaftToken::new(1),
        change: MembershipChange::AddLearner(member(4)),
    };
    let error = RaftError::ChangeInProgress;
    assert_eq!(node.step(input()), [RaftOutput::Rejected { token: RaftToken::new(1), error }]);
    node.receive_ack(2, 2, 0);
    let outputs = node.step(input());
    assert!(find_persist(&outputs).is_some_and(|persist| persist.entries.len() == 1));
}

#[test]
fn new_leader_finishes_joint_change() {
    let mut node = RaftFixture::new(3, &[]);
    let joint = {
        let mut sole_voter = RaftFixture::new(1, &[]);
        let initial_outputs = sole_voter.initial_outputs.clone();
        sole_voter.complete_persist(&initial_outputs);
        let voters = vec![member(1), member(2), member(3)];
        let change = MembershipChange::Replace { voters };
        sole_voter.step(RaftInput::ChangeMembership { token: RaftToken::new(1), change });
        sole_voter.raft.membership().clone()
    };
    let entry = LogEntry { position: pos(1, 1), payload: EntryPayload::Membership(joint) };
    let outputs = node.receive_append(1, LogPosition::ZERO, vec![entry], 0);
    node.complete_persist(&outputs);
    node.become_leader();
    assert!(node.raft.membership().is_joint());
    let outputs = node.receive_ack(2, 2, 0);
    assert!(!node.raft.membership().is_joint());
    assert_eq!(find_persist(&outputs).map(|persist| persist.entries.len()), Some(1));
    node.step(RaftInput::Propose { token: RaftToken::new(1), command: Bytes::from("busy") });
    node.receive_ack(2, 3, 0);
    assert_eq!(node.raft.status().last.index, index(4), "the final membership is appended once");
}

/// Another member may still have the entry and become leader.
#[test]
fn truncated_change_has_unknown_outcome() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    let input = RaftInput::ChangeMembership {
        token: RaftToken::new(1),
        change: MembershipChange::AddLearner(member(4)),
    };
    node.step(input);
    let outputs = node.receive_append(2, pos(1, 1), vec![noop(2, 2)], 0);
    let error = outputs.iter().find_map(|output| match output {
        RaftOutput::Rejected { error, .. } => Some(error),
        _ => None,
    });
    assert!(matches!(error, Some(RaftError::Unknown(_))), "{error:?}");
}

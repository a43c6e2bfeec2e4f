//! Tests of leader election.

use super::*;

#[test]
fn sole_voter_leads_immediately_and_commits_when_durable() {
    let mut node = RaftFixture::new(1, &[]);
    let initial_outputs = node.initial_outputs.clone();
    let first = find_persist(&initial_outputs).expect("term, vote and the first entry").clone();
    assert_eq!(first.hard_state.and_then(|state| state.vote), Some(member(1)));
    assert_eq!(first.entries, [noop(1, 1)]);
    assert_eq!(node.raft.status().commit, index(0), "no entry commits before it is durable");
    let token = RaftToken::new(1);
    node.raft.handle(Time::ZERO, RaftInput::Propose { token, command: Bytes::from("a") });
    node.raft.handle(Time::ZERO, RaftInput::Propose { token, command: Bytes::from("b") });
    let outputs = node.raft.flush(Time::ZERO);
    assert_eq!(find_persist(&outputs).map(|persist| persist.entries.len()), Some(2), "one write");
    let applied = node.complete_persist(&outputs);
    assert!(matches!(&applied[..], [RaftOutput::Apply { entries }] if entries.len() == 3));
    assert_eq!(node.raft.next_timeout(), None, "a sole member needs no heartbeats");
}

#[test]
fn persists_vote_before_replying() {
    let mut node = RaftFixture::new(3, &[1]);
    let vote = MessageBody::RequestVote { last: pos(1, 1), is_transfer: false };
    let outputs = node.receive(2, 2, vote.clone());
    let ticket = find_persist(&outputs).expect("a vote is durable").ticket;
    assert_eq!(
        sent_messages(&outputs),
        [(2, MessageBody::VoteResponse { granted: true }, Some(ticket))],
    );
    let second_candidate_outputs = node.receive(3, 2, vote.clone());
    assert_eq!(
        sent_messages(&second_candidate_outputs)[0].1,
        MessageBody::VoteResponse { granted: false }
    );
    node.step(RaftInput::Durable { ticket });
    let retry_outputs = node.receive(2, 2, vote);
    assert_eq!(
        sent_messages(&retry_outputs),
        [(2, MessageBody::VoteResponse { granted: true }, None)]
    );
}

#[test]
fn raft_5_4_1_rejects_candidate_with_stale_log() {
    for (last, granted) in
        [(pos(2, 1), true), (pos(2, 2), true), (pos(1, 9), false), (pos(1, 1), false)]
    {
        let mut node = RaftFixture::new(3, &[2]);
        let outputs = node.receive(2, 3, MessageBody::RequestVote { last, is_transfer: false });
        assert_eq!(sent_messages(&outputs)[0].1, MessageBody::VoteResponse { granted }, "{last}");
    }
}

#[test]
fn live_leader_blocks_votes_except_for_transfer() {
    let mut node = RaftFixture::new(3, &[1]);
    node.receive_append(1, pos(1, 1), vec![], 0);
    let refused = node.receive(3, 2, MessageBody::PreVote { last: pos(1, 9) });
    assert_eq!(sent_messages(&refused)[0].1, MessageBody::PreVoteResponse { granted: false });
    let vote = |is_transfer| MessageBody::RequestVote { last: pos(1, 9), is_transfer };
    assert_eq!(node.receive(3, 2, vote(false)), [], "no reply, no new term");
    assert_eq!(node.raft.status().term, Term::new(1));
    let outputs = node.receive(3, 2, vote(true));
    assert_eq!(sent_messages(&outputs)[0].1, MessageBody::VoteResponse { granted: true });
}

#[test]
fn pre_vote_changes_no_state() {
    let mut node = RaftFixture::new(3, &[1]);
    let before = node.raft.next_timeout();
    let outputs = node.receive(2, 2, MessageBody::PreVote { last: pos(1, 1) });
    assert_eq!(sent_messages(&outputs)[0].1, MessageBody::PreVoteResponse { granted: true });
    assert_eq!(find_persist(&outputs), None);
    assert_eq!((node.raft.status().term, node.raft.next_timeout()), (Term::new(1), before));
}

#[test]
fn leader_without_quorum_steps_down_and_forwards_reads() {
    let mut node = RaftFixture::new(3, &[1]);
    node.become_leader();
    node.step(RaftInput::Read { token: RaftToken::new(1) });
    for _ in 0..20 {
        let outputs = node.fire_timer();
        assert!(!outputs.iter().any(|output| matches!(output, RaftOutput::Rejected { .. })));
        if node.raft.status().role != RaftRole::Leader {
            break;
        }
    }
    assert_eq!(node.raft.status().role, RaftRole::Follower);
    let term = node.raft.status().term.get();
    let outputs = node.receive_append(term + 1, pos(1, 1), vec![], 1);
    assert!(
        sent_messages(&outputs)
            .iter()
            .any(|(_, body, _)| matches!(body, MessageBody::ReadIndex { .. }))
    );
}

#[test]
fn lost_entries_restrict_voting_until_repaired() {
    let mut node = RaftFixture::with_options(3, &[1, 1], pos(2, 5), RaftOptions::default());
    let refused =
        node.receive(2, 3, MessageBody::RequestVote { last: pos(2, 4), is_transfer: false });
    assert_eq!(sent_messages(&refused)[0].1, MessageBody::VoteResponse { granted: false });
    node.fire_timer();
    assert_eq!(node.raft.status().role, RaftRole::Follower, "must not campaign");
    let granted =
        node.receive(2, 4, MessageBody::RequestVote { last: pos(2, 5), is_transfer: false });
    assert_eq!(sent_messages(&granted)[0].1, MessageBody::VoteResponse { granted: true });
    let outputs = node.receive_append(4, pos(2, 5), vec![], 0);
    assert!(matches!(
        append_outcomes(&outputs)[..],
        [AppendOutcome::Mismatch { has_lost_entries: true, .. }]
    ));
    let outputs = node.receive_append(4, pos(1, 2), vec![noop(2, 3), noop(4, 4)], 0);
    assert_eq!(node.raft.status().lost_up_to, pos(2, 5), "the repair is not durable yet");
    let outputs = node.complete_persist(&outputs);
    assert!(
        find_persist(&outputs).is_some_and(|persist| persist.is_repaired),
        "the repair is persisted"
    );
    assert_eq!(node.raft.status().lost_up_to, LogPosition::ZERO);
}

#[test]
fn accepts_extreme_member_ids() {
    let restored = RestoredState {
        id: MemberId::new(u64::MAX),
        hard_state: HardState::default(),
        snapshot: None,
        membership: Membership::new([MemberId::new(u64::MAX), MemberId::new(0)]),
        entries: vec![],
        lost_up_to: LogPosition::ZERO,
    };
    let (raft, _) = Raft::open(Time::ZERO, RaftOptions::default(), 1, restored);
    assert_eq!(raft.status().role, RaftRole::Follower);
}

#[test]
fn ignores_late_pre_vote_replies() {
    let mut node = RaftFixture::new(3, &[1]);
    node.become_leader();
    node.receive(3, 2, MessageBody::PreVoteResponse { granted: true });
    node.receive(3, 3, MessageBody::PreVoteResponse { granted: true });
    assert_eq!(node.raft.status().role, RaftRole::Leader);
    assert_eq!(node.raft.status().term, Term::new(2));
}

#[test]
fn grants_pre_votes_to_multiple_candidates() {
    let mut node = RaftFixture::new(3, &[1]);
    for from in [2, 3] {
        let outputs = node.receive(from, 2, MessageBody::PreVote { last: pos(1, 1) });
        assert_eq!(sent_messages(&outputs)[0].1, MessageBody::PreVoteResponse { granted: true });
    }
}

#[test]
fn does_not_campaign_with_empty_membership() {
    let restored = RestoredState {
        id: member(1),
        hard_state: HardState::default(),
        snapshot: None,
        membership: Membership::default(),
        entries: vec![],
        lost_up_to: LogPosition::ZERO,
    };
    let (raft, initial_outputs) = Raft::open(Time::ZERO, RaftOptions::default(), 1, restored);
    let mut node = RaftFixture { raft, now: Time::ZERO, initial_outputs };
    node.fire_timer();
    assert_eq!(
        (node.raft.status().role, node.raft.status().term),
        (RaftRole::Follower, Term::ZERO)
    );
}

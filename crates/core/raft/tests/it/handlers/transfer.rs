//! Tests of leadership transfer.

use super::*;

#[test]
fn transfer_queues_proposals_and_waits_for_target() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    node.step(RaftInput::Propose { token: RaftToken::new(1), command: Bytes::from("x") });
    let to = Some(member(2));
    let outputs = node.step(RaftInput::TransferLeadership { token: RaftToken::new(2), to });
    assert!(sent_messages(&outputs).is_empty());
    let outputs =
        node.step(RaftInput::Propose { token: RaftToken::new(3), command: Bytes::from("y") });
    assert_eq!(outputs, [], "the proposal is queued");
    let outputs = node.receive_ack(2, 2, 0);
    assert!(
        sent_messages(&outputs)
            .iter()
            .any(|(to, body, _)| (*to, body) == (2, &MessageBody::TimeoutNow))
    );
    let last = node.raft.status().last;
    node.receive(2, 2, MessageBody::RequestVote { last, is_transfer: true });
    let outputs = node.receive_append(2, last, vec![], 0);
    let to = member(2);
    assert!(outputs.contains(&RaftOutput::Transferred { token: RaftToken::new(2), to }));
}

#[test]
fn transfer_times_out() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    node.receive_ack(3, 1, 0);
    let to = Some(member(3));
    node.step(RaftInput::TransferLeadership { token: RaftToken::new(1), to });
    let mut outputs = RaftOutputs::new();
    for round in 1..30 {
        node.receive_ack(2, 1, round);
        outputs.extend(node.fire_timer());
        if outputs.iter().any(|output| matches!(output, RaftOutput::Rejected { .. })) {
            break;
        }
    }
    let error = RaftError::TransferTimedOut;
    assert!(outputs.contains(&RaftOutput::Rejected { token: RaftToken::new(1), error }));
    let outputs =
        node.step(RaftInput::Propose { token: RaftToken::new(2), command: Bytes::from("on") });
    assert!(find_persist(&outputs).is_some_and(|persist| persist.entries.len() == 1));
}

#[test]
fn target_campaigns_once_log_is_durable() {
    let mut node = RaftFixture::new(3, &[]);
    let outputs = node.receive_append(1, LogPosition::ZERO, vec![noop(1, 1)], 0);
    assert_eq!(node.receive(2, 1, MessageBody::TimeoutNow), []);
    let campaign = node.complete_persist(&outputs);
    assert_eq!(node.raft.status().role, RaftRole::Candidate);
    let ticket = find_persist(&campaign).map(|persist| persist.ticket);
    let vote = MessageBody::RequestVote { last: pos(1, 1), is_transfer: true };
    assert_eq!(sent_messages(&campaign), [2, 3].map(|to| (to, vote.clone(), ticket)));
}

#[test]
fn target_does_not_campaign_after_aborted_transfer() {
    let heartbeat = RaftOptions::default().heartbeat_interval;
    for (delay, role) in [(heartbeat, RaftRole::Candidate), (heartbeat * 3, RaftRole::Follower)] {
        let mut node = RaftFixture::new(3, &[]);
        let outputs = node.receive_append(1, LogPosition::ZERO, vec![noop(1, 1)], 0);
        node.receive(2, 1, MessageBody::TimeoutNow);
        node.now = node.now + delay;
        node.receive_append(1, LogPosition::ZERO, vec![], 0);
        node.complete_persist(&outputs);
        assert_eq!(node.raft.status().role, role, "durable {delay:?} later");
    }
}

#[test]
fn transfer_prefers_live_voter() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    // Member 3 has the whole log and then stops responding.
    node.receive_ack(3, 1, 0);
    let silent_until = node.now + RaftOptions::default().election_timeout * 2;
    for round in 1.. {
        node.receive_ack(2, 1, round);
        if node.now > silent_until {
            break;
        }
        node.fire_timer();
    }
    let outputs = node.step(RaftInput::TransferLeadership { token: RaftToken::new(1), to: None });
    assert!(
        sent_messages(&outputs)
            .iter()
            .any(|(to, body, _)| (*to, body) == (2, &MessageBody::TimeoutNow))
    );
}

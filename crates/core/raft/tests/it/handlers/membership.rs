//! Members that come and go.

use super::*;

#[test]
fn a_promotion_passes_through_a_joint_membership_that_ends_by_itself() {
    let mut bench = Bench::new(1, &[]);
    let opened = bench.opened.clone();
    bench.durable(&opened);
    let change = |token, change| Input::ChangeMembership { token: Token::new(token), change };
    let early = bench.step(change(1, MembershipChange::Promote(member(2))));
    assert!(matches!(early[..], [Output::Refused { refusal: Refusal::InvalidChange(_), .. }]));
    let outputs = bench.step(change(2, MembershipChange::AddLearner(member(2))));
    let second = bench.step(change(3, MembershipChange::AddLearner(member(3))));
    assert!(matches!(second[..], [Output::Refused { refusal: Refusal::ChangeInProgress, .. }]));
    let outputs = bench.durable(&outputs);
    assert!(outputs.contains(&Output::Changed { token: Token::new(2) }));
    let behind = bench.step(change(4, MembershipChange::Promote(member(2))));
    assert!(matches!(behind[..], [Output::Refused { refusal: Refusal::InvalidChange(_), .. }]));
    bench.matched(2, 2, 0);
    let joint = bench.step(change(5, MembershipChange::Promote(member(2))));
    assert!(bench.raft.membership().is_joint());
    bench.durable(&joint);
    assert_eq!(bench.raft.status().commit, index(2), "the new half must have it, too");
    let outputs = bench.matched(2, 3, 0);
    assert!(!bench.raft.membership().is_joint());
    let last = persist(&outputs).expect("the final membership").clone();
    assert_eq!(last.entries.len(), 1);
    bench.durable(&outputs);
    let outputs = bench.matched(2, 4, 0);
    assert!(outputs.contains(&Output::Changed { token: Token::new(5) }));
    assert_eq!(bench.raft.membership(), &Membership::new([member(1), member(2)]));
}

#[test]
fn a_removed_leader_hands_over_when_the_last_step_is_committed() {
    let mut bench = Bench::new(3, &[]);
    bench.lead();
    bench.matched(2, 1, 0);
    bench.matched(3, 1, 0);
    let token = Token::new(1);
    let change = MembershipChange::Remove(member(1));
    let outputs = bench.step(Input::ChangeMembership { token, change });
    bench.durable(&outputs);
    bench.matched(2, 2, 0);
    let outputs = bench.matched(3, 2, 0);
    bench.durable(&outputs);
    bench.matched(2, 3, 0);
    let outputs = bench.matched(3, 3, 0);
    assert!(outputs.contains(&Output::Changed { token }));
    assert!(sent(&outputs).iter().any(|(_, body, _)| *body == Body::TimeoutNow));
    assert_eq!(bench.raft.status().role, Role::Follower);
    bench.timeout();
    assert_eq!(bench.raft.status().role, Role::Follower, "it has no vote any more");
}

#[test]
fn a_learner_grants_votes_but_does_not_campaign() {
    let restored = Restored {
        id: member(3),
        hard_state: HardState::default(),
        snapshot: None,
        membership: Membership::new([member(1), member(2)]),
        entries: vec![],
        unknown: LogPosition::ZERO,
    };
    let (raft, opened) = Raft::open(Time::ZERO, Options::default(), 1, restored);
    let mut bench = Bench { raft, now: Time::ZERO, opened };
    bench.timeout();
    assert_eq!(bench.raft.status().role, Role::Follower);
    let vote = Body::RequestVote { last: LogPosition::ZERO, is_transfer: false };
    let outputs = bench.receive(1, 1, vote);
    assert_eq!(sent(&outputs)[0].1, Body::VoteResponse { granted: true });
}

#[test]
fn a_change_waits_for_a_commit_of_the_leaders_own_term() {
    let mut bench = Bench::new(3, &[1]);
    bench.lead();
    let input = || Input::ChangeMembership {
        token: Token::new(1),
        change: MembershipChange::AddLearner(member(4)),
    };
    let refusal = Refusal::ChangeInProgress;
    assert_eq!(bench.step(input()), [Output::Refused { token: Token::new(1), refusal }]);
    bench.matched(2, 2, 0);
    let outputs = bench.step(input());
    assert!(persist(&outputs).is_some_and(|persist| persist.entries.len() == 1));
}

#[test]
fn a_new_leader_ends_the_change_that_it_finds() {
    let mut bench = Bench::new(3, &[]);
    let joint = {
        let mut one = Bench::new(1, &[]);
        let opened = one.opened.clone();
        one.durable(&opened);
        let voters = vec![member(1), member(2), member(3)];
        let change = MembershipChange::Replace { voters };
        one.step(Input::ChangeMembership { token: Token::new(1), change });
        one.raft.membership().clone()
    };
    let entry = Entry { position: at(1, 1), payload: Payload::Membership(joint) };
    let outputs = bench.append(1, LogPosition::ZERO, vec![entry], 0);
    bench.durable(&outputs);
    bench.lead();
    assert!(bench.raft.membership().is_joint());
    let outputs = bench.matched(2, 2, 0);
    assert!(!bench.raft.membership().is_joint());
    assert_eq!(persist(&outputs).map(|persist| persist.entries.len()), Some(1));
    bench.step(Input::Propose { token: Token::new(1), command: Bytes::from("busy") });
    bench.matched(2, 3, 0);
    assert_eq!(bench.raft.status().last.index, index(4), "the final membership comes once");
}

/// Others may still have its entry, and one of them may lead next.
#[test]
fn a_change_that_another_leader_replaces_here_is_not_called_undone() {
    let mut bench = Bench::new(3, &[]);
    bench.lead();
    bench.matched(2, 1, 0);
    let input = Input::ChangeMembership {
        token: Token::new(1),
        change: MembershipChange::AddLearner(member(4)),
    };
    bench.step(input);
    let outputs = bench.append(2, at(1, 1), vec![noop(2, 2)], 0);
    let refusal = outputs.iter().find_map(|output| match output {
        Output::Refused { refusal, .. } => Some(refusal),
        _ => None,
    });
    assert!(matches!(refusal, Some(Refusal::Unknown(_))), "{refusal:?}");
}

//! Appending, committing and applying entries.

use super::*;

#[test]
fn compacts_fully_replicated_entries() {
    let options = RaftOptions { replicated_bytes_max: 0, ..RaftOptions::default() };
    let mut leader = RaftFixture::with_options(3, &[1, 1], LogPosition::ZERO, options);
    leader.become_leader();
    leader.receive_ack(2, 3, 0);
    leader.step(RaftInput::Applied { index: index(3) });
    assert_eq!(
        leader.raft.status().first_retained,
        index(1),
        "the third member may still need every entry"
    );
    leader.receive_ack(3, 2, 0);
    leader.step(RaftInput::Propose { token: RaftToken::new(1), command: Bytes::from("a") });
    let outputs = leader.fire_timer();
    let advertised = sent_messages(&outputs).into_iter().find_map(|(_, body, _)| match body {
        MessageBody::AppendEntries { fully_replicated, .. } => Some(fully_replicated),
        _ => None,
    });
    assert_eq!(advertised, Some(index(2)));

    let mut follower = RaftFixture::with_options(3, &[1, 1, 2], LogPosition::ZERO, options);
    let heartbeat = |fully_replicated| MessageBody::AppendEntries {
        prev: pos(2, 3),
        entries: vec![],
        commit: index(3),
        fully_replicated: index(fully_replicated),
        round: 1,
    };
    follower.receive(2, 2, heartbeat(0));
    follower.step(RaftInput::Applied { index: index(2) });
    assert_eq!(follower.raft.status().first_retained, index(1));
    follower.receive(2, 2, heartbeat(9));
    follower.step(RaftInput::Applied { index: index(3) });
    assert_eq!(follower.raft.status().first_retained, index(4));
}

#[test]
fn skips_duplicate_entries() {
    let mut node = RaftFixture::new(3, &[]);
    node.receive_append(1, LogPosition::ZERO, vec![noop(1, 1), noop(1, 2), noop(1, 3)], 0);
    let outputs = node.receive_append(1, LogPosition::ZERO, vec![noop(1, 1)], 0);
    assert_eq!(find_persist(&outputs), None);
    assert_eq!(node.raft.status().last, pos(1, 3));
    assert_eq!(append_outcomes(&outputs), [AppendOutcome::Matched { last: index(1) }]);
}

#[test]
fn persists_truncation_on_conflict() {
    let mut node = RaftFixture::new(3, &[1, 1, 1]);
    let outputs = node.receive_append(2, pos(1, 1), vec![noop(2, 2)], 0);
    let persist = find_persist(&outputs).expect("the log changed");
    assert_eq!((persist.truncate_to, &persist.entries[..]), (Some(pos(1, 1)), &[noop(2, 2)][..]));
    let [(2, _, after)] = &sent_messages(&outputs)[..] else { panic!("expected one reply") };
    assert_eq!(*after, Some(persist.ticket), "the reply waits for the write");
}

#[test]
fn raft_5_3_commits_only_verified_entries() {
    let mut node = RaftFixture::new(3, &[1, 1, 1]);
    node.receive_append(2, pos(1, 1), vec![], 3);
    assert_eq!(node.raft.status().commit, index(1));
}

#[test]
fn replies_to_commit_notification_only_on_mismatch() {
    let mut node = RaftFixture::new(3, &[1, 1]);
    let outputs = node.receive(2, 1, MessageBody::Committed { last: pos(1, 3) });
    let mismatch =
        AppendOutcome::Mismatch { prev: index(3), hint: pos(1, 2), has_lost_entries: false };
    assert_eq!(append_outcomes(&outputs), [mismatch]);
    assert_eq!(node.raft.status().commit, index(0));
    let outputs = node.receive(2, 1, MessageBody::Committed { last: pos(1, 2) });
    assert_eq!(sent_messages(&outputs), []);
    assert_eq!(node.raft.status().commit, index(2));
    assert_eq!(
        node.receive(2, 1, MessageBody::Committed { last: pos(1, 2) }),
        [],
        "a duplicate is ignored"
    );
}

#[test]
fn notifies_followers_once_log_is_fully_committed() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    node.receive_ack(2, 1, 1);
    node.receive_ack(3, 1, 1);
    let propose =
        |token| RaftInput::Propose { token: RaftToken::new(token), command: Bytes::from("x") };
    let notifications = |outputs: &RaftOutputs| {
        let sent = sent_messages(outputs).into_iter();
        sent.filter(|(_, body, _)| matches!(body, MessageBody::Committed { .. }))
            .collect::<Vec<_>>()
    };
    let outputs = [1, 2].map(|token| node.step(propose(token)));
    outputs.iter().for_each(|outputs| drop(node.complete_persist(outputs)));
    assert_eq!(notifications(&node.receive_ack(2, 2, 1)), [], "another entry is still uncommitted");
    assert_eq!(node.raft.status().commit, index(2));
    let notification = |to| (to, MessageBody::Committed { last: pos(1, 3) }, None);
    assert_eq!(notifications(&node.receive_ack(2, 3, 1)), [notification(2), notification(3)]);
    assert_eq!(notifications(&node.receive_ack(3, 3, 1)), [], "the notification is sent once");
}

#[test]
fn mismatch_hints_at_last_possible_match() {
    let mut node = RaftFixture::new(3, &[1, 1, 3, 3]);
    let outputs = node.receive_append(4, pos(2, 4), vec![], 0);
    let mismatch =
        AppendOutcome::Mismatch { prev: index(4), hint: pos(1, 2), has_lost_entries: false };
    assert_eq!(append_outcomes(&outputs), [mismatch]);
    let outputs = node.receive_append(4, pos(4, 9), vec![], 0);
    let mismatch =
        AppendOutcome::Mismatch { prev: index(9), hint: pos(3, 4), has_lost_entries: false };
    assert_eq!(append_outcomes(&outputs), [mismatch]);
}

#[test]
fn ignores_invalid_messages() {
    let mut node = RaftFixture::new(3, &[1, 1]);
    let max = index(u64::MAX);
    let gap = vec![noop(1, 3), noop(1, 5)];
    let decreasing = vec![LogEntry { position: LogPosition::ZERO, payload: EntryPayload::Noop }];
    let bodies = [
        MessageBody::AppendEntries {
            prev: pos(1, 2),
            entries: gap,
            commit: max,
            fully_replicated: max,
            round: u64::MAX,
        },
        MessageBody::AppendEntries {
            prev: pos(1, 2),
            entries: decreasing,
            commit: max,
            fully_replicated: max,
            round: 0,
        },
        MessageBody::AppendEntries {
            prev: LogPosition::new(Term::new(1), max),
            entries: vec![noop(1, 1)],
            commit: max,
            fully_replicated: max,
            round: 0,
        },
        MessageBody::AppendEntries {
            prev: pos(0, 2),
            entries: vec![],
            commit: max,
            fully_replicated: max,
            round: 0,
        },
        MessageBody::AppendEntries {
            prev: pos(9, 2),
            entries: vec![],
            commit: max,
            fully_replicated: max,
            round: 0,
        },
        MessageBody::Committed { last: pos(9, 2) },
        MessageBody::Committed { last: LogPosition::new(Term::new(1), max) },
    ];
    for body in bodies {
        assert_eq!(node.receive(2, 1, body.clone()), [], "{body:?}");
    }
    assert_eq!(node.receive(2, u64::MAX, MessageBody::TimeoutNow), []);
    assert_eq!(
        node.receive(1, 5, MessageBody::TimeoutNow),
        [],
        "a message from the member's own id is ignored"
    );
    assert_eq!((node.raft.status().last, node.raft.status().term), (pos(1, 2), Term::new(1)));
    node.become_leader();
    let past_end = AppendOutcome::Matched { last: index(99) };
    let term = node.raft.status().term.get();
    node.receive(2, term, MessageBody::AppendResponse { outcome: past_end, round: 0 });
    node.receive(2, term, MessageBody::AppendResponse { outcome: past_end, round: 99 });
    node.receive(9, term, MessageBody::AppendResponse { outcome: past_end, round: 0 });
    assert_eq!(node.raft.status().commit, index(0));
}

#[test]
fn raft_5_4_2_commits_old_entries_only_with_current_term() {
    let mut node = RaftFixture::new(3, &[1, 2]);
    node.become_leader();
    node.receive_ack(2, 2, 0);
    assert_eq!(node.raft.status().commit, index(0), "a majority has entry 2, of term 2");
    node.receive_ack(2, 3, 0);
    assert_eq!(node.raft.status().commit, index(3));
}

#[test]
fn batched_proposals_share_write_and_message() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    node.receive_ack(3, 1, 0);
    for number in 0..10 {
        let input = RaftInput::Propose { token: RaftToken::new(number), command: Bytes::from("x") };
        node.raft.handle(node.now, input);
    }
    let outputs = node.raft.flush(node.now);
    assert_eq!(find_persist(&outputs).map(|persist| persist.entries.len()), Some(10));
    let sent = sent_messages(&outputs);
    assert_eq!(sent.len(), 2);
    for (_, body, after) in sent {
        assert!(matches!(body, MessageBody::AppendEntries { entries, .. } if entries.len() == 10));
        assert_eq!(after, None, "sending does not wait for the leader's disk");
    }
}

#[test]
fn uncommitted_limit_queues_then_rejects_proposals() {
    let options = RaftOptions { uncommitted_bytes_max: 100, ..RaftOptions::default() };
    let mut node = RaftFixture::with_options(3, &[], LogPosition::ZERO, options);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    let large =
        || RaftInput::Propose { token: RaftToken::new(1), command: Bytes::from(vec![0; 500]) };
    let appended = node.step(large());
    assert!(find_persist(&appended).is_some_and(|persist| persist.entries.len() == 1));
    assert_eq!(node.step(large()), [], "the proposal is queued");
    let outputs = node.step(large());
    assert_eq!(
        outputs,
        [RaftOutput::Rejected { token: RaftToken::new(1), error: RaftError::Busy }]
    );
    let written = node.raft.status().last.index;
    node.complete_persist(&appended);
    let outputs = node.receive_ack(2, written.get(), 0);
    assert!(
        find_persist(&outputs).is_some_and(|persist| persist.entries.len() == 1),
        "the queued proposal is appended"
    );
}

#[test]
fn limits_apply_bytes_in_flight() {
    let options = RaftOptions { apply_bytes_max: 30, ..RaftOptions::default() };
    let mut node = RaftFixture::with_options(3, &[], LogPosition::ZERO, options);
    let entries: Vec<LogEntry> = (1..=10).map(|index| noop(1, index)).collect();
    let outputs = node.receive_append(1, LogPosition::ZERO, entries, 10);
    assert!(
        !outputs.iter().any(|output| matches!(output, RaftOutput::Apply { .. })),
        "not durable"
    );
    let outputs = node.complete_persist(&outputs);
    let [RaftOutput::Apply { entries }] = &outputs[..] else { panic!("{outputs:?}") };
    assert!(entries.len() < 5, "{}", entries.len());
    let last = entries.last().expect("not empty").index();
    let more = node.step(RaftInput::Applied { index: last });
    assert!(
        matches!(&more[..], [RaftOutput::Apply { entries }] if entries[0].index() == last.next())
    );
}

#[test]
fn resends_lost_append() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    node.step(RaftInput::Propose { token: RaftToken::new(1), command: Bytes::from("lost") });
    let mut probed = None;
    for _ in 0..4 {
        let outputs = node.fire_timer();
        probed =
            probed.or(sent_messages(&outputs).into_iter().find_map(|(to, body, _)| match body {
                MessageBody::AppendEntries { prev, .. } if to == 2 && prev.index == index(2) => {
                    Some(prev)
                }
                _ => None,
            }));
    }
    let prev = probed.expect("the leader probes for the overdue entry").index;
    let outcome = AppendOutcome::Mismatch { prev, hint: pos(1, 1), has_lost_entries: false };
    let outputs = node.receive(2, 1, MessageBody::AppendResponse { outcome, round: 0 });
    assert!(sent_messages(&outputs).iter().any(|(to, body, _)| *to == 2
        && matches!(body, MessageBody::AppendEntries { entries, .. } if entries.len() == 1)));
}

#[test]
fn resends_entries_that_follower_lost() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    let prev = index(1);
    let outcome = AppendOutcome::Mismatch { prev, hint: LogPosition::ZERO, has_lost_entries: true };
    let outputs = node.receive(2, 1, MessageBody::AppendResponse { outcome, round: 0 });
    assert!(sent_messages(&outputs).iter().any(|(to, body, _)| *to == 2
        && matches!(body, MessageBody::AppendEntries { prev, entries, .. }
            if prev.index == index(0) && entries.len() == 1)));
    let view = node.raft.progress().find(|(id, _)| *id == member(2)).expect("member 2 is known").1;
    assert_eq!(view.matched, index(0));
}

#[test]
fn ignores_ack_from_older_term() {
    let mut node = RaftFixture::new(3, &[1]);
    node.become_leader();
    let outcome = AppendOutcome::Matched { last: index(2) };
    node.receive(2, 1, MessageBody::AppendResponse { outcome, round: 0 });
    assert_eq!(node.raft.status().commit, index(0));
    let view = node.raft.progress().next().expect("member 2 is known").1;
    assert_eq!(view.matched, index(0));
}

#[test]
fn replies_to_stale_leader() {
    let mut node = RaftFixture::new(3, &[3]);
    let outputs = node.receive_append(2, pos(2, 1), vec![], 0);
    assert!(matches!(
        &sent_messages(&outputs)[..],
        [(2, MessageBody::AppendResponse { .. }, None)]
    ));
}

#[test]
fn heartbeat_uses_matched_position() {
    let mut node = RaftFixture::new(3, &[]);
    node.become_leader();
    node.receive_ack(2, 1, 0);
    assert_eq!(node.raft.status().commit, index(1));
    let outputs = node.fire_timer();
    let prev_positions: Vec<_> = sent_messages(&outputs)
        .into_iter()
        .filter_map(|(to, body, _)| match body {
            MessageBody::AppendEntries { prev, .. } => Some((to, prev)),
            _ => None,
        })
        .collect();
    assert_eq!(prev_positions, [(2, pos(1, 1)), (3, LogPosition::ZERO)]);
}

#[test]
fn retains_log_while_membership_is_unknown() {
    let options = RaftOptions { replicated_bytes_max: 0, ..RaftOptions::default() };
    let mut node = RaftFixture::with_options(0, &[1, 1], LogPosition::ZERO, options);
    let (prev, commit, fully_replicated) = (pos(1, 2), index(2), index(2));
    node.receive(
        2,
        1,
        MessageBody::AppendEntries { prev, entries: vec![], commit, fully_replicated, round: 1 },
    );
    node.step(RaftInput::Applied { index: index(2) });
    assert_eq!(node.raft.status().first_retained, index(1));
}

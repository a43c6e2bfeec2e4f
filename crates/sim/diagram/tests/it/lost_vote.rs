//! A member that forgets its vote: n2 votes for n1, loses power before the vote is durable, and
//! votes for n3 in the same term. The trace also has unrelated cluster traffic.

use synod_record::Trace;

use crate::trace_builder::TraceBuilder;

/// Builds the trace, with five members and one client.
pub(crate) fn trace() -> Trace {
    let mut builder = TraceBuilder::new(5, 1);
    add_noise(&mut builder);
    let split = builder.fault(1_000_000, 0, "partition n1 n2 n5 | n3 n4");
    assert_eq!(builder.trace.events[split.0 as usize].node, 0);

    // n1 starts an election and gets the votes of n2 and n5.
    let timer = builder.timer(1_150_000, 1, "election timeout");
    builder.state(1_150_000, 1, timer, "term 4 vote n1");
    let candidate = builder.state(1_150_000, 1, timer, "candidate t4");
    let requests: Vec<_> =
        (2..=5).map(|to| builder.send(1_150_800, candidate, (1, to), "vote t4?")).collect();
    builder.lose(1_150_800, requests[1], "partition");
    builder.lose(1_150_800, requests[2], "partition");
    let received = builder.deliver(1_151_900, requests[0]);
    builder.state(1_151_900, 2, received, "term 4 vote n1");
    let write = builder.disk(1_151_900, 2, received, "write term 4 vote n1");
    let vote_granted = builder.send(1_151_900, write, (2, 1), "vote t4 yes");
    let vote_received = builder.deliver(1_152_700, vote_granted);
    assert_eq!(builder.trace.events[vote_received.0 as usize].node, 1);
    builder.fault(1_153_000, 2, "crash keeps nothing");
    let received = builder.deliver(1_153_400, requests[3]);
    builder.state(1_153_400, 5, received, "term 4 vote n1");
    let vote_granted = builder.send(1_154_200, received, (5, 1), "vote t4 yes");
    let vote_received = builder.deliver(1_155_300, vote_granted);
    let leader = builder.state(1_155_300, 1, vote_received, "leader t4");
    let appends: Vec<_> =
        (2..=5).map(|to| builder.send(1_155_300, leader, (1, to), "append 7..7 t4")).collect();
    builder.lose(1_155_300, appends[1], "partition");
    builder.lose(1_155_300, appends[2], "partition");
    builder.lose(1_156_000, appends[0], "receiver down");
    let append = builder.deliver(1_156_300, appends[3]);
    builder.state(1_156_300, 5, append, "follower t4 of n1");

    // n2 comes back without its vote, on n3's side, and votes again.
    builder.fault(1_300_000, 0, "partition ends");
    builder.fault(1_300_000, 0, "partition n1 n5 | n2 n3 n4");
    builder.fault(1_320_000, 2, "crash ends");
    let restart = builder.timer(1_320_000, 2, "opens its disk");
    builder.state(1_320_000, 2, restart, "term 3 vote n5");
    let timer = builder.timer(1_330_000, 3, "election timeout");
    builder.state(1_330_000, 3, timer, "term 4 vote n3");
    let candidate = builder.state(1_330_000, 3, timer, "candidate t4");
    let requests: Vec<_> =
        [1, 2, 4, 5].map(|to| builder.send(1_330_500, candidate, (3, to), "vote t4?")).into();
    builder.lose(1_330_500, requests[0], "partition");
    builder.lose(1_330_500, requests[3], "partition");
    let received = builder.deliver(1_331_200, requests[2]);
    builder.state(1_331_200, 4, received, "term 4 vote n3");
    let vote_granted = builder.send(1_331_900, received, (4, 3), "vote t4 yes");
    let received = builder.deliver(1_332_000, requests[1]);
    builder.state(1_332_000, 2, received, "term 4 vote n3");
    let second_vote_granted = builder.send(1_332_800, received, (2, 3), "vote t4 yes");
    builder.deliver(1_333_000, vote_granted);
    let vote_received = builder.deliver(1_333_700, second_vote_granted);
    let leader = builder.state(1_333_700, 3, vote_received, "leader t4");
    builder.violation(
        1_333_700,
        3,
        leader,
        "one-leader-per-term: n1 and n3 both lead term 4 (Raft §5.2, election safety); the log of \
         each may now differ at the same index and term",
    );
    builder.trace
}

/// Adds routine traffic that is unrelated to the violation.
fn add_noise(builder: &mut TraceBuilder) {
    let timer = builder.timer(200_000, 5, "election timeout");
    let candidate = builder.state(200_000, 5, timer, "candidate t3");
    let request = builder.send(200_000, candidate, (5, 2), "vote t3?");
    let received = builder.deliver(201_000, request);
    builder.state(201_000, 2, received, "term 3 vote n5");
    let vote_granted = builder.send(201_500, received, (2, 5), "vote t3 yes");
    let vote_received = builder.deliver(202_300, vote_granted);
    builder.state(202_300, 5, vote_received, "leader t3");
    for round in 0..5 {
        let at = 300_000 + round * 100_000;
        let invoked = builder.invoked(at, 1000, "put k1=#9");
        let call = builder.send(at, invoked, (1000, 5), "put k1=#9");
        let call_delivered = builder.deliver(at + 700, call);
        let appends: Vec<_> = (1..=4)
            .map(|to| {
                builder.send(at + 700, call_delivered, (5, to), &format!("append {round} t3"))
            })
            .collect();
        for (append, delay_us) in appends.into_iter().zip([100, 350, 200, 400]) {
            let append = builder.deliver(at + 1_200 + delay_us, append);
            let to = builder.trace.events[append.0 as usize].node;
            let ack = builder.send(at + 1_900, append, (to, 5), &format!("acked {round}"));
            let ack = builder.deliver(at + 2_000 + delay_us, ack);
            if to == 2 {
                builder.state(at + 2_000 + delay_us, 5, ack, &format!("commit {round}"));
                let reply = builder.send(at + 2_000 + delay_us, ack, (5, 1000), "done");
                let reply = builder.deliver(at + 2_900 + delay_us, reply);
                builder.returned(at + 2_900 + delay_us, 1000, reply, "done at revision 9");
            }
        }
    }
}

//! Event selection.

use synod_diagram::{Caption, Diagram, EventSelection, TextOptions};

use crate::lost_vote;
use crate::trace_builder::TraceBuilder;

fn text(diagram: &Diagram<'_>) -> String {
    diagram.text(&Caption::default(), TextOptions { width: 120, ..TextOptions::default() })
}

#[test]
fn ancestors_include_causes_but_not_noise() {
    let trace = lost_vote::trace();
    let diagram = Diagram::new(&trace, EventSelection::Ancestors);
    let text = text(&diagram);
    for needed in
        ["term 4 vote n1", "crash keeps nothing", "crash ends", "term 3 vote n5", "term 4 vote n3"]
    {
        assert!(text.contains(needed), "{needed} is missing in\n{text}");
    }
    for noise in ["acked", "put k1", "done"] {
        assert!(!text.contains(noise), "{noise} is in\n{text}");
    }
    assert_eq!(diagram.shown_count() + diagram.omitted_count(), trace.events.len());
}

#[test]
fn includes_lost_messages_of_selected_steps() {
    let trace = lost_vote::trace();
    let text = text(&Diagram::new(&trace, EventSelection::Ancestors));
    assert!(text.contains("(partition)"), "{text}");
}

#[test]
fn includes_all_quorum_votes() {
    let trace = lost_vote::trace();
    let text = text(&Diagram::new(&trace, EventSelection::Ancestors));
    assert_eq!(text.matches("vote t4 yes").count(), 4, "{text}");
}

#[test]
fn limits_long_runs() {
    let mut builder = TraceBuilder::new(3, 0);
    let mut last = builder.timer(0, 1, "election timeout");
    for round in 0..5_000_u64 {
        let (from, to) = if round % 2 == 0 { (1, 2) } else { (2, 1) };
        let sent = builder.send(round * 1_000, last, (from, to), "append");
        let arrived = builder.deliver(round * 1_000 + 400, sent);
        last = builder.state(round * 1_000 + 400, to, arrived, &format!("commit {round}"));
    }
    builder.violation(6_000_000, 1, last, "log-matching: n1 and n2 differ at 7");
    let diagram = Diagram::new(&builder.trace, EventSelection::Ancestors);
    assert!((20..=100).contains(&diagram.shown_count()), "{}", diagram.shown_count());
    assert!(text(&diagram).contains("commit 4999"), "the nearest causes come first");
}

#[test]
fn last_events_include_their_sends() {
    let trace = lost_vote::trace();
    let diagram = Diagram::new(&trace, EventSelection::Last(4));
    let text = text(&diagram);
    assert_eq!(diagram.shown_count(), 6, "two of the last four are arrivals\n{text}");
    assert!(text.contains("VIOLATION"), "{text}");
}

#[test]
fn draws_tail_without_violation() {
    let mut trace = lost_vote::trace();
    trace.events.pop();
    let text = text(&Diagram::new(&trace, EventSelection::Ancestors));
    assert!(text.contains("leader t4"), "{text}");
}

/// A stale read is explained by the write that it missed, which is not its ancestor.
#[test]
fn includes_related_responses() {
    let mut builder = TraceBuilder::new(2, 2);
    for (at, client, member, request, response) in [
        (1_000, 1001, 1, "put k7=#4", "done at 12"),
        (5_000, 1001, 1, "put k5=#5", "done at 13"),
        (9_000, 1000, 2, "get k7", "[k7=#3] at 11"),
    ] {
        let invoked = builder.invoked(at, client, request);
        let call = builder.send(at, invoked, (client, member), request);
        let call_delivered = builder.deliver(at + 500, call);
        let reply = builder.send(at + 600, call_delivered, (member, client), "answer");
        let delivered = builder.deliver(at + 900, reply);
        if client == 1001 {
            builder.returned(at + 900, client, delivered, response);
        }
    }
    let violation = "serial: c0 read k7 at revision 11: stale, revision 12 had been seen";
    builder.violation_without_cause(9_900, 1000, violation);
    let text = text(&Diagram::new(&builder.trace, EventSelection::Ancestors));
    for needed in ["put k7=#4", "done at 12", "get k7"] {
        assert!(text.contains(needed), "{needed} is missing in\n{text}");
    }
    assert!(!text.contains("k5"), "{text}");
}

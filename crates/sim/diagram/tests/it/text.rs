//! Diagrams for a terminal.

use synod_diagram::{Caption, Charset, Diagram, EventSelection, TextOptions};

use crate::trace_builder::TraceBuilder;
use crate::{golden, lost_vote};

fn caption() -> Caption {
    Caption {
        title: "one-leader-per-term: n1 and n3 both lead term 4".to_owned(),
        notes: vec!["seed 1742, profile safety, faults crash, partition".to_owned()],
        replay: Some("synod lab replay 1742 --profile safety".to_owned()),
    }
}

#[test]
fn lost_vote_matches_golden_file() {
    let trace = lost_vote::trace();
    let text =
        Diagram::new(&trace, EventSelection::Ancestors).text(&caption(), TextOptions::default());
    golden::check("lost_vote.txt", &text);
}

#[test]
fn ascii_charset_covers_all_symbols() {
    let trace = lost_vote::trace();
    let options = TextOptions { width: 80, charset: Charset::Ascii };
    let text = Diagram::new(&trace, EventSelection::Ancestors).text(&caption(), options);
    let non_ascii: String = text.chars().filter(|c| !c.is_ascii() && *c != '§').collect();
    assert_eq!(non_ascii, "", "a paper's section is the only exception");
    golden::check("lost_vote_ascii.txt", &text);
}

#[test]
fn lines_fit_width() {
    let trace = lost_vote::trace();
    for width in [80, 100, 120] {
        let options = TextOptions { width, charset: Charset::Unicode };
        let text = Diagram::new(&trace, EventSelection::All).text(&Caption::default(), options);
        let widest = text.lines().map(|line| line.chars().count()).max();
        assert!(widest <= Some(width), "{widest:?} for {width}\n{text}");
    }
}

/// Covers every message outcome and every symbol.
#[test]
fn every_kind_of_event_is_drawn() {
    let mut builder = TraceBuilder::new(3, 1);
    let invoked = builder.invoked(1_000, 1000, "put k3=#12");
    let call = builder.send(1_000, invoked, (1000, 2), "put k3=#12");
    let call_delivered = builder.deliver(1_400, call);
    let append = builder.send(1_500, call_delivered, (2, 1), "append 7..9");
    let slow = builder.send(1_500, call_delivered, (2, 3), "append 7..9");
    let write = builder.disk(1_500, 2, call_delivered, "write 7..9");
    builder.deliver(1_900, append);
    builder.deliver(2_100, append);
    builder.disk(2_200, 2, write, "durable 7..9");
    builder.fault(2_300, 1, "pause");
    builder.fault(2_400, 3, "clock-jump +5s");
    builder.fault(2_500, 0, "cut n2->n3");
    builder.fault(3_000, 1, "pause ends");
    builder.deliver(9_000, slow);
    let reply = builder.send(9_100, call_delivered, (2, 1000), "done");
    builder.lose(9_100, reply, "lost");
    builder.returned(20_000, 1000, invoked, "gave up: the outcome is unknown");
    let retry = builder.timer(20_000, 1000, "tries again");
    builder.send(20_000, retry, (1000, 1), "put k3=#12");
    let diagram = Diagram::new(&builder.trace, EventSelection::All);
    golden::check("every_kind.txt", &diagram.text(&Caption::default(), TextOptions::default()));
    golden::check("every_kind.svg", &diagram.svg(&Caption::titled("Every kind of event")));
}

#[test]
fn empty_trace_prints_placeholder() {
    let trace = TraceBuilder::new(3, 0).trace;
    let diagram = Diagram::new(&trace, EventSelection::Ancestors);
    let text = diagram.text(&Caption::titled("Nothing"), TextOptions::default());
    assert_eq!(text, "Nothing\n\nnothing happened\n");
}

#[test]
fn first_start_is_not_shown_as_recovery() {
    let mut builder = TraceBuilder::new(1, 0);
    builder.fault(0, 1, "crash ends");
    builder.fault(5_000, 1, "crash keeps nothing");
    builder.fault(9_000, 1, "crash ends");
    let diagram = Diagram::new(&builder.trace, EventSelection::All);
    let text = diagram.text(&Caption::default(), TextOptions::default());
    assert!(text.contains("● starts"), "{text}");
    assert_eq!(text.matches("▲ crash ends").count(), 1, "{text}");
}

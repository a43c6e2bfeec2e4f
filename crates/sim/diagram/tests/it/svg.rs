//! Diagrams as SVG.

use synod_diagram::{Caption, Diagram, EventSelection};

use crate::trace_builder::TraceBuilder;
use crate::{golden, lost_vote};

#[test]
fn lost_vote_matches_golden_file() {
    let trace = lost_vote::trace();
    let caption = Caption {
        title: "one-leader-per-term: n1 and n3 both lead term 4".to_owned(),
        notes: vec!["seed 1742, profile safety, faults crash, partition".to_owned()],
        replay: Some("synod lab replay 1742 --profile safety".to_owned()),
    };
    golden::check("lost_vote.svg", &Diagram::new(&trace, EventSelection::Ancestors).svg(&caption));
}

/// A label must not be able to close a tag or inject a script.
#[test]
fn labels_are_escaped() {
    let mut builder = TraceBuilder::new(2, 0);
    let timer = builder.timer(0, 1, "</title><script>&'\"\u{1b}");
    let sent = builder.send(10, timer, (1, 2), "<b>");
    builder.deliver(20, sent);
    let diagram = Diagram::new(&builder.trace, EventSelection::All);
    for picture in [diagram.svg(&Caption::titled("<i>")), diagram.html(&Caption::titled("<i>"))] {
        for raw in ["<script>&", "<b>", "<i>", "\u{1b}"] {
            assert!(!picture.contains(raw), "{raw} in {picture}");
        }
        assert!(picture.contains("&lt;b&gt;"), "{picture}");
    }
}

/// The y coordinates of the time axis never decrease.
#[test]
fn time_runs_downward() {
    let trace = lost_vote::trace();
    let svg = Diagram::new(&trace, EventSelection::All).svg(&Caption::default());
    let ticks = svg.lines().filter(|line| line.contains("class=\"tick\""));
    let heights: Vec<i32> = ticks
        .map(|line| {
            let (_, rest) = line.split_once(" y=\"").expect("a tick has a height");
            let (y, _) = rest.split_once('"').expect("attributes are quoted");
            y.parse().expect("heights are whole")
        })
        .collect();
    assert!(heights.len() > 20, "{heights:?}");
    assert!(heights.is_sorted(), "{heights:?}");
}

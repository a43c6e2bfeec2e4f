//! Positive controls: runs with more Byzantine members than the protocol tolerates. If the oracles
//! passed them, passing seeds would prove nothing.

use std::path::Path;

use synod_diagram::{Caption, Diagram, EventSelection, TextOptions};
use synod_lab::{check_script, read_script, run_script, trace_with_violation};
use synod_record::Fault;
use synod_world::RecordingMode;

/// Asserts that the script violates `oracle`, and passes without its last Byzantine fault.
/// `--nocapture` shows the diagram.
fn assert_violates(name: &str, oracle: &str) {
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut script =
        read_script(&crate_dir.join("testdata/controls").join(name)).expect("read script");
    let (result, run) = run_script(&script, RecordingMode::Trace);
    let violation = result.violation.expect("the control fails");
    assert_eq!(violation.oracle, oracle, "{violation}");

    let caption = Caption { title: violation.to_string(), notes: Vec::new(), replay: None };
    let trace = trace_with_violation(run.trace, Some(&violation));
    let diagram =
        Diagram::new(&trace, EventSelection::Ancestors).text(&caption, TextOptions::default());
    println!("{diagram}");
    assert!(diagram.contains("──o") && diagram.contains("VIOLATION"));

    let last = script.faults.pop().expect("script has faults");
    assert!(matches!(last.item, Fault::Lie { .. }));
    assert_eq!(check_script(&script).violation, None);
}

#[test]
fn f_plus_1_byzantine_members_break_pbft() {
    assert_violates("two-liars-under-pbft.json", "agreement");
}

#[test]
fn one_byzantine_member_breaks_raft() {
    assert_violates("one-liar-under-raft.json", "log-matching");
}

//! Runs a few seeds of every profile on the production code.

use std::ops::ControlFlow;

use synod_lab::{Profile, SeedSweep, Swarm, check_script, run_script, shrink};
use synod_record::{Script, TraceEventKind, Violation};
use synod_world::RecordingMode;

#[test]
fn seeds_pass_deterministically() {
    for profile in Profile::ALL {
        let swarm = Swarm { operations: Some(60), ..Swarm::new(profile) };
        let sweep = SeedSweep {
            swarm,
            seeds: 1..=4,
            jobs: 2,
            stops_at_violation: true,
            checks_determinism: true,
        };
        let summary = sweep.run(check_script, |_| ControlFlow::Continue(()));
        assert_eq!((summary.seeds, summary.violations), (4, Vec::new()), "{profile}");
        assert!(summary.figures.calls > 0 && summary.figures.messages > 0, "{profile}");
    }
}

#[test]
fn byzantine_seeds_exercise_every_defence() {
    assert_exercises_every_defence(Profile::Byzantine, 48);
}

#[test]
fn whole_pbft_members_exercise_every_defence() {
    assert_exercises_every_defence(Profile::ByzantineStore, 16);
}

/// In these seeds, a member is ready to store a snapshot before its first journal write is durable.
#[test]
fn new_pbft_member_survives_power_loss() {
    let always = "crash,disk,membership".parse().expect("valid classes");
    let swarm = Swarm { always, ..Swarm::new(Profile::ByzantineStore) };
    for seed in [11_006, 11_257] {
        assert_eq!(check_script(&swarm.script(seed)).violation, None, "seed {seed}");
    }
}

fn assert_exercises_every_defence(profile: Profile, seeds: u64) {
    let swarm = Swarm::new(profile);
    let mut missing_labels = vec!["convicts", "epoch", "installs", "view"];
    for seed in 1..=seeds {
        let (result, run) = run_script(&swarm.script(seed), RecordingMode::Trace);
        assert_eq!(result.violation, None, "seed {seed}");
        for event in run.trace.expect("trace was recorded").events {
            let TraceEventKind::State { label } = event.kind else { continue };
            missing_labels.retain(|prefix| !label.starts_with(prefix));
        }
    }
    assert_eq!(missing_labels, [""; 0]);
}

#[test]
fn rejects_only_stale_copies_and_clones() {
    let swarm = Swarm { operations: Some(100), ..Swarm::new(Profile::Copies) };
    let mut missing_labels =
        vec!["a new cluster has started", "clone is refused", "exits: Replaced"];
    for seed in 1..=24 {
        let (result, run) = run_script(&swarm.script(seed), RecordingMode::Trace);
        assert_eq!(result.violation, None, "seed {seed}");
        for event in run.trace.expect("trace was recorded").events {
            let TraceEventKind::Fault { label } = event.kind else { continue };
            missing_labels.retain(|expected| label != *expected);
        }
    }
    assert_eq!(missing_labels, [""; 0]);
}

#[test]
fn streams_are_written_and_read_back() {
    let swarm = Swarm { operations: Some(100), ..Swarm::new(Profile::Streams) };
    let (mut stored, mut read) = (0, 0);
    for seed in 1..=5 {
        let trace = run_script(&swarm.script(seed), RecordingMode::Trace).1.trace;
        for event in trace.expect("trace was recorded").events {
            let TraceEventKind::Returned { label } = event.kind else { continue };
            stored += u32::from(label.starts_with("stored at"));
            read += u32::from(label.starts_with("[1:#"));
        }
    }
    assert!(stored > 50 && read > 0, "{stored} appends, {read} reads from the beginning");
}

#[test]
fn zookeeper_clients_resume_expire_and_get_events() {
    let swarm = Swarm { operations: Some(200), ..Swarm::new(Profile::ZooKeeper) };
    let mut missing_labels =
        vec!["ChildrenChanged", "Deleted /lock/", "expired", "restore watches", "resumed", "sync"];
    for seed in 1..=12 {
        let (result, run) = run_script(&swarm.script(seed), RecordingMode::Trace);
        assert_eq!(result.violation, None, "seed {seed}");
        for event in run.trace.expect("trace was recorded").events {
            if let TraceEventKind::Invoked { label } | TraceEventKind::State { label } = event.kind
            {
                missing_labels.retain(|prefix| !label.starts_with(prefix));
            }
        }
    }
    assert_eq!(missing_labels, [""; 0]);
}

#[test]
fn member_passes_corrupt_record_file_that_peers_have_dropped() {
    assert_eq!(check_script(&Swarm::new(Profile::Streams).script(1238)).violation, None);
}

#[test]
fn read_fails_if_its_records_are_dropped_while_it_waits_for_the_disk() {
    assert_eq!(check_script(&Swarm::new(Profile::Streams).script(4472)).violation, None);
}

#[test]
fn tracing_does_not_change_run() {
    let script = Swarm { operations: Some(40), ..Swarm::new(Profile::Safety) }.script(3);
    let (result, run) = run_script(&script, RecordingMode::Trace);
    assert_eq!(result, check_script(&script));
    assert!(run.trace.is_some_and(|trace| !trace.events.is_empty()));
}

#[test]
fn shrinks_real_run() {
    // A fake oracle on a real run: it fires if any call completes.
    let script = Swarm { operations: Some(40), ..Swarm::new(Profile::Safety) }.script(3);
    let fake_oracle = |script: &Script| {
        (check_script(script).stats.calls > 0).then(|| Violation {
            oracle: "claim",
            message: "a call completed".into(),
            nodes: Vec::new(),
        })
    };
    let violation = fake_oracle(&script).expect("calls complete");
    let shrunk = shrink(&script, &violation, 100, &mut { fake_oracle });
    assert_eq!((shrunk.script.calls.len(), shrunk.script.faults.len()), (1, 0));
}

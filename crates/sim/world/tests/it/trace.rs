//! Tests trace recording.

use synod_record::{ConsensusProtocol, CrashRetention, Fault, Script, TraceEventKind};
use synod_world::{RecordingMode, run};

use crate::counting_observer::CountingObserver;
use crate::scripts::{base_script, with_calls, with_fault};

fn script() -> Script {
    let mut script = base_script(ConsensusProtocol::Raft, 3, 2, 4);
    script.network.loss_ppm = 30_000;
    script.network.duplicate_ppm = 30_000;
    let crash = Fault::Crash { member: 2, keep: CrashRetention::Subset, down_us: 100_000 };
    with_fault(with_calls(script, 40), 700_000, crash)
}

#[test]
fn sends_precede_deliveries() {
    let run = run(&script(), &mut CountingObserver::default(), RecordingMode::Trace);
    assert_eq!(run.violation, None);
    let events = run.trace.expect("tracing is enabled").events;
    let (mut delivered, mut dropped, mut caused) = (0, 0, 0);
    for (index, event) in events.iter().enumerate() {
        let cause = event.cause.map(|cause| {
            assert!((cause.0 as usize) < index, "causes come first");
            &events[cause.0 as usize]
        });
        match &event.kind {
            TraceEventKind::Delivered { message, .. } => {
                let sent = cause.expect("delivery has a cause");
                assert!(
                    matches!(&sent.kind, TraceEventKind::Sent { message: sent_key, .. } if sent_key == message)
                );
                delivered += 1;
            }
            TraceEventKind::Dropped { .. } => dropped += 1,
            _ => {}
        }
        caused += usize::from(cause.is_some());
    }
    assert!(delivered > 300 && dropped > 5, "{delivered} {dropped}");
    assert!(caused * 10 > events.len() * 8);
    let labels = |word: &str| {
        let labels = events.iter().filter_map(|event| match &event.kind {
            TraceEventKind::Fault { label } | TraceEventKind::State { label } => {
                Some((event.node, label.as_str()))
            }
            _ => None,
        });
        labels.filter(|(_, label)| label.starts_with(word)).count()
    };
    assert!(labels("leader t") >= 1);
    assert!(labels("commit ") >= 10);
    assert!(labels("crash keeps some") == 1);
    assert!(labels("crash ends") >= 1);
}

#[test]
fn recorded_deliveries_reproduce_run() {
    let script = script();
    let recorded = run(&script, &mut CountingObserver::default(), RecordingMode::Trace);
    let mut explicit = script;
    explicit.message_faults = recorded.message_faults;
    explicit.network.loss_ppm = 0;
    explicit.network.duplicate_ppm = 0;
    explicit.network.delay_mean_us = 0;
    let replayed = run(&explicit, &mut CountingObserver::default(), RecordingMode::Off);
    assert_eq!(replayed.trace_hash, recorded.trace_hash);
}

//! The story of a run.

use synod_record::{ConsensusProtocol, CrashRetention, Fault, Script, TraceEventKind};
use synod_world::{Recording, run};

use crate::scripts::{calm, with_calls, with_fault};
use crate::witness::Witness;

fn script() -> Script {
    let mut script = calm(ConsensusProtocol::Raft, 3, 2, 4);
    script.network.loss_ppm = 30_000;
    script.network.duplicate_ppm = 30_000;
    let crash = Fault::Crash { member: 2, keep: CrashRetention::Subset, down_us: 100_000 };
    with_fault(with_calls(script, 40), 700_000, crash)
}

#[test]
fn every_delivery_has_its_sending_before_it() {
    let run = run(&script(), &mut Witness::default(), Recording::Trace);
    assert_eq!(run.violation, None);
    let events = run.trace.expect("it was recorded").events;
    let (mut delivered, mut dropped, mut caused) = (0, 0, 0);
    for (place, event) in events.iter().enumerate() {
        let cause = event.cause.map(|cause| {
            assert!((cause.0 as usize) < place, "causes come first");
            &events[cause.0 as usize]
        });
        match &event.kind {
            TraceEventKind::Delivered { message, .. } => {
                let sent = cause.expect("it was sent");
                assert!(
                    matches!(&sent.kind, TraceEventKind::Sent { message: named, .. } if named == message)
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
fn written_fates_stand_for_the_dials() {
    let script = script();
    let recorded = run(&script, &mut Witness::default(), Recording::Trace);
    let mut written = script;
    written.message_faults = recorded.fates;
    written.network.loss_ppm = 0;
    written.network.duplicate_ppm = 0;
    written.network.delay_mean_us = 0;
    let replayed = run(&written, &mut Witness::default(), Recording::Off);
    assert_eq!(replayed.trace_hash, recorded.trace_hash);
}

//! Tests the shrinker with fake violations.

use synod_record::{Fault, MessageFault, MessageKey, StoreCall};

use super::*;
use crate::{Profile, Swarm};

fn violation(oracle: &'static str) -> Violation {
    Violation { oracle, message: "made up".into(), nodes: Vec::new() }
}

/// Returns the first generated script that satisfies `is_wanted`.
fn script_with(profile: Profile, is_wanted: impl Fn(&Script) -> bool) -> Script {
    let swarm = Swarm::new(profile);
    (1..1000).map(|seed| swarm.script(seed)).find(is_wanted).expect("a matching seed exists")
}

fn count_member_2_crashes(script: &Script) -> usize {
    let is_crash = |fault: &Fault| matches!(fault, Fault::Crash { member: 2, .. });
    script.faults.iter().filter(|fault| is_crash(&fault.item)).count()
}

fn count_compare_and_puts(script: &Script) -> usize {
    let is_match = |call: &StoreCall| matches!(call, StoreCall::CompareAndPut { .. });
    script.calls.iter().filter(|call| is_match(&call.item.call)).count()
}

#[test]
fn keeps_only_required_events() {
    let script = script_with(Profile::Safety, |script| {
        script.members >= 4
            && count_member_2_crashes(script) > 3
            && count_compare_and_puts(script) > 10
    });
    let mut run = |script: &Script| {
        let has_required_events =
            count_member_2_crashes(script) >= 2 && count_compare_and_puts(script) >= 1;
        (script.members >= 2 && has_required_events).then(|| violation("fake"))
    };
    let shrunk = shrink(&script, &violation("fake"), REPLAYS_MAX, &mut run);
    assert_eq!(shrunk.event_count(), 3, "{:?} {:?}", shrunk.script.faults, shrunk.script.calls);
    assert_eq!(
        (count_member_2_crashes(&shrunk.script), count_compare_and_puts(&shrunk.script)),
        (2, 1)
    );
    assert_eq!(shrunk.script.members, 2);
    assert_eq!(shrunk.script.network, crate::baseline::network(&shrunk.script));
    assert!(run(&shrunk.script).is_some());
    assert!(shrunk.replays < 500, "{}", shrunk.replays);
}

#[test]
fn rejects_violation_of_other_oracle() {
    let script = script_with(Profile::Safety, |script| script.calls.len() > 100);
    let call_count = script.calls.len();
    let mut run = |script: &Script| {
        Some(violation(if script.calls.len() == call_count { "wanted" } else { "other" }))
    };
    let shrunk = shrink(&script, &violation("wanted"), REPLAYS_MAX, &mut run);
    assert_eq!(shrunk.script.calls.len(), call_count);
    assert_eq!(shrunk.violation.oracle, "wanted");
}

#[test]
fn respects_replay_budget() {
    let script = Swarm::new(Profile::Safety).script(1);
    let mut replays = 0;
    let mut run = |_: &Script| {
        replays += 1;
        // Fail independently of the script's contents.
        (replays % 3 == 0).then(|| violation("fake"))
    };
    let shrunk = shrink(&script, &violation("fake"), 25, &mut run);
    assert_eq!((replays, shrunk.replays), (25, 25));
}

/// Fails if one particular message is lost, whether by random loss or by an explicit fault.
struct LostMessageRunner;

impl LostMessageRunner {
    const FATAL: MessageKey = MessageKey { from: 1, to: 2, number: 40 };
}

impl ScriptRunner for LostMessageRunner {
    fn run(&mut self, script: &Script) -> Option<Violation> {
        let lost = MessageFault::Arrives { after_us: Vec::new() };
        let is_fatal = |message_fault: &ScriptedMessageFault| {
            message_fault.message == Self::FATAL && message_fault.fault == lost
        };
        let is_lost = script.network.loss_ppm > 0 || script.message_faults.iter().any(is_fatal);
        is_lost.then(|| violation("fake"))
    }

    fn message_faults(&mut self, _: &Script) -> Vec<ScriptedMessageFault> {
        let message_fault = |number| ScriptedMessageFault {
            message: MessageKey { number, ..Self::FATAL },
            fault: MessageFault::Arrives {
                after_us: if number % 8 == 0 { vec![] } else { vec![100] },
            },
        };
        (0..500).map(message_fault).collect()
    }
}

#[test]
fn isolates_fatal_message_loss() {
    let script = script_with(Profile::Safety, |script| script.network.loss_ppm > 0);
    let shrunk = shrink(&script, &violation("fake"), REPLAYS_MAX, &mut LostMessageRunner);
    assert_eq!(shrunk.script.network.loss_ppm, 0);
    assert_eq!(shrunk.script.message_faults.len(), 1);
    assert_eq!(shrunk.script.message_faults[0].message, LostMessageRunner::FATAL);
    assert!(shrunk.script.calls.is_empty() && shrunk.script.faults.is_empty());
}

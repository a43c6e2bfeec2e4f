//! Tests properties of generated scripts.

use std::collections::BTreeSet;
use std::mem::discriminant;

use synod_record::{Fault, StoreCall};

use super::*;

#[test]
fn seed_determines_script() {
    for profile in Profile::ALL {
        let swarm = Swarm::new(profile);
        assert_eq!(swarm.script(12), swarm.script(12));
        assert_ne!(swarm.script(12).calls, swarm.script(13).calls);
    }
}

#[test]
fn respects_fixed_options() {
    let swarm = Swarm {
        members: Some(5),
        clients: Some(3),
        operations: Some(100),
        ..Swarm::new(Profile::Safety)
    };
    for seed in 1..100 {
        let script = swarm.script(seed);
        assert_eq!((script.members, script.clients, script.calls.len()), (5, 3, 100));
    }
}

#[test]
fn uses_subsets_of_allowed_faults() {
    let mut swarm = Swarm::new(Profile::Safety);
    swarm.faults = "crash,partition".parse().expect("two classes");
    let mut seen = BTreeSet::new();
    for seed in 1..200 {
        let used = FaultClasses::from_script(&swarm.script(seed));
        seen.insert(used.to_string());
    }
    let all = ["none", "crash", "partition", "crash,partition"];
    assert_eq!(seen, all.into_iter().map(str::to_owned).collect());

    swarm.faults = FaultClasses::none();
    for seed in 1..200 {
        assert_eq!(FaultClasses::from_script(&swarm.script(seed)), FaultClasses::none());
    }
}

#[test]
fn events_are_sorted_and_serials_unique() {
    for profile in Profile::ALL {
        for seed in 1..100 {
            let script = Swarm::new(profile).script(seed);
            assert!(script.calls.is_sorted_by_key(|call| call.at_us));
            assert!(script.faults.is_sorted_by_key(|fault| fault.at_us));
            assert!(script.calls.iter().all(|call| call.at_us <= script.duration_us));
            let serials: Vec<u64> = script
                .calls
                .iter()
                .filter_map(|call| match call.item.call {
                    StoreCall::Append { serial, .. }
                    | StoreCall::PutWithLease { serial, .. }
                    | StoreCall::CompareAndPut { serial, .. }
                    | StoreCall::Lock { serial, .. }
                    | StoreCall::Put { serial, .. }
                    | StoreCall::PutBoth { serial, .. }
                    | StoreCall::PutIfSpanUnchanged { serial, .. } => Some(serial),
                    _ => None,
                })
                .collect();
            assert_eq!(serials.iter().collect::<BTreeSet<_>>().len(), serials.len());
        }
    }
}

#[test]
fn covers_every_fault_and_call() {
    let scripts: Vec<Script> = Profile::ALL
        .into_iter()
        .flat_map(|profile| (1..200).map(move |seed| Swarm::new(profile).script(seed)))
        .collect();
    let mut faults = Vec::new();
    let mut calls = Vec::new();
    for script in &scripts {
        for fault in &script.faults {
            let kind = match &fault.item {
                Fault::Operator(operator) => {
                    (discriminant(&fault.item), Some(discriminant(operator)))
                }
                other => (discriminant(other), None),
            };
            if !faults.contains(&kind) {
                faults.push(kind);
            }
        }
        for call in &script.calls {
            let kind = discriminant(&call.item.call);
            if !calls.contains(&kind) {
                calls.push(kind);
            }
        }
    }
    assert_eq!(faults.len(), 32, "25 kinds of faults and 7 of operators' actions");
    assert_eq!(calls.len(), 24);
}

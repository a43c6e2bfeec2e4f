//! Runs the simulator's linearizability checker on each key.

use std::collections::BTreeMap;

use synod_oracle::{RegisterEffect, RegisterStep, check_linearizable};
use synod_record::OpId;

use crate::history::{KeyVersion, KvCall, KvOutcome, OpRecord};

/// The number of states that the checker may visit per key. Keys that exceed it are still covered
/// by [`order`](super::order).
const SEARCH_STATES_MAX: u64 = 200_000;

pub(crate) fn check(ops: &[OpRecord]) -> Vec<String> {
    let mut steps_by_key: BTreeMap<&str, Vec<RegisterStep>> = BTreeMap::new();
    for (index, op) in ops.iter().enumerate() {
        let is_known = !matches!(op.outcome, KvOutcome::Unknown(_));
        // Double the timestamps, so that a send sorts before a response at the same time.
        let returned = if is_known { 2 * op.completed + 1 } else { u64::MAX };
        for (key, effect) in effects(op) {
            let (invoked, id) = (2 * op.sent, OpId(index as u64));
            steps_by_key.entry(key).or_default().push(RegisterStep {
                client: 0,
                op: id,
                effect,
                invoked,
                returned,
            });
        }
    }
    let violations = steps_by_key.iter().filter_map(|(key, steps)| {
        let step = check_linearizable(steps, SEARCH_STATES_MAX).err()?;
        let op = &ops[usize::try_from(step.op.0).expect("op id is an index")];
        Some(format!(
            "the {} calls on {key} are not linearizable; the search fails at {}'s {:?}, which \
             returned {:?}",
            steps.len(),
            op.client,
            op.call,
            op.outcome
        ))
    });
    violations.collect()
}

/// Returns a call's effect on each key, as observed by its client.
fn effects(op: &OpRecord) -> Vec<(&str, RegisterEffect)> {
    let serial = |found: &[KeyVersion]| found.first().and_then(|found| found.serial);
    match (&op.call, &op.outcome) {
        (_, KvOutcome::Refused(_)) => Vec::new(),
        (KvCall::Get { key, may_be_stale: false }, KvOutcome::Read { found, .. }) => {
            vec![(key, RegisterEffect::Read(serial(found)))]
        }
        (KvCall::Put { keys, serial, .. }, _) => {
            keys.iter().map(|key| (key.as_str(), RegisterEffect::Write(Some(*serial)))).collect()
        }
        (KvCall::Delete { key }, KvOutcome::Written { is_applied: false, .. }) => {
            vec![(key, RegisterEffect::Read(None))]
        }
        (KvCall::Delete { key }, _) => vec![(key, RegisterEffect::Write(None))],
        // The register model has no revisions, so treat the swap as a plain write of its unique
        // value.
        (
            KvCall::Swap { key, serial, .. },
            KvOutcome::Written { is_applied: true, .. } | KvOutcome::Unknown(_),
        ) => {
            vec![(key, RegisterEffect::Write(Some(*serial)))]
        }
        (KvCall::Swap { key, .. }, KvOutcome::Written { found, .. }) => {
            vec![(key, RegisterEffect::Read(serial(found)))]
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::responses::tests::{applied, get, op, put};
    use crate::committed_log::tests::event;

    #[test]
    fn detects_stale_value_with_fresh_revision() {
        let read = |serial| {
            op(20, get("a"), KvOutcome::Read { revision: 9, found: vec![event("a", serial, 9)] })
        };
        let writes = [op(0, put("a", 1), applied(5)), op(10, put("a", 2), applied(6))];
        let writes_then = |read| [writes.to_vec(), vec![read]].concat();
        assert_eq!(check(&writes_then(read(1))).len(), 1);
        assert_eq!(check(&writes_then(read(2))).len(), 0);
    }
}

//! The simulator's search for an order that explains the answers, on each key alone.

use std::collections::BTreeMap;

use synod_oracle::{RegisterEffect, RegisterStep, check_linearizable};
use synod_record::OpId;

use crate::history::{Call, Op, Outcome, Version};

/// Configurations that are looked at per key before the search gives up. [`order`](super::order) has
/// judged those keys, too.
const VISITS_MAX: u64 = 200_000;

/// Looks for an order of the calls on each key.
pub(crate) fn check(ops: &[Op]) -> Vec<String> {
    let mut keys: BTreeMap<&str, Vec<RegisterStep>> = BTreeMap::new();
    for (place, op) in ops.iter().enumerate() {
        let is_known = !matches!(op.outcome, Outcome::Unknown(_));
        // Twice the time leaves room to let what was sent at the moment of an answer go first.
        let returned = if is_known { 2 * op.answered + 1 } else { u64::MAX };
        for (key, effect) in effects(op) {
            let (invoked, id) = (2 * op.sent, OpId(place as u64));
            keys.entry(key).or_default().push(RegisterStep {
                client: 0,
                op: id,
                effect,
                invoked,
                returned,
            });
        }
    }
    let stuck = keys.iter().filter_map(|(key, steps)| {
        let step = check_linearizable(steps, VISITS_MAX).err()?;
        let op = &ops[usize::try_from(step.op.0).expect("it was a place")];
        Some(format!(
            "no order of the {} calls on {key} explains the answers; the search gets past all but \
             {}'s {:?}, answered {:?}",
            steps.len(),
            op.client,
            op.call,
            op.outcome
        ))
    });
    stuck.collect()
}

/// What a call did to each key, as far as its client can tell.
fn effects(op: &Op) -> Vec<(&str, RegisterEffect)> {
    let serial = |found: &[Version]| found.first().and_then(|found| found.serial);
    match (&op.call, &op.outcome) {
        (_, Outcome::Refused(_)) => Vec::new(),
        (Call::Get { key, may_be_stale: false }, Outcome::Seen { found, .. }) => {
            vec![(key, RegisterEffect::Read(serial(found)))]
        }
        (Call::Put { keys, serial, .. }, _) => {
            keys.iter().map(|key| (key.as_str(), RegisterEffect::Write(Some(*serial)))).collect()
        }
        (Call::Delete { key }, Outcome::Written { is_done: false, .. }) => {
            vec![(key, RegisterEffect::Read(None))]
        }
        (Call::Delete { key }, _) => vec![(key, RegisterEffect::Write(None))],
        // What was expected is a revision, which means nothing here; but the value is known to be new.
        (
            Call::Swap { key, serial, .. },
            Outcome::Written { is_done: true, .. } | Outcome::Unknown(_),
        ) => {
            vec![(key, RegisterEffect::Write(Some(*serial)))]
        }
        (Call::Swap { key, .. }, Outcome::Written { found, .. }) => {
            vec![(key, RegisterEffect::Read(serial(found)))]
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::answers::tests::{done, get, op, put};
    use crate::truth::tests::event;

    #[test]
    fn an_old_value_is_found_whatever_its_revision_says() {
        let read = |serial| {
            op(20, get("a"), Outcome::Seen { revision: 9, found: vec![event("a", serial, 9)] })
        };
        let writes = [op(0, put("a", 1), done(5)), op(10, put("a", 2), done(6))];
        let with = |read| [writes.to_vec(), vec![read]].concat();
        assert_eq!(check(&with(read(1))).len(), 1);
        assert_eq!(check(&with(read(2))).len(), 0);
    }
}

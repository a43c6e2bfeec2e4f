//! Checks each response against the committed state at its revision, and that a call explains each
//! event.

use std::collections::{BTreeMap, BTreeSet};

use crate::committed_log::CommittedLog;
use crate::history::{KeyVersion, KvCall, KvOutcome, OpRecord};

pub(crate) fn check(prefix: &str, ops: &[OpRecord], log: &CommittedLog) -> Vec<String> {
    let violations = ops.iter().filter_map(|op| {
        let reason = check_op(op, log).err()?;
        Some(format!("{}: {:?} returned {:?}: {reason}", op.client, op.call, op.outcome))
    });
    violations.chain(check_unexplained_events(prefix, ops, log)).collect()
}

fn check_op(op: &OpRecord, log: &CommittedLog) -> Result<(), String> {
    match (&op.call, &op.outcome) {
        (_, KvOutcome::Unknown(_)) => Ok(()),
        (_, KvOutcome::Refused(_)) => {
            match op.serial().and_then(|serial| log.revision_of(serial)) {
                Some(revision) => Err(format!("the write was applied at revision {revision}")),
                None => Ok(()),
            }
        }
        (KvCall::Get { key, .. }, KvOutcome::Read { revision, found }) => {
            check_equal(found, log.get_at(key, *revision))
        }
        (KvCall::GetAll { prefix }, KvOutcome::Read { revision, found }) => {
            check_equal(found, log.prefix_at(prefix, *revision))
        }
        (
            KvCall::Delete { key },
            KvOutcome::Written { revision: Some(revision), is_applied, .. },
        ) => {
            let is_deleted = log
                .events_at(*revision)
                .iter()
                .any(|event| event.key == *key && event.serial.is_none());
            match is_applied {
                true if !is_deleted => Err("nothing was deleted at that revision".into()),
                false => check_equal(&[], log.get_at(key, *revision)),
                true => Ok(()),
            }
        }
        (KvCall::Delete { .. }, KvOutcome::Written { .. }) => Ok(()),
        (_, KvOutcome::Written { revision, is_applied: true, .. }) => {
            let serial = op.serial().expect("the other calls write");
            match log.revision_of(serial) {
                at if at == *revision && at.is_some() => check_atomic(&op.call, log, at),
                Some(at) => Err(format!("the write was applied at revision {at}")),
                None => Err("the acknowledged write is lost".into()),
            }
        }
        (KvCall::Swap { key, expected, serial }, KvOutcome::Written { revision, found, .. }) => {
            if log.revision_of(*serial).is_some() {
                return Err("the write was applied anyway".into());
            }
            if found.first().map_or(0, |found| found.modified) == *expected {
                return Err("the condition held".into());
            }
            revision.map_or(Ok(()), |revision| check_equal(found, log.get_at(key, revision)))
        }
        (KvCall::Guarded { serial, .. }, KvOutcome::Written { .. }) => {
            match log.revision_of(*serial) {
                Some(revision) => {
                    Err(format!("the write was applied anyway, at revision {revision}"))
                }
                None => Ok(()),
            }
        }
        (call, outcome) => Err(format!("{outcome:?} is not a valid response to {call:?}")),
    }
}

/// Checks that a multi-key put wrote all its keys.
fn check_atomic(call: &KvCall, log: &CommittedLog, revision: Option<u64>) -> Result<(), String> {
    let KvCall::Put { keys, .. } = call else { return Ok(()) };
    let events = log.events_at(revision.unwrap_or_default());
    match keys.iter().find(|key| events.iter().all(|event| event.key != **key)) {
        Some(key) => Err(format!("{key} was not written")),
        None => Ok(()),
    }
}

fn check_equal<'a>(
    found: &[KeyVersion],
    expected: impl IntoIterator<Item = &'a KeyVersion>,
) -> Result<(), String> {
    let expected: Vec<&KeyVersion> = expected.into_iter().collect();
    if found.iter().eq(expected.iter().copied()) {
        return Ok(());
    }
    Err(format!("the committed state at that revision is {expected:?}"))
}

/// Reports events that no call can have caused.
fn check_unexplained_events(prefix: &str, ops: &[OpRecord], log: &CommittedLog) -> Vec<String> {
    let serials: BTreeSet<u64> = ops.iter().filter_map(OpRecord::serial).collect();
    let mut deletions: BTreeMap<&str, usize> = BTreeMap::new();
    for op in ops {
        let may_be_applied = match op.outcome {
            KvOutcome::Unknown(_) => true,
            KvOutcome::Written { is_applied, .. } => is_applied,
            KvOutcome::Refused(_) | KvOutcome::Read { .. } => false,
        };
        if let (KvCall::Delete { key }, true) = (&op.call, may_be_applied) {
            *deletions.entry(key).or_default() += 1;
        }
    }
    let events = log.events().iter().filter(|event| event.key.starts_with(prefix));
    let unexplained_events = events.filter(|event| match event.serial {
        Some(serial) => !serials.contains(&serial),
        None => match deletions.get_mut(event.key.as_str()) {
            Some(remaining) if *remaining > 0 => {
                *remaining -= 1;
                false
            }
            _ => true,
        },
    });
    unexplained_events.map(|event| format!("no call explains {event:?}")).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::committed_log::tests::event;

    /// Returns a call that completes one microsecond after `at`.
    pub(crate) fn op(at: u64, call: KvCall, outcome: KvOutcome) -> OpRecord {
        OpRecord { client: "c".into(), sent: at, completed: at + 1, call, outcome }
    }

    pub(crate) fn put(key: &str, serial: u64) -> KvCall {
        KvCall::Put { keys: vec![key.into()], serial, len: 0 }
    }

    pub(crate) fn get(key: &str) -> KvCall {
        KvCall::Get { key: key.into(), may_be_stale: false }
    }

    pub(crate) fn applied(revision: u64) -> KvOutcome {
        KvOutcome::Written { revision: Some(revision), is_applied: true, found: Vec::new() }
    }

    fn violation_count(ops: &[OpRecord]) -> usize {
        check("", ops, &CommittedLog::new(vec![event("a", 1, 5)]).unwrap()).len()
    }

    #[test]
    fn responses_must_match_log() {
        let write = op(0, put("a", 1), applied(5));
        let read = |revision, found| op(2, get("a"), KvOutcome::Read { revision, found });
        assert_eq!(violation_count(&[write.clone(), read(5, vec![event("a", 1, 5)])]), 0);
        assert_eq!(violation_count(&[write.clone(), read(5, Vec::new())]), 1);
        assert_eq!(violation_count(&[write.clone(), read(4, Vec::new())]), 0);
        assert_eq!(violation_count(&[write, op(2, put("a", 2), applied(6))]), 1, "a lost write");
    }

    #[test]
    fn events_require_unrejected_call() {
        assert_eq!(violation_count(&[op(0, put("a", 1), KvOutcome::Refused("busy".into()))]), 1);
        assert_eq!(violation_count(&[op(0, put("a", 1), KvOutcome::Unknown("lost".into()))]), 0);
        assert_eq!(violation_count(&[]), 1);
    }
}

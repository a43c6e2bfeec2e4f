//! Checks real-time order: a call sent after a response must not see an older revision than that
//! response.
//!
//! Together with [`responses`](super::responses) this is strict serializability: revision order
//! explains every response and respects the order of non-overlapping calls (Herlihy and Wing,
//! 1990).

use crate::committed_log::CommittedLog;
use crate::history::{KvCall, KvOutcome, OpRecord};

/// Checks every call against the newest revision that any client had seen when it was sent.
pub(crate) fn check(ops: &[OpRecord], log: &CommittedLog) -> Vec<String> {
    // At equal timestamps the calls may overlap, so sends sort before responses.
    let sends = ops.iter().enumerate().map(|(index, op)| (op.sent, false, index));
    let responses = ops.iter().enumerate().map(|(index, op)| (op.completed, true, index));
    let mut events: Vec<_> = sends.chain(responses).collect();
    events.sort_unstable();
    let (mut newest_revision, mut newest_op_index) = (0, 0);
    let mut violations = Vec::new();
    for (_, is_response, index) in events {
        let op = &ops[index];
        if is_response {
            if let Some(revision) =
                op.outcome.revision().filter(|revision| *revision > newest_revision)
            {
                (newest_revision, newest_op_index) = (revision, index);
            }
            continue;
        }
        let (revision, is_write) = match (op.serial(), &op.outcome) {
            (Some(serial), KvOutcome::Unknown(_)) => (log.revision_of(serial), true),
            (_, KvOutcome::Written { is_applied, .. }) => (op.outcome.revision(), *is_applied),
            (_, outcome) => (outcome.revision(), false),
        };
        let may_be_stale = matches!(op.call, KvCall::Get { may_be_stale: true, .. });
        let Some(revision) = revision.filter(|_| !may_be_stale) else { continue };
        if revision < newest_revision || is_write && revision == newest_revision {
            let earlier_op = &ops[newest_op_index];
            violations.push(format!(
                "{}: {:?} went back in time: it ran at revision {revision}, but before it was \
                 sent {} had seen revision {newest_revision}, {} µs earlier",
                op.client,
                op.call,
                earlier_op.client,
                op.sent - earlier_op.completed
            ));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::responses::tests::{applied, get, op, put};
    use crate::committed_log::tests::event;

    #[test]
    fn detects_stale_read() {
        let log = CommittedLog::new(vec![event("a", 1, 5)]).unwrap();
        let read = |at, revision| op(at, get("a"), KvOutcome::Read { revision, found: Vec::new() });
        let write = op(10, put("a", 1), applied(5));
        assert_eq!(check(&[write.clone(), read(20, 4)], &log).len(), 1);
        assert_eq!(check(&[write.clone(), read(11, 4)], &log).len(), 0, "they overlap");
        assert_eq!(check(&[write, read(20, 5)], &log).len(), 0);
    }

    #[test]
    fn detects_write_applied_before_send() {
        let log = CommittedLog::new(vec![event("a", 1, 5), event("a", 2, 6)]).unwrap();
        let unknown = op(20, put("a", 1), KvOutcome::Unknown("lost".into()));
        assert_eq!(check(&[op(10, put("a", 2), applied(6)), unknown], &log).len(), 1);
    }
}

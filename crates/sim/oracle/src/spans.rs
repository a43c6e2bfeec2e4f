//! Checks that a read, delete or compare of a span covers exactly the keys `start..end` (etcd v3
//! API, Range), and that a read at an earlier revision returns that revision's state.
//!
//! The [serial](crate::serial) oracle checks for stale responses, and the [watch](crate::watches)
//! oracle checks span watches.

use synod_base::Revision;
use synod_record::{
    CallOutcome, Key, KeyRead, KeySpan, Observation, StoreCall, key_name, revision_at,
};

use crate::calls::TrackedCall;
use crate::oracle::{Oracle, OracleContext, OracleError};
use crate::serial::{describe_read, first_difference};
use crate::truth::GroundTruth;

#[derive(Debug, Default)]
pub(crate) struct SpanOracle;

impl Oracle for SpanOracle {
    const NAME: &'static str = "spans";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        let Observation::Returned { op, outcome, .. } = observation else { return Ok(()) };
        let Some(op) = cx.calls.get(*op) else { return Ok(()) };
        check_outcome(cx.truth, op, outcome)
            .map_err(|message| OracleError::client(op.client, format!("c{} {message}", op.client)))
    }
}

fn check_outcome(
    truth: &GroundTruth,
    op: &TrackedCall,
    outcome: &CallOutcome,
) -> Result<(), String> {
    match (&op.call, outcome) {
        (
            &StoreCall::GetSpan { span, offset, limit, .. },
            CallOutcome::Keys { revision, reads },
        ) => {
            let read_revision =
                offset.map_or(*revision, |offset| revision_at(op.client_revision, offset));
            if read_revision > *revision {
                return Err(format!(
                    "read revision {read_revision} from a store at revision {revision}"
                ));
            }
            check_read(truth, span, read_revision, limit, reads)
        }
        (&StoreCall::DeleteSpan { span }, &CallOutcome::Written { revision, succeeded, .. }) => {
            check_delete(truth, span, revision, succeeded)
        }
        (
            &StoreCall::PutIfSpanUnchanged { span, .. },
            &CallOutcome::Written { revision, succeeded, .. },
        ) => check_compare(truth, span, op.client_revision, revision, succeeded),
        _ => Ok(()),
    }
}

fn check_read(
    truth: &GroundTruth,
    span: KeySpan,
    read_revision: Revision,
    limit: Option<usize>,
    reads: &[KeyRead],
) -> Result<(), String> {
    let Some(mut live) = live_keys(truth, span, read_revision) else { return Ok(()) };
    live.truncate(limit.unwrap_or(usize::MAX));
    let Some((reported, actual)) = first_difference(reads, &live) else { return Ok(()) };
    Err(format!(
        "read {span} at revision {read_revision}: it saw {}, expected {}",
        describe_read(reported),
        describe_read(actual)
    ))
}

fn check_delete(
    truth: &GroundTruth,
    span: KeySpan,
    revision: Revision,
    succeeded: bool,
) -> Result<(), String> {
    let Some(live) = live_keys(truth, span, evaluated_at(revision, succeeded)) else {
        return Ok(());
    };
    let held: Vec<Key> = live.iter().map(|read| read.key).collect();
    let deleted: Vec<Key> = match truth.change(revision) {
        _ if !succeeded => Vec::new(),
        None => return Ok(()),
        Some(change) => {
            let deletions = change.events.iter().filter(|event| event.serial.is_none());
            deletions.map(|event| event.key).collect()
        }
    };
    if deleted == held {
        return Ok(());
    }
    let (deleted, held) = (names(&deleted), names(&held));
    Err(format!("deleted [{deleted}] at revision {revision}, but {span} held [{held}]"))
}

fn check_compare(
    truth: &GroundTruth,
    span: KeySpan,
    client_revision: Revision,
    revision: Revision,
    succeeded: bool,
) -> Result<(), String> {
    let Some(live) = live_keys(truth, span, evaluated_at(revision, succeeded)) else {
        return Ok(());
    };
    let description = format!("wrote if {span} has no key newer than revision {client_revision}");
    match live.iter().find(|read| read.mod_revision > client_revision) {
        Some(newer) if succeeded => {
            Err(format!("{description}: done despite {}", describe_read(Some(newer))))
        }
        None if !succeeded => {
            Err(format!("{description}: refused at {revision}, though it has none"))
        }
        _ => Ok(()),
    }
}

/// Returns the revision that a write was evaluated against. An unsuccessful write creates no
/// revision.
fn evaluated_at(revision: Revision, succeeded: bool) -> Revision {
    Revision::new(revision.get().saturating_sub(u64::from(succeeded)))
}

/// Returns the span's keys at a revision, if that revision is known.
fn live_keys(truth: &GroundTruth, span: KeySpan, read_revision: Revision) -> Option<Vec<KeyRead>> {
    truth
        .is_known(read_revision)
        .then(|| truth.keys_at(read_revision).filter(|read| span.contains(read.key)).collect())
}

fn names(keys: &[Key]) -> String {
    keys.iter().map(|key| key_name(*key)).collect::<Vec<_>>().join(" ")
}

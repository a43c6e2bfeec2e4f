//! Checks every response against the ground truth, in one pass.
//!
//! Each write has a unique serial number in its value, and each response a revision, so responses
//! can be checked independently:
//!
//! - A read must return exactly the state at its revision.
//! - A linearizable read must not be older than any revision seen before its invocation (Herlihy
//!   and Wing, "Linearizability", 1990).
//! - A write must take effect once, at the reported revision and after its invocation.
//! - A failed call must have no effect.
//!
//! This oracle trusts the reported revisions. The [linearizability](crate::linearizability) checker
//! does not.

use std::collections::BTreeMap;

use synod_base::Revision;
use synod_record::{
    CallOutcome, FIRST_LOCK_KEY, Key, KeyRead, Observation, OpId, Serial, StoreCall, key_name,
};

use crate::calls::{CallEnd, TrackedCall, written_keys, written_serial};
use crate::oracle::{Oracle, OracleContext, OracleError};
use crate::truth::{KeyChange, RevisionChange};

#[derive(Debug, Default)]
pub(crate) struct SerialOracle {
    applied_deletes: BTreeMap<Key, u64>,
}

impl Oracle for SerialOracle {
    const NAME: &'static str = "serial";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        let Observation::Returned { op: id, outcome, .. } = observation else { return Ok(()) };
        let Some(op) = cx.calls.get(*id) else { return Ok(()) };
        match outcome {
            CallOutcome::Failed(_) => check_failed(cx, op),
            CallOutcome::Appended { .. }
            | CallOutcome::Lease { .. }
            | CallOutcome::Records { .. }
            | CallOutcome::Unknown => Ok(()),
            CallOutcome::Keys { revision, reads } => check_read(cx, op, *revision, reads),
            CallOutcome::Written { revision, succeeded, found } => {
                check_write(cx, *id, op, *revision, *succeeded, *found)
            }
        }
    }

    fn check_revision(
        &mut self,
        cx: &OracleContext<'_>,
        change: &RevisionChange,
    ) -> Result<(), OracleError> {
        for event in &change.events {
            match event.serial {
                Some(serial) => check_put(cx, change, event, serial)?,
                None => self.check_delete(cx, change, event)?,
            }
        }
        Ok(())
    }
}

impl SerialOracle {
    /// Checks that a key is not deleted more often than clients requested. Locks (the keys from
    /// `LOCK_KEYS` up) are exempt, because they also expire with their leases.
    fn check_delete(
        &mut self,
        cx: &OracleContext<'_>,
        change: &RevisionChange,
        event: &KeyChange,
    ) -> Result<(), OracleError> {
        if event.key >= FIRST_LOCK_KEY {
            return Ok(());
        }
        let deleted = self.applied_deletes.entry(event.key).or_default();
        *deleted += 1;
        if *deleted > cx.calls.delete_count(event.key) {
            return Err(OracleError::global(format!(
                "{} was deleted at revision {}, its deletion number {deleted}, with only {} \
                 deletes requested",
                key_name(event.key),
                change.revision,
                cx.calls.delete_count(event.key),
            )));
        }
        Ok(())
    }
}

/// Checks that an applied write was requested and is atomic.
fn check_put(
    cx: &OracleContext<'_>,
    change: &RevisionChange,
    event: &KeyChange,
    serial: Serial,
) -> Result<(), OracleError> {
    let (key, revision) = (key_name(event.key), change.revision);
    let Some((_, op)) = cx.calls.writer(serial) else {
        return Err(OracleError::global(format!(
            "phantom: {key} holds #{serial} at revision {revision}, which no client has written"
        )));
    };
    let fail = |message: &str| {
        let message = format!("#{serial} of c{} at revision {revision}: {message}", op.client);
        Err(OracleError::client(op.client, message))
    };
    let keys = written_keys(&op.call);
    if !keys.contains(&event.key) {
        return fail(&format!("written to {key}, which the call does not name"));
    }
    if change.events.len() != keys.len() {
        let (len, keys) = (change.events.len(), keys.len());
        return fail(&format!("the revision changes {len} keys, the call {keys}"));
    }
    match op.end {
        Some(CallEnd::Failed) => fail("applied although the client got a failure"),
        Some(CallEnd::Completed(reported)) if reported != revision => {
            fail(&format!("the response reported revision {reported}"))
        }
        _ if revision <= op.min_revision => {
            fail(&format!("invoked only after revision {} had been seen", op.min_revision))
        }
        _ => Ok(()),
    }
}

/// Checks that a failed call had no effect.
fn check_failed(cx: &OracleContext<'_>, op: &TrackedCall) -> Result<(), OracleError> {
    let Some(serial) = written_serial(&op.call) else { return Ok(()) };
    if let Some(revision) = cx.truth.written_at(serial) {
        let client = op.client;
        return Err(OracleError::client(
            client,
            format!(
                "c{client} got a failure for write #{serial}, but it was applied at revision \
                 {revision}"
            ),
        ));
    }
    Ok(())
}

fn check_read(
    cx: &OracleContext<'_>,
    op: &TrackedCall,
    revision: Revision,
    reads: &[KeyRead],
) -> Result<(), OracleError> {
    let fail = |message: String| {
        let message = format!("c{} read at revision {revision}: {message}", op.client);
        Err(OracleError::client(op.client, message))
    };
    let (key, linearizable) = match op.call {
        StoreCall::Get { key, linearizable } => (Some(key), linearizable),
        StoreCall::GetAll { linearizable } | StoreCall::GetSpan { linearizable, .. } => {
            (None, linearizable)
        }
        _ => return fail(String::from("the call is not a read")),
    };
    if linearizable && revision < op.min_revision {
        let min_revision = op.min_revision;
        return fail(format!("stale, revision {min_revision} had been seen before the call"));
    }
    // The span oracle checks the results of span reads.
    if !is_checkable(cx, op, revision)? || matches!(op.call, StoreCall::GetSpan { .. }) {
        return Ok(());
    }
    let truth: Vec<KeyRead> = match key {
        Some(key) => cx.truth.get(key, revision).into_iter().collect(),
        None => cx.truth.keys_at(revision).collect(),
    };
    let mut reads = reads.to_vec();
    reads.sort_unstable_by_key(|read| read.key);
    match first_difference(&reads, &truth) {
        None => Ok(()),
        Some((reported, actual)) => {
            fail(format!("it saw {}, expected {}", describe_read(reported), describe_read(actual)))
        }
    }
}

/// Returns whether the ground truth covers the revision. Fails if no member has reached it.
fn is_checkable(
    cx: &OracleContext<'_>,
    op: &TrackedCall,
    revision: Revision,
) -> Result<bool, OracleError> {
    if cx.truth.is_known(revision) {
        return Ok(true);
    }
    if revision > cx.truth.newest() && cx.truth.is_authoritative() {
        return Err(OracleError::client(
            op.client,
            format!(
                "c{} got a response at revision {revision}, but no member is past {}",
                op.client,
                cx.truth.newest()
            ),
        ));
    }
    Ok(false)
}

fn check_write(
    cx: &OracleContext<'_>,
    id: OpId,
    op: &TrackedCall,
    revision: Revision,
    succeeded: bool,
    found: Option<KeyRead>,
) -> Result<(), OracleError> {
    let (client, number) = (op.client, id.0);
    let fail = |message: String| {
        let message =
            format!("call {number} of c{client}, completed at revision {revision}: {message}");
        Err(OracleError::client(client, message))
    };
    if matches!(op.call, StoreCall::Compact { .. } | StoreCall::Watch { .. }) {
        return Ok(());
    }
    if revision < op.min_revision {
        let min_revision = op.min_revision;
        return fail(format!("stale, revision {min_revision} had been seen before the call"));
    }
    if !is_checkable(cx, op, revision)? {
        return Ok(());
    }
    let before = Revision::new(revision.get().saturating_sub(1));
    let change = cx.truth.change(revision);
    match &op.call {
        call if written_serial(call).is_some() && succeeded => {
            let serial = written_serial(call);
            let holds = |key| {
                change.is_none_or(|change| {
                    change.events.iter().any(|event| event.key == key && event.serial == serial)
                })
            };
            if let Some(key) = written_keys(call).into_iter().find(|key| !holds(*key)) {
                let (key, serial) = (key_name(key), serial.unwrap_or_default());
                return fail(format!("its write #{serial} of {key} is missing"));
            }
            check_condition(cx, op, before).or_else(fail)
        }
        StoreCall::Delete { key } if succeeded => {
            let is_deleted = change.is_none_or(|change| {
                change.events.iter().any(|event| event.key == *key && event.serial.is_none())
            });
            if is_deleted { Ok(()) } else { fail(format!("{} was not deleted", key_name(*key))) }
        }
        StoreCall::Delete { key } => match cx.truth.get(*key, revision) {
            Some(read) => {
                fail(format!("nothing to delete, but there is {}", describe_read(Some(&read))))
            }
            None => Ok(()),
        },
        StoreCall::CompareAndPut { key, .. } | StoreCall::Lock { key, .. } => {
            let is_lock = matches!(op.call, StoreCall::Lock { .. });
            let key = if is_lock { FIRST_LOCK_KEY + key } else { *key };
            let truth = cx.truth.get(key, revision);
            if truth != found {
                let (reported, actual) =
                    (describe_read(found.as_ref()), describe_read(truth.as_ref()));
                return fail(format!("it found {reported}, expected {actual}"));
            }
            let expected = op.expected.map(|read| read.mod_revision);
            if !is_lock && truth.map(|read| read.mod_revision) == expected {
                return fail(format!("refused although {} was as expected", key_name(key)));
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks that the condition of an applied write held at the preceding revision.
fn check_condition(
    cx: &OracleContext<'_>,
    op: &TrackedCall,
    before: Revision,
) -> Result<(), String> {
    let (key, expected) = match op.call {
        StoreCall::CompareAndPut { key, .. } => (key, op.expected.map(|read| read.mod_revision)),
        StoreCall::Lock { key, .. } => (FIRST_LOCK_KEY + key, None),
        _ => return Ok(()),
    };
    if !cx.truth.is_known(before) {
        return Ok(());
    }
    let truth = cx.truth.get(key, before);
    if truth.map(|read| read.mod_revision) == expected {
        return Ok(());
    }
    let actual = describe_read(truth.as_ref());
    let expected =
        expected.map_or_else(|| String::from("absent"), |at| format!("of revision {at}"));
    Err(format!("{} was expected to be {expected}, but was {actual}", key_name(key)))
}

/// Returns the first difference between two lists of reads sorted by key.
pub(crate) fn first_difference<'a>(
    left: &'a [KeyRead],
    right: &'a [KeyRead],
) -> Option<(Option<&'a KeyRead>, Option<&'a KeyRead>)> {
    let index = left.iter().zip(right).take_while(|(a, b)| a == b).count();
    match (left.get(index), right.get(index)) {
        (None, None) => None,
        (Some(a), Some(b)) if a.key < b.key => Some((Some(a), None)),
        (Some(a), Some(b)) if a.key > b.key => Some((None, Some(b))),
        (a, b) => Some((a, b)),
    }
}

pub(crate) fn describe_read(read: Option<&KeyRead>) -> String {
    match read {
        None => String::from("nothing"),
        Some(KeyRead { key, serial, mod_revision, create_revision }) => {
            let key = key_name(*key);
            format!("{key}=#{serial} of revision {mod_revision} (created at {create_revision})")
        }
    }
}

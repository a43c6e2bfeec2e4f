//! Starts the compensation of a running or finished saga.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use synod_events::AppKeyspaces;
use synod_keyspace::Error as KeyspaceError;
use synod_saga::{self as core, AbortReason, SagaInput};
use synod_spec::SagaSpec;
use synod_store::{
    Compare, CompareOp, Error as StoreError, KeyCheck, KeyRange, KeyspaceId, Op, Position, Put,
    Store, Txn,
};

use crate::clock::Timestamp;
use crate::definition::{DefinitionCache, SagaDefinition};
use crate::end_event;
use crate::error::SagaError;
use crate::record::{MAX_WRITE_ATTEMPTS, SagaRecord, key};
use crate::restore::RestoreMarker;
use crate::start::{SagaRequestOutcome, insert_record};

/// Starts undoing a saga that is running, done or given up.
///
/// A saga that has ended is recreated from its end event, on the condition that it has not ended
/// again since. A saga restored from a backup is suspended, and the undo resumes it. The write may
/// exceed the app's quota, because an undo must always be possible.
pub(crate) async fn undo_saga(
    store: &dyn Store,
    keyspace: KeyspaceId,
    id: &str,
    now: Timestamp,
) -> Result<SagaRequestOutcome, SagaError> {
    let key = key(id);
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let found = synod_controller::list(store, keyspace, &[KeyRange::key(&*key)]).await?;
        let mut ops = Vec::new();
        let (check, mut record) = match found.kvs.first() {
            Some(kv) => {
                let mut record = SagaRecord::decode(kv, &mut DefinitionCache::default())?;
                RestoreMarker::read(store, keyspace).await?.suspend_if_restored(
                    id,
                    kv,
                    &mut record,
                );
                (KeyCheck::ModRevision(CompareOp::Equal, kv.mod_revision), record)
            }
            None => {
                let Some(ended) = end_event::read(store, keyspace, id).await? else {
                    return Err(SagaError::not_found(id));
                };
                if !matches!(&*ended.summary().state, "done" | "given-up") {
                    return Ok(SagaRequestOutcome::Ended(ended));
                }
                ops.push(end_event::require_end_count(keyspace, id, ended.end_count));
                (KeyCheck::Absent, ended.to_record(id)?)
            }
        };
        record.convert_to_timebase(now.timebase);
        match is_undoing(&record) {
            true if record.machine.journal().is_restored => record.machine.resume_restored(now.ms),
            true => return Ok(SagaRequestOutcome::Running { is_new: false }),
            false if !record.machine.can_be_undone() => return Ok(SagaRequestOutcome::NotUndoable),
            false => {
                record.machine.apply(now.ms, SagaInput::Decision(core::OperatorDecision::Undo));
            }
        }
        ops.push(Op::Put(Put::new(keyspace, &*key, record.encode())));
        let is_unchanged = Compare { keyspace, range: KeyRange::key(&*key), check };
        match AppKeyspaces::commit_raising_quota(store, Txn::new(ops).when(is_unchanged)).await {
            Ok(response) if response.succeeded => {
                return Ok(SagaRequestOutcome::Running { is_new: false });
            }
            Ok(_) | Err(StoreError::Rejected(KeyspaceError::StreamRevisionMismatch { .. })) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(SagaError::Conflict { id: id.to_owned() })
}

/// Starts undoing a step's nested saga. If it has not started, stores an empty undone saga under
/// its id, so that a late start has no effect.
pub(crate) async fn undo_nested(
    store: &dyn Store,
    keyspace: KeyspaceId,
    id: &str,
    name: &str,
    now: Timestamp,
) -> Result<SagaRequestOutcome, SagaError> {
    let saga =
        SagaSpec { name: name.to_owned(), on: None, deadline: Duration::ZERO, steps: vec![] };
    let empty = Arc::new(SagaDefinition::new(saga, &BTreeMap::new()));
    for _ in 0..MAX_WRITE_ATTEMPTS {
        match undo_saga(store, keyspace, id, now).await {
            Err(SagaError::NotFound { .. }) => {}
            result => return result,
        }
        let (empty, input) = (Arc::clone(&empty), RawValue::NULL.to_owned());
        let mut record = SagaRecord::new(empty, input, Position::ZERO, now);
        record.machine.apply(now.ms, SagaInput::Decision(core::OperatorDecision::Undo));
        match insert_record(store, keyspace, id, record).await {
            Ok(SagaRequestOutcome::Running { is_new: true }) => {
                return Ok(SagaRequestOutcome::Running { is_new: true });
            }
            // Retention removed the end event, so the saga's outcome is unknown.
            Err(SagaError::Expired { .. }) => return Ok(SagaRequestOutcome::NotUndoable),
            Ok(_) => {}
            Err(error) => return Err(error),
        }
    }
    Err(SagaError::Conflict { id: id.to_owned() })
}

pub(crate) fn is_undoing(record: &SagaRecord) -> bool {
    !matches!(record.machine.journal().abort_reason, None | Some(AbortReason::GivenUp))
}

//! Starts the compensation of a running or finished saga.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use synod_events::AppKeyspaces;
use synod_keyspace::Error as Refused;
use synod_saga::{self as core, AbortReason, SagaInput};
use synod_spec::SagaSpec;
use synod_store::{
    Compare, CompareOp, Error as StoreError, KeyCheck, KeyRange, KeyspaceId, Op, Position, Put,
    Store, Txn,
};

use crate::clock::Timestamp;
use crate::definition::{Definition, Definitions};
use crate::ended;
use crate::error::SagaError;
use crate::record::{ATTEMPTS, Record, key};
use crate::restore::Restore;
use crate::start::{Found, begin_from};

/// Has a saga undone that runs, or was done.
pub(crate) async fn take_back(
    store: &dyn Store,
    keyspace: KeyspaceId,
    id: &str,
    now: Timestamp,
) -> Result<Found, SagaError> {
    let key = key(id);
    for _ in 0..ATTEMPTS {
        let found = synod_controller::list(store, keyspace, &[KeyRange::key(&*key)]).await?;
        let mut ops = Vec::new();
        let (check, mut record) = match found.kvs.first() {
            Some(kv) => {
                let mut record = Record::read(kv, &mut Definitions::default())?;
                Restore::read(store, keyspace).await?.apply(id, kv, &mut record);
                (KeyCheck::ModRevision(CompareOp::Equal, kv.mod_revision), record)
            }
            None => {
                let Some(ended) = ended::read(store, keyspace, id).await? else {
                    return Err(SagaError::no_saga(id));
                };
                if !matches!(&*ended.outline().state, "done" | "given-up") {
                    return Ok(Found::Ended(ended));
                }
                ops.push(ended::at(keyspace, id, ended.times));
                (KeyCheck::Absent, ended.record(id)?)
            }
        };
        record.rebase(now.timebase);
        match is_turned_back(&record) {
            true if record.saga.journal().is_restored => record.saga.resume_restored(now.ms),
            true => return Ok(Found::Runs { is_new: false }),
            false if !record.saga.can_be_undone() => return Ok(Found::Past),
            false => record.saga.apply(now.ms, SagaInput::Decision(core::OperatorDecision::Undo)),
        }
        ops.push(Op::Put(Put::new(keyspace, &*key, record.write())));
        let is_same = Compare { keyspace, range: KeyRange::key(&*key), check };
        match AppKeyspaces::commit_reserved(store, Txn::new(ops).when(is_same)).await {
            Ok(done) if done.succeeded => return Ok(Found::Runs { is_new: false }),
            Ok(_) | Err(StoreError::Rejected(Refused::StreamRevision { .. })) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(SagaError::Conflict { id: id.to_owned() })
}

/// Has the saga of a step undone. One that has not begun is begun as undone, so that it does not begin when that comes late.
pub(crate) async fn take_back_step(
    store: &dyn Store,
    keyspace: KeyspaceId,
    id: &str,
    name: &str,
    now: Timestamp,
) -> Result<Found, SagaError> {
    let saga =
        SagaSpec { name: name.to_owned(), on: None, deadline: Duration::ZERO, steps: vec![] };
    let nothing = Arc::new(Definition::new(saga, &BTreeMap::new()));
    for _ in 0..ATTEMPTS {
        match take_back(store, keyspace, id, now).await {
            Err(SagaError::NotFound { .. }) => {}
            found => return found,
        }
        let (nothing, input) = (Arc::clone(&nothing), RawValue::NULL.to_owned());
        let mut record = Record::new(nothing, input, Position::ZERO, now);
        record.saga.apply(now.ms, SagaInput::Decision(core::OperatorDecision::Undo));
        match begin_from(store, keyspace, id, record).await {
            Ok(Found::Runs { is_new: true }) => return Ok(Found::Runs { is_new: true }),
            // It was done or undone, and nobody knows.
            Err(SagaError::Gone { .. }) => return Ok(Found::Past),
            Ok(_) => {}
            Err(error) => return Err(error),
        }
    }
    Err(SagaError::Conflict { id: id.to_owned() })
}

pub(crate) fn is_turned_back(record: &Record) -> bool {
    !matches!(record.saga.journal().abort_reason, None | Some(AbortReason::GivenUp))
}

//! Stores a new saga, for a client or for a step of another saga.

use std::sync::Arc;

use serde_json::value::RawValue;
use synod_events::{AppKeyspaces, last_position};
use synod_keyspace::Error as Refused;
use synod_saga::{SagaInput, StepDirection};
use synod_store::{
    Compare, Error as StoreError, KeyCheck, KeyRange, KeyspaceId, Op, Position, Put, Store, Txn,
};

use crate::clock::Timestamp;
use crate::definition::Definition;
use crate::ended::{self, Ended};
use crate::error::SagaError;
use crate::id;
use crate::record::{Record, key};

/// So that what a saga was given and what its steps answer fit into one value.
pub(crate) const INPUT_BYTES: usize = 512 << 10;

/// What is there of a saga that was to begin, or to be undone.
pub(crate) enum Found {
    Ended(Ended),
    /// It can't be undone any more.
    Past,
    /// It goes on.
    Runs {
        /// Whether it did not before.
        is_new: bool,
    },
}

/// What a saga is given.
pub(crate) struct Given {
    pub(crate) input: Box<RawValue>,
    /// What the steps of the saga have answered that begins it, if one does.
    pub(crate) above: Option<Box<RawValue>>,
    pub(crate) subject: Option<String>,
    /// Set if the parent was restored from a backup, so that this saga may have run before: the direction to run in.
    pub(crate) rerun: Option<StepDirection>,
}

/// Begins a saga, unless it runs or has ended.
pub(crate) async fn begin(
    store: &dyn Store,
    keyspace: KeyspaceId,
    id: &str,
    definition: Arc<Definition>,
    Given { input, above, subject, rerun }: Given,
    now: Timestamp,
) -> Result<Found, SagaError> {
    let from = match definition.awaits().next() {
        Some(_) => last_position(store, keyspace).await?,
        None => Position::ZERO,
    };
    let mut record = Record { above, ..Record::new(definition, input, from, now) };
    if let Some(way) = rerun {
        record.saga.mark_restored();
        match way {
            StepDirection::Do => record.saga.resume_restored(now.ms),
            StepDirection::Undo => {
                record.saga.apply(now.ms, SagaInput::Decision(synod_saga::OperatorDecision::Undo))
            }
        }
    }
    begin_from(store, keyspace, id, record.about(id, subject.as_deref())).await
}

/// The same for one that hears events from its own position on.
pub(crate) async fn begin_from(
    store: &dyn Store,
    keyspace: KeyspaceId,
    id: &str,
    record: Record,
) -> Result<Found, SagaError> {
    let key = key(id);
    let is_new = Compare { keyspace, range: KeyRange::key(&*key), check: KeyCheck::Absent };
    let ops = vec![ended::never(keyspace, id), Op::Put(Put::new(keyspace, key, record.write()))];
    let txn = Txn::new(ops).when(is_new);
    // A nested saga is part of work that was already admitted.
    let result = match id::parent(id) {
        Some(_) => AppKeyspaces::commit_reserved(store, txn).await,
        None => store.txn(txn).await,
    };
    match result {
        Ok(done) => Ok(Found::Runs { is_new: done.succeeded }),
        Err(StoreError::Rejected(Refused::StreamRevision { .. })) => {
            let ended = ended::read(store, keyspace, id).await?;
            ended.map(Found::Ended).ok_or_else(|| SagaError::Gone { id: id.to_owned() })
        }
        Err(error) => Err(error.into()),
    }
}

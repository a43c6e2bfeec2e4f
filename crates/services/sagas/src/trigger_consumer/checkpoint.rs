//! Loads and stores an app's [`TriggerSet`]. Both `up` and the trigger consumer write it, so every
//! write compares the revision.

use std::sync::Arc;

use serde::Serialize;
use synod_controller::{CorruptValueError, FIRST_FORMAT, decode, encode};
use synod_events::{AppKeyspaces, last_position};
use synod_jobs::{AppReadError, Jobs};
use synod_keyspace::RETENTION_HOLDS;
use synod_store::{
    Compare, CompareOp, DeleteRange, KeyCheck, KeyRange, KeyspaceId, Op, Put, Revision, SYNOD,
    Store, Txn,
};

use super::triggers::{SagaTrigger, TriggerSet};
use crate::error::SagaError;
use crate::record::CHECKPOINT_KEY;

/// The key of the triggers' definitions. They are large and rarely change, so progress is written without them.
const DEFINITIONS_KEY: &str = "sagas-triggers";

/// The stored triggers and their revision.
pub(crate) struct TriggerCheckpoint {
    pub(crate) triggers: TriggerSet,
    keyspace: KeyspaceId,
    /// `None` while the key is absent.
    revision: Option<Revision>,
}

pub(crate) async fn load(
    store: &dyn Store,
    keyspace: KeyspaceId,
) -> Result<TriggerCheckpoint, SagaError> {
    let ranges = [KeyRange::key(CHECKPOINT_KEY), KeyRange::key(DEFINITIONS_KEY)];
    let response = synod_controller::list(store, keyspace, &ranges).await?;
    let find = |key: &str| response.kvs.iter().find(|kv| *kv.key == *key.as_bytes());
    let mut triggers = TriggerSet::default();
    if let Some(kv) = find(CHECKPOINT_KEY) {
        triggers = decode(FIRST_FORMAT, &kv.value)
            .map_err(|error| CorruptValueError::new(CHECKPOINT_KEY, &error))?;
    }
    if let Some(kv) = find(DEFINITIONS_KEY) {
        triggers.definitions = serde_json::from_slice(&kv.value)
            .map_err(|error| CorruptValueError::new(DEFINITIONS_KEY, &error))?;
    }
    Ok(TriggerCheckpoint {
        triggers,
        keyspace,
        revision: find(CHECKPOINT_KEY).map(|kv| kv.mod_revision),
    })
}

/// Updates the stored triggers to the app's stored manifest, and returns them.
pub(crate) async fn sync(
    store: &Arc<dyn Store>,
    app: &str,
    keyspace: KeyspaceId,
) -> Result<TriggerCheckpoint, SagaError> {
    let (jobs, store) = (Jobs::new(Arc::clone(store)), &**store);
    loop {
        let mut checkpoint = load(store, keyspace).await?;
        let manifest = async { Ok((jobs.app_revision(app).await?, jobs.app(app).await?)) };
        let (version, manifest) = match manifest.await {
            Err(AppReadError::NotFound(_)) => return Ok(checkpoint),
            result => result?,
        };
        if checkpoint.triggers.is_empty() && manifest.sagas.values().all(|saga| saga.on.is_none()) {
            return Ok(checkpoint);
        }
        let last = last_position(store, keyspace).await?.get();
        let mut triggers = checkpoint.triggers.clone();
        let dropped = triggers.declare(&manifest.sagas, last);
        let definitions = to_bytes(&triggers.definitions);
        if to_bytes(&triggers) == to_bytes(&checkpoint.triggers)
            && definitions == to_bytes(&checkpoint.triggers.definitions)
        {
            return Ok(checkpoint);
        }
        let range = KeyRange::key(synod_jobs::keys::app(app));
        let check = KeyCheck::ModRevision(CompareOp::Equal, version);
        let write = match triggers.definitions.is_empty() {
            true => Op::Delete(DeleteRange::new(keyspace, KeyRange::key(DEFINITIONS_KEY))),
            false => Op::Put(Put::new(keyspace, DEFINITIONS_KEY, definitions)),
        };
        let txn = Txn::new(vec![write]).when(Compare { keyspace: SYNOD, range, check });
        let first = triggers.processed_through + 1;
        if checkpoint.commit(store, triggers, txn).await? {
            for saga in dropped {
                tracing::warn!(
                    app,
                    saga,
                    first,
                    last,
                    "events at these positions cannot start the saga, because the previous \
                     release did not store its definition; publish them again if they need it"
                );
            }
            return Ok(checkpoint);
        }
    }
}

impl TriggerCheckpoint {
    pub(super) fn parse(&self) -> Result<Vec<SagaTrigger>, CorruptValueError> {
        self.triggers.parse().map_err(|error| CorruptValueError::new(CHECKPOINT_KEY, &error))
    }

    /// Returns the condition that the stored triggers are still these.
    pub(super) fn unchanged_condition(&self) -> Compare {
        let check = self
            .revision
            .map_or(KeyCheck::Absent, |revision| KeyCheck::ModRevision(CompareOp::Equal, revision));
        Compare { keyspace: self.keyspace, range: KeyRange::key(CHECKPOINT_KEY), check }
    }

    /// Stores `triggers` and their retention hold atomically with `txn`. Returns false after a conflict.
    pub(super) async fn commit(
        &mut self,
        store: &dyn Store,
        triggers: TriggerSet,
        mut txn: Txn,
    ) -> Result<bool, synod_store::Error> {
        let keyspace = self.keyspace;
        let write = |key: &str, value: Vec<u8>| match triggers.is_empty() {
            true => Op::Delete(DeleteRange::new(keyspace, KeyRange::key(key))),
            false => Op::Put(Put::new(keyspace, key, value)),
        };
        txn.then.push(write(CHECKPOINT_KEY, to_bytes(&triggers)));
        let hold = format!("{RETENTION_HOLDS}triggers");
        txn.then.push(write(&hold, triggers.processed_through.to_string().into_bytes()));
        let response =
            AppKeyspaces::commit_raising_quota(store, txn.when(self.unchanged_condition())).await?;
        if response.succeeded {
            let changed = response.changed.iter().find(|(changed, _)| *changed == keyspace);
            self.revision = changed.map(|(_, revision)| *revision).filter(|_| !triggers.is_empty());
            self.triggers = triggers;
        }
        Ok(response.succeeded)
    }
}

fn to_bytes(value: &impl Serialize) -> Vec<u8> {
    encode(FIRST_FORMAT, value).expect("the value serializes to JSON")
}

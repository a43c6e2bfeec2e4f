//! Loads and stores an app's [`Triggers`]. Both `up` and the herald write them, so every write compares the revision.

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

use super::triggers::{Trigger, Triggers};
use crate::error::SagaError;
use crate::record::HEARD;

/// The key of the triggers' definitions. They are large and rarely change, so progress is written without them.
const DEFINITIONS: &str = "sagas-triggers";

/// The triggers as they are stored.
pub(crate) struct Checkpoint {
    pub(crate) triggers: Triggers,
    keyspace: KeyspaceId,
    /// `None` while the key is absent.
    revision: Option<Revision>,
}

pub(crate) async fn load(store: &dyn Store, keyspace: KeyspaceId) -> Result<Checkpoint, SagaError> {
    let ranges = [KeyRange::key(HEARD), KeyRange::key(DEFINITIONS)];
    let found = synod_controller::list(store, keyspace, &ranges).await?;
    let find = |key: &str| found.kvs.iter().find(|kv| *kv.key == *key.as_bytes());
    let mut triggers = Triggers::default();
    if let Some(kv) = find(HEARD) {
        triggers = decode(FIRST_FORMAT, &kv.value)
            .map_err(|error| CorruptValueError::new(HEARD, &error))?;
    }
    if let Some(kv) = find(DEFINITIONS) {
        triggers.definitions = serde_json::from_slice(&kv.value)
            .map_err(|error| CorruptValueError::new(DEFINITIONS, &error))?;
    }
    Ok(Checkpoint { triggers, keyspace, revision: find(HEARD).map(|kv| kv.mod_revision) })
}

/// Updates the stored triggers to the app's stored manifest, and returns them.
pub(crate) async fn sync(
    store: &Arc<dyn Store>,
    app: &str,
    keyspace: KeyspaceId,
) -> Result<Checkpoint, SagaError> {
    let (jobs, store) = (Jobs::new(Arc::clone(store)), &**store);
    loop {
        let mut checkpoint = load(store, keyspace).await?;
        let manifest = async { Ok((jobs.version(app).await?, jobs.app(app).await?)) };
        let (version, manifest) = match manifest.await {
            Err(AppReadError::NotFound(_)) => return Ok(checkpoint),
            found => found?,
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
            true => Op::Delete(DeleteRange::new(keyspace, KeyRange::key(DEFINITIONS))),
            false => Op::Put(Put::new(keyspace, DEFINITIONS, definitions)),
        };
        let txn = Txn::new(vec![write]).when(Compare { keyspace: SYNOD, range, check });
        let first = triggers.to + 1;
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

impl Checkpoint {
    pub(super) fn parse(&self) -> Result<Vec<Trigger>, CorruptValueError> {
        self.triggers.parse().map_err(|error| CorruptValueError::new(HEARD, &error))
    }

    /// Returns the condition that the stored triggers are still these.
    pub(super) fn unchanged(&self) -> Compare {
        let check = self
            .revision
            .map_or(KeyCheck::Absent, |at| KeyCheck::ModRevision(CompareOp::Equal, at));
        Compare { keyspace: self.keyspace, range: KeyRange::key(HEARD), check }
    }

    /// Stores `triggers` and their retention hold atomically with `txn`. Returns false after a conflict.
    pub(super) async fn commit(
        &mut self,
        store: &dyn Store,
        triggers: Triggers,
        mut txn: Txn,
    ) -> Result<bool, synod_store::Error> {
        let keyspace = self.keyspace;
        let write = |key: &str, value: Vec<u8>| match triggers.is_empty() {
            true => Op::Delete(DeleteRange::new(keyspace, KeyRange::key(key))),
            false => Op::Put(Put::new(keyspace, key, value)),
        };
        txn.then.push(write(HEARD, to_bytes(&triggers)));
        let hold = format!("{RETENTION_HOLDS}triggers");
        txn.then.push(write(&hold, triggers.to.to_string().into_bytes()));
        let response = AppKeyspaces::commit_reserved(store, txn.when(self.unchanged())).await?;
        if response.succeeded {
            let changed = response.changed.iter().find(|(changed, _)| *changed == keyspace);
            self.revision = changed.map(|(_, revision)| *revision).filter(|_| !triggers.is_empty());
            self.triggers = triggers;
        }
        Ok(response.succeeded)
    }
}

fn to_bytes(value: &impl Serialize) -> Vec<u8> {
    encode(FIRST_FORMAT, value).expect("text and numbers have a JSON form")
}

//! Decisions about sagas that were restored from a backup.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use synod_store::{KeyRange, KeyValue, KeyspaceId};

use super::{DecisionRequest, Sagas};
use crate::definition::DefinitionCache;
use crate::error::SagaError;
use crate::id;
use crate::record::{SAGAS_PREFIX, SagaRecord, key};
use crate::restore::RestoreMarker;

/// The number of decisions in flight. The store commits concurrent writes together.
const CONCURRENCY: usize = 64;

/// A decision for all restored sagas of an app.
#[derive(Clone, Copy, Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RestoredDecision {
    GiveUp,
    Retry,
    Undo,
}

/// The result of a decision for all restored sagas. Nested sagas follow their parents and are not listed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestoredReport {
    /// The ids of the sagas to which the decision was applied.
    pub decided: Vec<String>,
    /// The sagas to which it could not be applied.
    pub rejected: Vec<RejectedSaga>,
}

/// A saga to which a decision could not be applied.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RejectedSaga"))]
pub struct RejectedSaga {
    pub id: String,
    pub reason: String,
}

impl Sagas {
    /// Applies a decision to every saga that waits for one after a restore.
    ///
    /// # Errors
    /// Fails if the store fails. Another call then handles the remaining sagas.
    pub async fn decide_restored(
        &self,
        keyspace: KeyspaceId,
        decision: RestoredDecision,
    ) -> Result<RestoredReport, SagaError> {
        let decision = &match decision {
            RestoredDecision::GiveUp => DecisionRequest::GiveUp,
            RestoredDecision::Retry => DecisionRequest::Retry { step: None, input: None },
            RestoredDecision::Undo => DecisionRequest::Undo,
        };
        let mut results = stream::iter(self.restored_roots(keyspace, "").await?)
            .map(|id| async move { (self.decide(keyspace, &id, decision).await, id) })
            .buffered(CONCURRENCY);
        let mut report = RestoredReport::default();
        while let Some((result, id)) = results.next().await {
            match result {
                Ok(()) => report.decided.push(id),
                Err(SagaError::NotApplicable { reason }) => {
                    report.rejected.push(RejectedSaga { id, reason });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(report)
    }

    /// Resumes the restored sagas that are nested in this one.
    pub(super) async fn resume_nested(
        &self,
        keyspace: KeyspaceId,
        id: &str,
    ) -> Result<(), SagaError> {
        let retry = DecisionRequest::Retry { step: None, input: None };
        for child in self.restored_roots(keyspace, &id::nested_prefix(id)).await? {
            match Box::pin(self.decide(keyspace, &child, &retry)).await {
                // A concurrent decision came first.
                Ok(()) | Err(SagaError::NotApplicable { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the restored sagas whose ids start with `prefix`, except those whose parent is among them.
    async fn restored_roots(
        &self,
        keyspace: KeyspaceId,
        prefix: &str,
    ) -> Result<Vec<String>, SagaError> {
        let found =
            synod_controller::list(&*self.store, keyspace, &[KeyRange::prefix(key(prefix))])
                .await?;
        let restore = RestoreMarker::read(&*self.store, keyspace).await?;
        let (mut ids, mut definitions) = (BTreeSet::new(), DefinitionCache::default());
        for kv in &found.kvs {
            let id = kv.key.to_text_lossy().split_off(SAGAS_PREFIX.len());
            let mut record = SagaRecord::decode(kv, &mut definitions)?;
            restore.suspend_if_restored(&id, kv, &mut record);
            if record.machine.journal().is_restored {
                ids.insert(id);
            }
        }
        let is_root = |id: &&String| id::parent(id).is_none_or(|parent| !ids.contains(parent));
        Ok(ids.iter().filter(is_root).cloned().collect())
    }

    /// Reads a saga that is about to be changed. The orchestrator may not have recorded a restore
    /// in it yet.
    pub(super) async fn read_for_update(
        &self,
        keyspace: KeyspaceId,
        id: &str,
    ) -> Result<Option<(Arc<KeyValue>, SagaRecord)>, SagaError> {
        let Some((kv, mut record)) = self.read(keyspace, id).await? else { return Ok(None) };
        RestoreMarker::read(&*self.store, keyspace).await?.suspend_if_restored(
            id,
            &kv,
            &mut record,
        );
        Ok(Some((kv, record)))
    }
}

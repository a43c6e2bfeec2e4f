//! Updates a running saga's request targets from the current manifest.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_spec::{SagaAction, SagaSpec};
use synod_store::{KeyRange, KeyspaceId};

use super::Sagas;
use crate::definition::SagaDefinition;
use crate::error::SagaError;
use crate::id;
use crate::record::{MAX_WRITE_ATTEMPTS, SAGAS_PREFIX, key};

impl Sagas {
    /// Copies `call` and `undo` from the current manifest into the steps of the same name, in a
    /// saga and its nested sagas. Never adds, removes or reorders steps or undos.
    ///
    /// # Errors
    /// Fails if the manifest has no saga of that name, or the store fails.
    pub async fn update_targets(
        &self,
        app: &str,
        keyspace: KeyspaceId,
        id: &str,
    ) -> Result<(), SagaError> {
        let manifest = self.manifests.get(app).await?;
        let current = &manifest.app.sagas;
        let Some((_, record)) = self.read(keyspace, id).await? else { return Ok(()) };
        let SagaDefinition { spec, nested, .. } = &*record.definition;
        if !nested.keys().chain([&spec.name]).any(|name| current.contains_key(name)) {
            let reason = format!(
                "the manifest has no saga {:?}; if it was renamed, put the name back and run `synod up` first",
                spec.name
            );
            return Err(SagaError::NotApplicable { reason });
        }
        self.update_targets_of_one(keyspace, id, current).await?;
        let nested_range = KeyRange::prefix(key(&id::nested_prefix(id)));
        for kv in synod_controller::list(&*self.store, keyspace, &[nested_range]).await?.kvs {
            let key = kv.key.to_text_lossy();
            self.update_targets_of_one(
                keyspace,
                key.strip_prefix(SAGAS_PREFIX).unwrap_or_default(),
                current,
            )
            .await?;
        }
        Ok(())
    }

    async fn update_targets_of_one(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        current: &BTreeMap<String, SagaSpec>,
    ) -> Result<(), SagaError> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let Some((kv, mut record)) = self.read_for_update(keyspace, id).await? else {
                return Ok(());
            };
            let SagaDefinition { spec, nested, .. } = &*record.definition;
            let nested = nested
                .iter()
                .map(|(name, saga)| (name.clone(), with_current_targets(saga, current)));
            let definition =
                SagaDefinition::new(with_current_targets(spec, current), &nested.collect());
            record.definition = Arc::new(definition);
            if self.replace(keyspace, id, kv.mod_revision, &record).await? {
                return Ok(());
            }
        }
        Err(SagaError::Conflict { id: id.to_owned() })
    }
}

fn with_current_targets(saga: &SagaSpec, current: &BTreeMap<String, SagaSpec>) -> SagaSpec {
    let mut saga = saga.clone();
    let steps = current.get(&saga.name).map_or(&[][..], |saga| &saga.steps);
    for step in &mut saga.steps {
        let Some(new) = steps.iter().find(|new| new.name == step.name) else { continue };
        if let (SagaAction::Call(target), SagaAction::Call(new)) = (&mut step.action, &new.action) {
            target.clone_from(new);
        }
        if let (Some(target), Some(new)) = (&mut step.undo, &new.undo) {
            target.clone_from(new);
        }
    }
    saga
}

//! Mends where a running saga sends its requests, after the manifest was mended.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_spec::{SagaAction, SagaSpec};
use synod_store::{KeyRange, KeyspaceId};

use super::Sagas;
use crate::definition::Definition;
use crate::error::SagaError;
use crate::id;
use crate::record::{ATTEMPTS, SAGAS, key};

impl Sagas {
    /// Has a saga, and those that it begins, take `call` and `undo` from the steps of the same names in the present
    /// manifest. Which steps it has, their order and what can be undone stay as they are.
    ///
    /// # Errors
    /// When the manifest has no saga of its name, or the store fails.
    pub async fn renew(&self, app: &str, keyspace: KeyspaceId, id: &str) -> Result<(), SagaError> {
        let manifest = self.manifests.of(app).await?;
        let present = &manifest.app.sagas;
        let Some((_, record)) = self.read(keyspace, id).await? else { return Ok(()) };
        let Definition { spec, nested, .. } = &*record.definition;
        if !nested.keys().chain([&spec.name]).any(|name| present.contains_key(name)) {
            let reason = format!(
                "the manifest has no saga {:?}; if it was renamed, put the name back and run `synod up` first",
                spec.name
            );
            return Err(SagaError::Misfit { reason });
        }
        self.renew_one(keyspace, id, present).await?;
        let below = KeyRange::prefix(key(&id::below(id)));
        for kv in synod_controller::list(&*self.store, keyspace, &[below]).await?.kvs {
            let key = kv.key.to_text_lossy();
            self.renew_one(keyspace, key.strip_prefix(SAGAS).unwrap_or_default(), present).await?;
        }
        Ok(())
    }

    async fn renew_one(
        &self,
        keyspace: KeyspaceId,
        id: &str,
        present: &BTreeMap<String, SagaSpec>,
    ) -> Result<(), SagaError> {
        for _ in 0..ATTEMPTS {
            let Some((kv, mut record)) = self.read_for_update(keyspace, id).await? else {
                return Ok(());
            };
            let Definition { spec, nested, .. } = &*record.definition;
            let nested = nested.iter().map(|(name, saga)| (name.clone(), renewed(saga, present)));
            let definition = Definition::new(renewed(spec, present), &nested.collect());
            record.definition = Arc::new(definition);
            if self.replace(keyspace, id, kv.mod_revision, &record).await? {
                return Ok(());
            }
        }
        Err(SagaError::Conflict { id: id.to_owned() })
    }
}

fn renewed(saga: &SagaSpec, present: &BTreeMap<String, SagaSpec>) -> SagaSpec {
    let mut saga = saga.clone();
    let steps = present.get(&saga.name).map_or(&[][..], |saga| &saga.steps);
    for step in &mut saga.steps {
        let Some(new) = steps.iter().find(|new| new.name == step.name) else { continue };
        if let (SagaAction::Call(to), SagaAction::Call(new)) = (&mut step.action, &new.action) {
            to.clone_from(new);
        }
        if let (Some(to), Some(new)) = (&mut step.undo, &new.undo) {
            to.clone_from(new);
        }
    }
    saga
}

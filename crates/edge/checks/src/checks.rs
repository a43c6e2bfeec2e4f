//! Stores check definitions and TTL updates.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_catalog::{
    Catalog, CatalogChange, CatalogError, CatalogRegistration, CatalogView, CheckStatus,
};
use synod_store::{
    Compare, CompareOp, Consistency, Error, KeyCheck, KeyRange, KeyspaceId, Op, Put, RangeRequest,
    Store,
};

use crate::status::truncate;
use crate::{AgentInfo, CheckDefinition, CheckKind, keys};

/// Accepts or refuses a change, given the view that it is planned against.
type Authorize<'a> = dyn Fn(&CatalogView) -> Result<(), CatalogError> + Sync + 'a;

/// A handle to the checks of all agents.
#[derive(Clone)]
pub struct Checks {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) catalog: Catalog,
}

impl Checks {
    #[must_use]
    pub fn new(store: Arc<dyn Store>, keyspace: KeyspaceId, catalog: Catalog) -> Self {
        Self { store, keyspace, catalog }
    }

    /// Returns the live agents, which may be stale.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn agents(&self) -> Result<Vec<AgentInfo>, Error> {
        let request = RangeRequest::new(self.keyspace, KeyRange::prefix(keys::AGENTS));
        let listing = self.store.range(request, Consistency::Serializable).await?;
        Ok(listing.kvs.iter().filter_map(|kv| keys::decode(kv)).collect())
    }

    /// Commits a registration with the definitions of its checks, by id. The catalog deletes a
    /// definition when it deletes the check.
    ///
    /// # Errors
    /// Fails if the registration is invalid, or the store fails.
    pub async fn register(
        &self,
        node: &str,
        registration: CatalogRegistration,
        definitions: &BTreeMap<String, CheckDefinition>,
        authorize: &Authorize<'_>,
    ) -> Result<(), CatalogError> {
        let puts = definitions.iter().map(|(id, definition)| {
            Op::Put(Put::new(self.keyspace, keys::definition(node, id), keys::encode(definition)))
        });
        let puts: Vec<_> = puts.collect();
        self.catalog
            .apply_with(node, &registration.into(), &|view| {
                authorize(view).map(|()| (Vec::new(), puts.clone()))
            })
            .await
            .map(drop)
    }

    /// Sets the result of a TTL check. It also rewrites the definition, which restarts the timer in
    /// whichever process runs it. Returns `false` if there is no such TTL check.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn update_ttl(
        &self,
        node: &str,
        id: &str,
        status: CheckStatus,
        output: &str,
        authorize: &Authorize<'_>,
    ) -> Result<bool, CatalogError> {
        let key = keys::definition(node, id);
        loop {
            let request = RangeRequest::new(self.keyspace, KeyRange::key(key.as_str()));
            let stored = self.store.range(request, Consistency::Linearizable).await?.kvs.pop();
            let Some(stored) = stored else { return Ok(false) };
            let Some(CheckDefinition { kind: CheckKind::Ttl(_), output_bytes_max, .. }) =
                keys::decode(&stored)
            else {
                return Ok(false);
            };
            let change = CatalogChange::UpdateCheck {
                id: id.into(),
                status,
                output: truncate(output, output_bytes_max),
            };
            let unchanged =
                self.compare(&key, KeyCheck::Value(CompareOp::Equal, stored.value.clone()));
            let rewrite = Op::Put(Put::new(self.keyspace, key.as_str(), stored.value.clone()));
            if self
                .catalog
                .apply_with(node, &change, &|view| {
                    authorize(view).map(|()| (vec![unchanged.clone()], vec![rewrite.clone()]))
                })
                .await?
            {
                return Ok(true);
            }
        }
    }

    pub(crate) fn compare(&self, key: &str, check: KeyCheck) -> Compare {
        Compare { keyspace: self.keyspace, range: KeyRange::key(key), check }
    }
}

//! Moves an agent's registrations when its node gets a new name.

use std::collections::BTreeMap;

use synod_catalog::{
    CatalogChange, CatalogError, CatalogRegistration, CatalogView, NodeUpdate, SERF_HEALTH,
};
use synod_store::{Consistency, KeyRange, RangeRequest};

use crate::{AgentInfo, Checks, keys};

impl Checks {
    /// Moves the services and checks of the node `old` to `agent`, and removes that node.
    ///
    /// # Errors
    /// Fails if the store fails, or while the catalog lists Synod's own instances on `old`. Another
    /// call continues the work.
    pub async fn rename_node(&self, old: &str, agent: &AgentInfo) -> Result<(), CatalogError> {
        self.catalog.sync().await?;
        let request = RangeRequest::new(self.keyspace, KeyRange::prefix(keys::definition(old, "")));
        let stored = self.store.range(request, Consistency::Linearizable).await?.kvs;
        let mut definitions: BTreeMap<_, _> = stored
            .iter()
            .filter_map(|kv| {
                Some((keys::parse_definition(&kv.key)?.1.to_owned(), keys::decode(kv)?))
            })
            .collect();
        let moves = moves(&self.catalog.view(), old);
        for (mut registration, removal) in moves {
            registration.node = NodeUpdate::CreateIfMissing(agent.catalog_node());
            let own = registration
                .checks
                .iter()
                .filter_map(|check| definitions.remove_entry(&check.id))
                .collect();
            self.register(&agent.node, registration, &own, &|_| Ok(())).await?;
            self.catalog.apply(old, &removal).await?;
        }
        self.catalog.apply(old, &CatalogChange::DeregisterNode).await
    }
}

/// Returns each outside registration of `node`, with the change that removes it.
fn moves(view: &CatalogView, node: &str) -> Vec<(CatalogRegistration, CatalogChange)> {
    let checks =
        view.service_checks(node, "").filter(|check| check.id != SERF_HEALTH).map(|check| {
            let registration =
                CatalogRegistration { checks: vec![check.value.clone()], ..Default::default() };
            (registration, CatalogChange::DeregisterCheck { id: check.id.clone() })
        });
    let services = view.node_instances(node).filter(|it| it.service.managed.is_none()).map(|it| {
        let registration = CatalogRegistration {
            service: Some(it.service.value.clone()),
            checks: it.service_checks().map(|check| check.value.clone()).collect(),
            ..Default::default()
        };
        (registration, CatalogChange::DeregisterService { id: it.service.id.clone() })
    });
    checks.chain(services).collect()
}

//! Commits changes of an agent's node.

use std::collections::BTreeMap;

use serde::Deserialize;
use synod_catalog::{
    CatalogChange, CatalogCheck, CatalogRegistration, CatalogService, CatalogView, CheckStatus,
    NodeUpdate, SERF_HEALTH,
};

use super::check_body::{CheckBody, ParsedCheck, parse_status};
use super::rights::Rights;
use super::service_body::ServiceBody;
use super::{AgentResult, MAINTENANCE};
use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::state::ConsulState;

const NODE_MAINTENANCE: &str = "_node_maintenance";
const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

pub(super) struct AgentWriter<'a> {
    pub(super) state: &'a ConsulState,
    pub(super) request: &'a ConsulRequest,
    pub(super) node: &'a str,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TtlUpdate {
    status: String,
    output: String,
}

impl AgentWriter<'_> {
    pub(super) async fn register_service(&self) -> AgentResult<()> {
        let (service, checks) = self.request.json::<ServiceBody>()?.parse()?;
        self.register(Some(service), checks).await
    }

    pub(super) async fn register_check(&self) -> AgentResult<()> {
        let body: CheckBody = self.request.json()?;
        if body.name.is_empty() {
            return Err(ConsulError::bad_request("Missing check name"));
        }
        let check = body.parse(&body.service_id, &body.name, "")?;
        self.register(None, vec![check]).await
    }

    pub(super) async fn deregister_service(&self, id: &str) -> AgentResult<()> {
        let change = CatalogChange::DeregisterService { id: id.into() };
        Ok(self
            .state
            .catalog
            .apply_if(self.node, &change, &|view| self.rights(view).owner(id))
            .await?)
    }

    pub(super) async fn deregister_check(&self, id: &str) -> AgentResult<()> {
        if id != SERF_HEALTH {
            let change = CatalogChange::DeregisterCheck { id: id.into() };
            self.state
                .catalog
                .apply_if(self.node, &change, &|view| self.rights(view).check(id))
                .await?;
        }
        Ok(())
    }

    /// Without a `status`, reads the result from the body.
    pub(super) async fn update_ttl(
        &self,
        id: &str,
        status: Option<CheckStatus>,
    ) -> AgentResult<()> {
        let (status, output) = match status {
            Some(status) => (status, self.request.param("note").unwrap_or_default().into()),
            None => {
                let update: TtlUpdate = self.request.json()?;
                (parse_status(&update.status)?, update.output)
            }
        };
        let authorize = |view: &CatalogView| self.rights(view).check(id);
        if self.state.checks.update_ttl(self.node, id, status, &output, &authorize).await? {
            return Ok(());
        }
        // Clients register again when they get this status and text.
        Err(ConsulError::internal(format!(
            "CheckID {id:?} does not have associated TTL; register it with this agent ({})",
            self.node
        )))
    }

    /// Sets the maintenance mode of a service, or of the node if `service_id` is empty.
    pub(super) async fn set_maintenance(&self, service_id: &str) -> AgentResult<()> {
        self.request
            .param("enable")
            .ok_or_else(|| ConsulError::bad_request("Missing value for enable"))?;
        let enable = self.request.flag("enable")?;
        let catalog = &self.state.catalog;
        let authorize = |view: &CatalogView| self.rights(view).owner(service_id);
        catalog.sync().await?;
        authorize(&catalog.view())?;
        if !service_id.is_empty() && catalog.view().instance(self.node, service_id).is_none() {
            return Err(ConsulError::not_found(format!(
                "No service registered with ID {service_id:?}"
            )));
        }
        let (id, name, owner) = match service_id {
            "" => (NODE_MAINTENANCE.into(), "Node Maintenance Mode", "node"),
            _ => (
                format!("{SERVICE_MAINTENANCE}{service_id}"),
                "Service Maintenance Mode",
                "service",
            ),
        };
        if !enable {
            return self.deregister_check(&id).await;
        }
        // The first reason stays.
        if catalog.view().check(self.node, &id).is_some() {
            return Ok(());
        }
        let default_reason = format!(
            "Maintenance mode is enabled for this {owner}, but no reason was provided. This is a default message."
        );
        let check = CatalogCheck {
            id,
            name: name.into(),
            status: CheckStatus::Critical,
            notes: self.request.param("reason").map_or(default_reason, Into::into),
            service_id: service_id.into(),
            kind: MAINTENANCE.into(),
            ..CatalogCheck::default()
        };
        let registration = CatalogRegistration { checks: vec![check], ..Default::default() };
        Ok(catalog.apply_if(self.node, &registration.into(), &authorize).await?)
    }

    async fn register(
        &self,
        service: Option<CatalogService>,
        checks: Vec<ParsedCheck>,
    ) -> AgentResult<()> {
        let mut registration = CatalogRegistration {
            node: NodeUpdate::CreateIfMissing(self.request.agent.catalog_node()),
            service,
            checks: Vec::new(),
            keep_status: true,
            replace_checks: self.request.flag("replace-existing-checks")?,
        };
        let mut definitions = BTreeMap::new();
        for (check, definition) in checks {
            let id = &check.id;
            if id == SERF_HEALTH || id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE) {
                return Err(ConsulError::bad_request(format!(
                    "The check ID {id:?} is reserved; choose another"
                )));
            }
            definitions.insert(id.clone(), definition);
            registration.checks.push(check);
        }
        let authorize = |view: &CatalogView| {
            self.rights(view).registration(&registration, definitions.values())
        };
        Ok(self
            .state
            .checks
            .register(self.node, registration.clone(), &definitions, &authorize)
            .await?)
    }

    fn rights<'a>(&'a self, view: &'a CatalogView) -> Rights<'a> {
        Rights { authorizer: &self.request.authorizer, view, node: self.node }
    }
}

//! Authorizes and commits changes of an agent's node.

use std::collections::BTreeMap;

use serde::Deserialize;
use synod_catalog::{
    CatalogChange, CatalogCheck, CatalogError, CatalogRegistration, CatalogService, CheckStatus,
    NodeUpdate, SERF_HEALTH,
};
use synod_checks::CheckKind;
use synod_consul_policy::{Access, Resource};

use super::check_body::{CheckBody, ParsedCheck, parse_status};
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
        self.request.authorizer.require(Resource::Service, Access::Write, &service.name)?;
        self.authorize_owner(&service.id)?;
        self.register(Some(service), checks).await
    }

    pub(super) async fn register_check(&self) -> AgentResult<()> {
        let body: CheckBody = self.request.json()?;
        if body.name.is_empty() {
            return Err(ConsulError::bad_request("Missing check name"));
        }
        let check = body.parse(&body.service_id, &body.name, "")?;
        if !self.authorize_owner(&body.service_id)? {
            return Err(CatalogError::UnknownService(body.service_id).into());
        }
        self.register(None, vec![check]).await
    }

    pub(super) async fn deregister_service(&self, id: &str) -> AgentResult<()> {
        if self.authorize_owner(id)? {
            self.state
                .catalog
                .apply(self.node, &CatalogChange::DeregisterService { id: id.into() })
                .await?;
        }
        Ok(())
    }

    pub(super) async fn deregister_check(&self, id: &str) -> AgentResult<()> {
        if self.authorize_check(id)? && id != SERF_HEALTH {
            self.state
                .catalog
                .apply(self.node, &CatalogChange::DeregisterCheck { id: id.into() })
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
        if self.authorize_check(id)?
            && self.state.checks.update_ttl(self.node, id, status, &output).await?
        {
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
        if !self.authorize_owner(service_id)? {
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
        if self.authorize_check(&id)? {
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
        Ok(self.state.catalog.apply(self.node, &registration.into()).await?)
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
            self.authorize_check(id)?;
            if let CheckKind::Alias { node, service_id } = &definition.kind {
                self.authorize_alias(node, service_id)?;
            }
            definitions.insert(id.clone(), definition);
            registration.checks.push(check);
        }
        Ok(self.state.checks.register(self.node, registration, &definitions).await?)
    }

    /// Requires the right to change a service, or the node if `service_id` is empty. Returns whether
    /// it exists.
    fn authorize_owner(&self, service_id: &str) -> AgentResult<bool> {
        let view = self.state.catalog.view();
        let (resource, name) = match view.instance(self.node, service_id) {
            Some(instance) => (Resource::Service, instance.service.name.as_str()),
            None if service_id.is_empty() => (Resource::Node, self.node),
            None => return Ok(false),
        };
        self.request.authorizer.require(resource, Access::Write, name)?;
        Ok(true)
    }

    /// Requires the right to change a check. Returns whether it exists.
    fn authorize_check(&self, id: &str) -> AgentResult<bool> {
        let owner =
            self.state.catalog.view().check(self.node, id).map(|check| check.service_id.clone());
        owner.map_or(Ok(false), |owner| self.authorize_owner(&owner))
    }

    /// An alias reveals its target's health, so it needs the right to read that. The name of a
    /// missing service is unknown, and is taken to be its id.
    fn authorize_alias(&self, node: &str, service_id: &str) -> AgentResult<()> {
        let (authorizer, view) = (&self.request.authorizer, self.state.catalog.view());
        if !node.is_empty() {
            authorizer.require(Resource::Node, Access::Read, node)?;
        }
        if !service_id.is_empty() {
            let target = view.instance(if node.is_empty() { self.node } else { node }, service_id);
            authorizer.require(
                Resource::Service,
                Access::Read,
                target.map_or(service_id, |it| &it.service.name),
            )?;
        }
        Ok(())
    }
}

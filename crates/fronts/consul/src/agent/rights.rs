//! The rights that a change of an agent's node needs. They depend on the records that it replaces.

use synod_catalog::{CatalogError, CatalogRegistration, CatalogView};
use synod_checks::{CheckDefinition, CheckKind};
use synod_consul_policy::{Access, Authorizer, Resource};

pub(super) struct Rights<'a> {
    pub(super) authorizer: &'a Authorizer,
    pub(super) view: &'a CatalogView,
    pub(super) node: &'a str,
}

impl Rights<'_> {
    /// Requires the right to change a service if it exists, or the node if `service_id` is empty.
    pub(super) fn owner(&self, service_id: &str) -> Result<(), CatalogError> {
        match self.view.instance(self.node, service_id) {
            Some(instance) => {
                self.require(Resource::Service, Access::Write, &instance.service.name)
            }
            None if service_id.is_empty() => self.require(Resource::Node, Access::Write, self.node),
            None => Ok(()),
        }
    }

    /// Requires the right to change a check, if it exists.
    pub(super) fn check(&self, id: &str) -> Result<(), CatalogError> {
        self.view.check(self.node, id).map_or(Ok(()), |check| self.owner(&check.service_id))
    }

    pub(super) fn registration<'a>(
        &self,
        registration: &CatalogRegistration,
        mut definitions: impl Iterator<Item = &'a CheckDefinition>,
    ) -> Result<(), CatalogError> {
        if let Some(service) = &registration.service {
            self.require(Resource::Service, Access::Write, &service.name)?;
            self.owner(&service.id)?;
        }
        for check in &registration.checks {
            self.owner(&check.service_id)?;
            self.check(&check.id)?;
        }
        definitions.try_for_each(|definition| self.alias_target(&definition.kind))
    }

    /// An alias reveals its target's health, so it needs the right to read that. The name of a
    /// missing service is unknown, and is taken to be its id.
    fn alias_target(&self, kind: &CheckKind) -> Result<(), CatalogError> {
        let CheckKind::Alias { node, service_id } = kind else { return Ok(()) };
        if !node.is_empty() {
            self.require(Resource::Node, Access::Read, node)?;
        }
        if !service_id.is_empty() {
            let target =
                self.view.instance(if node.is_empty() { self.node } else { node }, service_id);
            let name = target.map_or(service_id, |it| &it.service.name);
            self.require(Resource::Service, Access::Read, name)?;
        }
        Ok(())
    }

    fn require(&self, resource: Resource, access: Access, name: &str) -> Result<(), CatalogError> {
        let result = self.authorizer.require(resource, access, name);
        result.map_err(|denied| CatalogError::Denied(denied.to_string()))
    }
}

//! `/v1/catalog/register` and `/v1/catalog/deregister`.
//!
//! Unknown fields are ignored, because clients send back whole records that they have read.

use std::collections::BTreeMap;

use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use synod_catalog::{
    CatalogChange, CatalogCheck, CatalogError, CatalogNode, CatalogRegistration, CatalogService,
    CatalogView, CheckStatus, NodeUpdate, ServiceWeights, TaggedAddress,
};
use synod_consul_policy::{Access, Authorizer, PermissionDenied, Resource};

use crate::duration::parse_duration;
use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;
use crate::wire::{AddressJson, WeightsJson, check_scopes, is_zero};

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RegisterBody {
    datacenter: String,
    partition: String,
    id: String,
    node: String,
    address: String,
    tagged_addresses: BTreeMap<String, String>,
    node_meta: BTreeMap<String, String>,
    skip_node_update: bool,
    service: Option<ServiceBody>,
    check: Option<CheckBody>,
    checks: Vec<CheckBody>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ServiceBody {
    id: String,
    service: String,
    tags: Vec<String>,
    address: String,
    port: u16,
    tagged_addresses: BTreeMap<String, AddressJson<'static>>,
    meta: BTreeMap<String, String>,
    weights: WeightsJson,
    enable_tag_override: bool,
    namespace: String,
    partition: String,
    kind: Value,
    proxy: Value,
    connect: Value,
    socket_path: Value,
    ports: Value,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct CheckBody {
    node: String,
    check_id: String,
    name: String,
    status: String,
    notes: String,
    output: String,
    service_id: String,
    r#type: String,
    namespace: String,
    definition: DefinitionBody,
}

/// A check that an external monitor runs. The types are checked because readers decode them.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DefinitionBody {
    #[serde(rename = "HTTP")]
    http: String,
    method: String,
    header: BTreeMap<String, Vec<String>>,
    body: String,
    #[serde(rename = "TLSServerName")]
    tls_server_name: String,
    #[serde(rename = "TLSSkipVerify")]
    tls_skip_verify: bool,
    #[serde(rename = "TCP")]
    tcp: String,
    #[serde(rename = "GRPC")]
    grpc: String,
    interval: Value,
    timeout: Value,
    deregister_critical_service_after: Value,
}

/// Unknown fields are refused here, since a misspelled `ServiceID` would remove the whole node.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
struct DeregisterBody {
    datacenter: String,
    namespace: String,
    partition: String,
    node: String,
    service_id: String,
    check_id: String,
    _address: String,
    _write_request: Value,
}

pub(super) async fn handle(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    request.require_method(&Method::PUT)?;
    let (node, change) = if request.route().0 == "register" {
        let body: RegisterBody = request.json()?;
        state.check_datacenter(&body.datacenter)?;
        (body.node.clone(), body.into_change()?)
    } else {
        let body: DeregisterBody = request.json()?;
        state.check_datacenter(&body.datacenter)?;
        check_scopes(&[&body.namespace, &body.partition])?;
        let change = match (body.service_id, body.check_id) {
            (id, _) if !id.is_empty() => CatalogChange::DeregisterService { id },
            (_, id) if !id.is_empty() => CatalogChange::DeregisterCheck { id },
            _ => CatalogChange::DeregisterNode,
        };
        (body.node, change)
    };
    let is_allowed = |view: &CatalogView| {
        authorize(&request.authorizer, view, &node, &change)
            .map_err(|error| CatalogError::Denied(error.to_string()))
    };
    state.catalog.apply_if(&node, &change, &is_allowed).await?;
    Ok(ConsulResponse::json(&true))
}

/// Requires the right to write each record, both as it is and as it will be.
fn authorize(
    authorizer: &Authorizer,
    view: &CatalogView,
    node: &str,
    change: &CatalogChange,
) -> Result<(), PermissionDenied> {
    let old_node = view.node(node);
    let node = old_node.map_or(node, |old| &old.name);
    let write_node = || authorizer.require(Resource::Node, Access::Write, node);
    let write_service = |name: &str| authorizer.require(Resource::Service, Access::Write, name);
    let write_owner = |service_id: &str| {
        view.instance(node, service_id)
            .map_or_else(write_node, |old| write_service(&old.service.name))
    };
    let write_check = |id: &str| view.check(node, id).map(|old| write_owner(&old.service_id));
    let registration = match change {
        CatalogChange::Register(registration) => registration,
        CatalogChange::DeregisterNode => return write_node(),
        CatalogChange::DeregisterService { id } => {
            return write_node().or_else(|_| write_owner(id));
        }
        CatalogChange::DeregisterCheck { id } | CatalogChange::UpdateCheck { id, .. } => {
            return write_node().or_else(|denied| write_check(id).unwrap_or(Err(denied)));
        }
    };
    if old_node
        .is_none_or(|old| matches!(&registration.node, NodeUpdate::Set(new) if *new != old.value))
    {
        write_node()?;
    }
    if let Some(service) = &registration.service {
        write_service(&service.name)?;
        view.instance(node, &service.id).map_or(Ok(()), |old| write_service(&old.service.name))?;
    }
    for check in &registration.checks {
        write_check(&check.id).transpose()?;
        if registration.service.as_ref().is_none_or(|service| service.id != check.service_id) {
            write_owner(&check.service_id)?;
        }
    }
    Ok(())
}

impl RegisterBody {
    fn into_change(self) -> Result<CatalogChange, ConsulError> {
        check_scopes(&[&self.partition])?;
        if self.address.is_empty() && !self.skip_node_update {
            return Err(ConsulError::bad_request(
                "Must provide address if SkipNodeUpdate is not set",
            ));
        }
        let checks = self.checks.into_iter().chain(self.check);
        let checks = checks.map(|check| check.into_record(&self.node)).collect::<Result<_, _>>()?;
        let Self { node: name, id, address, tagged_addresses, node_meta: meta, .. } = self;
        let node = CatalogNode { name, id, address, tagged_addresses, meta };
        let node = if self.skip_node_update {
            NodeUpdate::CreateIfMissing(node)
        } else {
            NodeUpdate::Set(node)
        };
        let service = self.service.map(ServiceBody::into_record).transpose()?;
        Ok(CatalogRegistration { node, service, checks, ..CatalogRegistration::default() }.into())
    }
}

impl ServiceBody {
    fn into_record(self) -> Result<CatalogService, ConsulError> {
        check_scopes(&[&self.namespace, &self.partition])?;
        let refused = [
            ("Kind", self.kind),
            ("Proxy", self.proxy),
            ("Connect", self.connect),
            ("SocketPath", self.socket_path),
            ("Ports", self.ports),
        ];
        if let Some((field, _)) = refused.iter().find(|(_, value)| !is_zero(value)) {
            return Err(ConsulError::unsupported(&format!("the field Service.{field}")));
        }
        let weights = match self.weights {
            WeightsJson { passing: 0, warning: 0 } => ServiceWeights::default(),
            WeightsJson { passing: 0, .. } => {
                return Err(ConsulError::bad_request("Service.Weights.Passing must be at least 1"));
            }
            WeightsJson { passing, warning } => ServiceWeights { passing, warning },
        };
        let tagged_addresses =
            self.tagged_addresses.into_iter().map(|(tag, AddressJson { address, port })| {
                (tag, TaggedAddress { address: address.into(), port })
            });
        Ok(CatalogService {
            id: if self.id.is_empty() { self.service.clone() } else { self.id },
            name: self.service,
            tags: self.tags,
            address: self.address,
            port: self.port,
            tagged_addresses: tagged_addresses.collect(),
            meta: self.meta,
            weights,
            enable_tag_override: self.enable_tag_override,
            managed: None,
        })
    }
}

impl CheckBody {
    fn into_record(self, node: &str) -> Result<CatalogCheck, ConsulError> {
        check_scopes(&[&self.namespace])?;
        let id = if self.check_id.is_empty() { self.name.clone() } else { self.check_id };
        let invalid =
            |problem: &str| ConsulError::bad_request(format!("Invalid check {id:?}: {problem}"));
        if !self.node.is_empty() && !self.node.eq_ignore_ascii_case(node) {
            return Err(invalid("its Node must be that of the registration"));
        }
        let status = CheckStatus::parse(&self.status)
            .or(self.status.is_empty().then_some(CheckStatus::Critical));
        Ok(CatalogCheck {
            status: status.ok_or_else(|| invalid("Status must be passing, warning or critical"))?,
            definition: self
                .definition
                .to_json()
                .ok_or_else(|| invalid("Definition needs durations such as \"10s\""))?,
            id,
            name: self.name,
            notes: self.notes,
            output: self.output,
            service_id: self.service_id,
            kind: self.r#type,
            ..CatalogCheck::default()
        })
    }
}

impl DefinitionBody {
    /// Encodes the fields that are set. Returns `None` if a duration is invalid.
    fn to_json(&self) -> Option<String> {
        for duration in [&self.interval, &self.timeout, &self.deregister_critical_service_after] {
            if !is_zero(duration) && !duration.is_i64() {
                parse_duration(duration.as_str()?).ok()?;
            }
        }
        let mut json = serde_json::to_value(self).ok()?;
        json.as_object_mut()?.retain(|_, value| !is_zero(value) && *value != "0s");
        Some(if is_zero(&json) { String::new() } else { json.to_string() })
    }
}

//! The JSON forms of catalog records.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use synod_catalog::{CatalogCheck, CatalogError, CatalogService, CheckStatus, Stored};

use crate::error::ConsulError;

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct IndexesJson {
    create_index: u64,
    modify_index: u64,
}

impl IndexesJson {
    pub(crate) fn of<T>(stored: &Stored<T>) -> Self {
        Self { create_index: stored.create_index, modify_index: stored.modify_index }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeJson<'a> {
    #[serde(rename = "ID")]
    pub(crate) id: &'a str,
    pub(crate) node: &'a str,
    pub(crate) address: Cow<'a, str>,
    pub(crate) datacenter: &'a str,
    pub(crate) tagged_addresses: BTreeMap<&'a str, Cow<'a, str>>,
    pub(crate) meta: &'a BTreeMap<String, String>,
    #[serde(flatten)]
    pub(crate) indexes: IndexesJson,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct AddressJson<'a> {
    pub(crate) address: Cow<'a, str>,
    pub(crate) port: u16,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct WeightsJson {
    pub(crate) passing: u16,
    pub(crate) warning: u16,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceJson<'a> {
    #[serde(rename = "ID")]
    pub(crate) id: &'a str,
    service: &'a str,
    tags: &'a [String],
    pub(crate) address: Cow<'a, str>,
    pub(crate) port: u16,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tagged_addresses: BTreeMap<&'a str, AddressJson<'a>>,
    meta: &'a BTreeMap<String, String>,
    weights: WeightsJson,
    enable_tag_override: bool,
    #[serde(flatten)]
    pub(crate) scope: ServiceScope<'a>,
}

/// The fields of a service that differ between the agent's endpoints and the catalog's.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
pub(crate) enum ServiceScope<'a> {
    Agent {
        datacenter: &'a str,
    },
    Catalog {
        proxy: EmptyObject,
        connect: EmptyObject,
        #[serde(flatten)]
        indexes: IndexesJson,
    },
}

/// Connect's settings. They are always empty, but clients dereference them.
#[derive(Serialize)]
pub(crate) struct EmptyObject {}

impl<'a> ServiceJson<'a> {
    /// Returns a service as it was registered, in the form of the agent's endpoints.
    pub(crate) fn new(service: &'a CatalogService, datacenter: &'a str) -> Self {
        let tagged_addresses = service.tagged_addresses.iter().map(|(tag, tagged)| {
            (
                tag.as_str(),
                AddressJson { address: tagged.address.as_str().into(), port: tagged.port },
            )
        });
        Self {
            id: &service.id,
            service: &service.name,
            tags: &service.tags,
            address: service.address.as_str().into(),
            port: service.port,
            tagged_addresses: tagged_addresses.collect(),
            meta: &service.meta,
            weights: WeightsJson {
                passing: service.weights.passing,
                warning: service.weights.warning,
            },
            enable_tag_override: service.enable_tag_override,
            scope: ServiceScope::Agent { datacenter },
        }
    }
}

/// An entry of `/v1/catalog/service/<name>`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceNodeJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: Cow<'a, str>,
    datacenter: &'a str,
    tagged_addresses: BTreeMap<&'a str, Cow<'a, str>>,
    node_meta: &'a BTreeMap<String, String>,
    service_kind: &'static str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    service_address: Cow<'a, str>,
    service_port: u16,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    service_tagged_addresses: BTreeMap<&'a str, AddressJson<'a>>,
    service_meta: &'a BTreeMap<String, String>,
    service_weights: WeightsJson,
    service_enable_tag_override: bool,
    service_proxy: EmptyObject,
    service_connect: EmptyObject,
    #[serde(flatten)]
    indexes: IndexesJson,
}

impl<'a> ServiceNodeJson<'a> {
    pub(crate) fn new(node: NodeJson<'a>, service: ServiceJson<'a>, indexes: IndexesJson) -> Self {
        Self {
            id: node.id,
            node: node.node,
            address: node.address,
            datacenter: node.datacenter,
            tagged_addresses: node.tagged_addresses,
            node_meta: node.meta,
            service_kind: "",
            service_id: service.id,
            service_name: service.service,
            service_tags: service.tags,
            service_address: service.address,
            service_port: service.port,
            service_tagged_addresses: service.tagged_addresses,
            service_meta: service.meta,
            service_weights: service.weights,
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: EmptyObject {},
            service_connect: EmptyObject {},
            indexes,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CheckJson<'a> {
    node: &'a str,
    #[serde(rename = "CheckID")]
    check_id: &'a str,
    name: &'a str,
    status: CheckStatus,
    notes: &'a str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    r#type: &'a str,
    interval: &'a str,
    timeout: &'a str,
    definition: Map<String, Value>,
    #[serde(flatten)]
    indexes: IndexesJson,
}

impl<'a> CheckJson<'a> {
    pub(crate) fn new(node: &'a str, check: &'a Stored<CatalogCheck>) -> Self {
        let definition = Some(&check.definition).filter(|json| !json.is_empty());
        Self {
            node,
            check_id: &check.id,
            name: &check.name,
            status: check.status,
            notes: &check.notes,
            output: &check.output,
            service_id: &check.service_id,
            service_name: &check.service_name,
            service_tags: &check.service_tags,
            r#type: &check.kind,
            interval: &check.interval,
            timeout: &check.timeout,
            definition: definition
                .and_then(|json| serde_json::from_str(json).ok())
                .unwrap_or_default(),
            indexes: IndexesJson::of(check),
        }
    }
}

impl From<CatalogError> for ConsulError {
    fn from(error: CatalogError) -> Self {
        match error {
            CatalogError::Store(error) => error.into(),
            CatalogError::Denied(message) => Self::forbidden(message),
            CatalogError::Invalid(_) | CatalogError::ReadOnly(_) => {
                Self::bad_request(error.to_string())
            }
            CatalogError::UnknownCheck(_) => Self::not_found(error.to_string()),
            CatalogError::UnknownNode(_) | CatalogError::UnknownService(_) => {
                Self::internal(error.to_string())
            }
        }
    }
}

/// Refuses a namespace or partition in a request's body, unless it is the default.
pub(crate) fn check_scopes(scopes: &[&str]) -> Result<(), ConsulError> {
    match scopes.iter().find(|scope| !matches!(**scope, "" | "default")) {
        Some(scope) => {
            Err(ConsulError::unsupported(&format!("namespaces or partitions ({scope:?})")))
        }
        None => Ok(()),
    }
}

/// Returns whether `value` is what a Go client sends for a field that is not set.
pub(crate) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_zero),
        _ => value.is_null() || *value == false || *value == 0 || *value == "",
    }
}

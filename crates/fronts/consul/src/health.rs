//! `/v1/health`.

use serde::Serialize;
use synod_catalog::{CatalogInstance, CatalogNode, CatalogQuery, CheckStatus, Stored};
use synod_consul_policy::Resource;

use crate::catalog_reader::{CatalogReader, Render, read, required_name};
use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;
use crate::wire::{CheckJson, NodeJson, ServiceJson};

pub(crate) async fn handle(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    let name = |kind| required_name(request, kind);
    // Reports an invalid value before the query blocks.
    request.flag("passing")?;
    let (query, render): (_, Render) = match request.route() {
        ("service", _) => (CatalogQuery::ServiceHealth(name("service")?), service),
        ("checks", _) => (CatalogQuery::ServiceChecks(name("service")?), service_checks),
        ("node", _) => (CatalogQuery::NodeChecks(name("node")?), |reader| {
            checks(reader, reader.named_node().as_slice(), None)
        }),
        ("state", "any" | "passing" | "warning" | "critical") => (CatalogQuery::Checks, |reader| {
            checks(reader, &reader.nodes(), CheckStatus::parse(reader.name))
        }),
        ("state", other) => {
            let message =
                format!("Invalid check state {other:?}: use any, passing, warning or critical");
            return Err(ConsulError::bad_request(message));
        }
        _ => return Err(request.unknown_endpoint()),
    };
    read(state, request, query, render).await
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceHealthJson<'a> {
    node: NodeJson<'a>,
    service: ServiceJson<'a>,
    checks: Vec<CheckJson<'a>>,
}

fn service(reader: &CatalogReader<'_>) -> Result<ConsulResponse, ConsulError> {
    let mut instances = reader.instances();
    if reader.request.flag("passing")? {
        instances.retain(|instance| instance.status() == CheckStatus::Passing);
    }
    reader.list(instances.into_iter().filter_map(|instance| {
        Some(ServiceHealthJson {
            service: reader.service_json(instance)?,
            node: reader.node_json(instance.node),
            checks: instance
                .checks()
                .map(|check| CheckJson::new(&instance.node.name, check))
                .collect(),
        })
    }))
}

/// Lists each node's checks by ID, as Consul does.
fn service_checks(reader: &CatalogReader<'_>) -> Result<ConsulResponse, ConsulError> {
    let instances = reader.instances();
    reader.list(instances.chunk_by(|a, b| a.node.name == b.node.name).flat_map(|on_node| {
        let mut checks: Vec<_> =
            on_node.iter().copied().flat_map(CatalogInstance::service_checks).collect();
        checks.sort_by(|a, b| a.id.cmp(&b.id));
        checks.into_iter().map(move |check| CheckJson::new(&on_node[0].node.name, check))
    }))
}

fn checks(
    reader: &CatalogReader<'_>,
    nodes: &[&Stored<CatalogNode>],
    status: Option<CheckStatus>,
) -> Result<ConsulResponse, ConsulError> {
    reader.list(nodes.iter().flat_map(|node| {
        let checks = reader.view.node_checks(&node.name);
        checks
            .filter(|check| {
                check.service_id.is_empty()
                    || reader.may_read(Resource::Service, &check.service_name)
            })
            .filter(|check| status.is_none_or(|status| check.status == status))
            .map(|check| CheckJson::new(&node.name, check))
    }))
}

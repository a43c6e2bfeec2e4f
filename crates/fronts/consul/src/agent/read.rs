//! Reads an agent's services and checks, as they were registered.
//!
//! Synod's own instances are left out, because clients deregister the entries that they do not know.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use http::StatusCode;
use serde_json::json;
use synod_catalog::{CatalogInstance, CatalogQuery, CatalogView, CheckStatus, SERF_HEALTH};
use synod_consul_policy::{Access, Resource};

use super::{AgentResult, MAINTENANCE};
use crate::blocking::BlockingQuery;
use crate::error::ConsulError;
use crate::filter::ResultFilter;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;
use crate::wire::{CheckJson, ServiceJson};

pub(super) fn services(state: &ConsulState, request: &ConsulRequest) -> AgentResult {
    let (filter, view) = (ResultFilter::new(request)?, state.catalog.view());
    let services = readable_instances(&view, request)
        .map(|it| ServiceJson::new(it.service, &state.datacenter));
    let by_id: BTreeMap<_, _> = filter.apply(services)?.into_iter().map(|it| (it.id, it)).collect();
    Ok(ConsulResponse::json(&by_id))
}

pub(super) fn checks(state: &ConsulState, request: &ConsulRequest) -> AgentResult {
    let (filter, view) = (ResultFilter::new(request)?, state.catalog.view());
    let node = &request.agent.node;
    let may_read_node = request.authorizer.allows(Resource::Node, Access::Read, node);
    let of_node =
        view.service_checks(node, "").filter(|check| may_read_node && check.id != SERF_HEALTH);
    let mut by_id = BTreeMap::new();
    for check in
        of_node.chain(readable_instances(&view, request).flat_map(CatalogInstance::service_checks))
    {
        let entry = CheckJson::new(node, check);
        if filter.matches(&entry)? {
            by_id.insert(&check.id, entry);
        }
    }
    Ok(ConsulResponse::json(&by_id))
}

pub(super) async fn service(state: &ConsulState, request: &ConsulRequest, id: &str) -> AgentResult {
    let node = &request.agent.node;
    let mut query = BlockingQuery::new(state, request)?;
    let mut watch = state.catalog.watch(CatalogQuery::NodeServices(node.clone()));
    loop {
        let mut body = match state.catalog.view().instance(node, id).filter(is_registered) {
            Some(CatalogInstance { service, .. }) => {
                query.authorizer().require(Resource::Service, Access::Read, &service.name)?;
                json!(ServiceJson::new(service, &state.datacenter))
            }
            None => return Err(ConsulError::not_found(format!("unknown service ID: {id}"))),
        };
        let hash = format!("{:x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(&body));
        if !query.is_blocking() || request.param("hash") != Some(&hash) {
            body["ContentHash"] = hash.as_str().into();
            return Ok(ConsulResponse::json(&body).with_header("x-consul-contenthash", &hash));
        }
        query.wait(watch.changed()).await?;
    }
}

/// `selector` is `id/<id>` or `name/<name>`.
pub(super) fn health(state: &ConsulState, request: &ConsulRequest, selector: &str) -> AgentResult {
    let (view, node) = (state.catalog.view(), &request.agent.node);
    let authorize = |name| request.authorizer.require(Resource::Service, Access::Read, name);
    let may_read_node = request.authorizer.allows(Resource::Node, Access::Read, node);
    let to_json = |instance: &CatalogInstance<'_>| {
        let checks = instance.checks().filter(|check| {
            check.id != SERF_HEALTH && (may_read_node || !check.service_id.is_empty())
        });
        json!({
            "AggregatedStatus": aggregate(&[*instance]).1,
            "Service": ServiceJson::new(instance.service, &state.datacenter),
            "Checks": Vec::from_iter(checks.map(|check| CheckJson::new(node, check))),
        })
    };
    let (body, instances, not_found) = match selector.split_once('/') {
        Some((_, "")) => return Err(ConsulError::bad_request("Missing service name or ID")),
        Some(("id", id)) => {
            let instance = view.instance(node, id).filter(is_registered);
            instance.map(|it| authorize(&it.service.name)).transpose()?;
            let missing =
                || json!({"AggregatedStatus": "critical", "Service": null, "Checks": null});
            (
                instance.as_ref().map_or_else(missing, to_json),
                Vec::from_iter(instance),
                format!("ServiceId {id} not found"),
            )
        }
        Some(("name", name)) => {
            authorize(name)?;
            let named = view.node_instances(node).filter(|it| it.service.name == name);
            let instances: Vec<_> = named.filter(is_registered).collect();
            (
                instances.iter().map(to_json).collect(),
                instances,
                format!("ServiceName {name} Not Found"),
            )
        }
        _ => return Err(request.unknown_endpoint()),
    };
    let (status, text) = if instances.is_empty() {
        (StatusCode::NOT_FOUND, not_found.as_str())
    } else {
        aggregate(&instances)
    };
    let wants_text =
        request.param("format").map_or(request.accepts_text, |format| format == "text");
    let response = if wants_text {
        ConsulResponse::text(text.to_owned())
    } else {
        ConsulResponse::json(&body)
    };
    Ok(response.with_status(status).with_header("x-consul-reason", text))
}

fn aggregate(instances: &[CatalogInstance<'_>]) -> (StatusCode, &'static str) {
    let checks = instances.iter().flat_map(|instance| instance.checks());
    match checks.map(|check| (check.kind == MAINTENANCE, check.status)).max() {
        Some((true, _)) => (StatusCode::SERVICE_UNAVAILABLE, MAINTENANCE),
        Some((_, CheckStatus::Critical)) => (StatusCode::SERVICE_UNAVAILABLE, "critical"),
        Some((_, CheckStatus::Warning)) => (StatusCode::TOO_MANY_REQUESTS, "warning"),
        Some((_, CheckStatus::Passing)) | None => (StatusCode::OK, "passing"),
    }
}

fn is_registered(instance: &CatalogInstance<'_>) -> bool {
    instance.service.managed.is_none()
}

fn readable_instances<'a>(
    view: &'a CatalogView,
    request: &'a ConsulRequest,
) -> impl Iterator<Item = CatalogInstance<'a>> {
    let instances = view.node_instances(&request.agent.node).filter(is_registered);
    instances
        .filter(|it| request.authorizer.allows(Resource::Service, Access::Read, &it.service.name))
}

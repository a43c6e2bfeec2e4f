//! `/v1/catalog`.

mod register;

use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use serde::Serialize;
use synod_catalog::{CatalogInstance, CatalogQuery};
use synod_consul_policy::Resource;

use crate::catalog_reader::{CatalogReader, Render, read, required_name};
use crate::error::ConsulError;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;
use crate::wire::{IndexesJson, NodeJson, ServiceJson, ServiceNodeJson};

pub(crate) async fn handle(
    state: &ConsulState,
    request: &ConsulRequest,
) -> Result<ConsulResponse, ConsulError> {
    let name = |kind| required_name(request, kind);
    let (query, render): (_, Render) = match request.route() {
        // The future is boxed, so that blocked queries do not reserve its memory.
        ("register" | "deregister", "") => return Box::pin(register::handle(state, request)).await,
        ("datacenters", "") => {
            request.require_method(&Method::GET)?;
            return Ok(ConsulResponse::json(&[&state.datacenter]));
        }
        ("nodes", "") => (CatalogQuery::Nodes, nodes),
        ("services", "") => (CatalogQuery::Services, services),
        ("service", _) => (CatalogQuery::Service(name("service")?), service),
        ("node", _) => (CatalogQuery::NodeServices(name("node")?), node),
        ("node-services", _) => (CatalogQuery::NodeServices(name("node")?), node_services),
        _ => return Err(request.unknown_endpoint()),
    };
    read(state, request, query, render).await
}

fn nodes(reader: &CatalogReader<'_>) -> Result<ConsulResponse, ConsulError> {
    reader.list(reader.nodes().into_iter().map(|node| reader.node_json(node)))
}

fn services(reader: &CatalogReader<'_>) -> Result<ConsulResponse, ConsulError> {
    let has_filter = reader.request.param("filter").is_some();
    let mut tags = BTreeMap::<_, BTreeSet<_>>::new();
    for instance in reader.view.all_instances() {
        let service = instance.service;
        let matches_filter = || {
            service_node(reader, instance).map_or(Ok(false), |entry| reader.filter.matches(&entry))
        };
        if reader.may_read(Resource::Service, &service.name)
            && reader.matches_node_meta(instance.node)
            && (!has_filter || matches_filter()?)
        {
            tags.entry(&service.name).or_default().extend(&service.tags);
        }
    }
    Ok(ConsulResponse::json(&tags))
}

fn service(reader: &CatalogReader<'_>) -> Result<ConsulResponse, ConsulError> {
    reader
        .list(reader.instances().into_iter().filter_map(|instance| service_node(reader, instance)))
}

fn service_node<'a>(
    reader: &CatalogReader<'a>,
    instance: CatalogInstance<'a>,
) -> Option<ServiceNodeJson<'a>> {
    let (node, service) = (reader.node_json(instance.node), reader.service_json(instance)?);
    Some(ServiceNodeJson::new(node, service, IndexesJson::of(instance.service)))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeServicesJson<'a, S> {
    node: Option<NodeJson<'a>>,
    services: S,
}

fn node(reader: &CatalogReader<'_>) -> Result<ConsulResponse, ConsulError> {
    let NodeServicesJson { node, services } = services_of_node(reader)?;
    Ok(ConsulResponse::json(&services.map(|services| {
        let services: BTreeMap<_, _> =
            services.into_iter().map(|service| (service.id, service)).collect();
        NodeServicesJson { node, services }
    })))
}

fn node_services(reader: &CatalogReader<'_>) -> Result<ConsulResponse, ConsulError> {
    Ok(ConsulResponse::json(&services_of_node(reader)?))
}

fn services_of_node<'a>(
    reader: &CatalogReader<'a>,
) -> Result<NodeServicesJson<'a, Option<Vec<ServiceJson<'a>>>>, ConsulError> {
    let Some(node) = reader.named_node() else {
        return Ok(NodeServicesJson { node: None, services: None });
    };
    let instances = reader.view.node_instances(&node.name);
    let readable =
        instances.filter(|instance| reader.may_read(Resource::Service, &instance.service.name));
    let services =
        reader.filter.apply(readable.filter_map(|instance| reader.service_json(instance)))?;
    Ok(NodeServicesJson { node: Some(reader.node_json(node)), services: Some(services) })
}

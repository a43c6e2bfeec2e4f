//! Blocking reads of the catalog, limited to what a request selects, may read and can reach.

use std::cell::Cell;

use http::Method;
use serde::Serialize;
use synod_catalog::{CatalogInstance, CatalogNode, CatalogQuery, CatalogView, Stored};
use synod_consul_policy::{Access, Authorizer, Resource};

use crate::blocking::BlockingQuery;
use crate::error::ConsulError;
use crate::filter::ResultFilter;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::state::ConsulState;
use crate::wire::{EmptyObject, IndexesJson, NodeJson, ServiceJson, ServiceScope};

/// Renders the response of one endpoint.
pub(crate) type Render = fn(&CatalogReader<'_>) -> Result<ConsulResponse, ConsulError>;

pub(crate) struct CatalogReader<'a> {
    pub(crate) view: &'a CatalogView,
    pub(crate) request: &'a ConsulRequest,
    /// The node, service or status that the path names.
    pub(crate) name: &'a str,
    pub(crate) filter: &'a ResultFilter,
    authorizer: &'a Authorizer,
    /// Whether the token's rights hid an entry. They apply first, so that parameters reveal nothing.
    is_filtered_by_acls: Cell<bool>,
    datacenter: &'a str,
}

/// Waits until the index of `query` exceeds the request's, and renders the response.
pub(crate) async fn read(
    state: &ConsulState,
    request: &ConsulRequest,
    query: CatalogQuery,
    render: Render,
) -> Result<ConsulResponse, ConsulError> {
    request.require_method(&Method::GET)?;
    let (catalog, filter) = (&state.catalog, ResultFilter::new(request)?);
    let mut blocking = BlockingQuery::new(state, request)?;
    // These results have no nodes, but a parameter can select by a node's fields.
    let depends_on_nodes = match query {
        CatalogQuery::Services => request.has("node-meta") || request.has("filter"),
        CatalogQuery::Checks | CatalogQuery::ServiceChecks(_) => request.has("node-meta"),
        _ => false,
    };
    if request.is_stale() {
        catalog.loaded().await?;
    } else {
        catalog.sync().await?;
    }
    let mut watch = blocking.is_blocking().then(|| catalog.watch(query.clone()));
    let mut nodes_watch = depends_on_nodes.then(|| catalog.watch(CatalogQuery::Nodes));
    loop {
        {
            let view = &*catalog.view();
            let nodes_index = if depends_on_nodes { view.index(&CatalogQuery::Nodes) } else { 0 };
            let index = view.index(&query).max(nodes_index);
            if blocking.is_done(index) {
                let reader = CatalogReader {
                    view,
                    request,
                    name: request.route().1,
                    filter: &filter,
                    authorizer: blocking.authorizer(),
                    is_filtered_by_acls: Cell::new(false),
                    datacenter: &state.datacenter,
                };
                let response = render(&reader)?.with_index(index);
                if reader.is_filtered_by_acls.get() && request.token.is_some() {
                    return Ok(response.with_header("x-consul-results-filtered-by-acls", "true"));
                }
                return Ok(response);
            }
        }
        let changed = async {
            match (&mut watch, &mut nodes_watch) {
                (Some(own), Some(nodes)) => {
                    tokio::select! { () = own.changed() => {}, () = nodes.changed() => {} }
                }
                (Some(own), None) => own.changed().await,
                (None, _) => {}
            }
        };
        blocking.wait(changed).await?;
    }
}

/// Returns the name at the end of the path. `kind` is `node` or `service`.
pub(crate) fn required_name(request: &ConsulRequest, kind: &str) -> Result<String, ConsulError> {
    match request.route().1 {
        "" => Err(ConsulError::bad_request(format!("Missing {kind} name"))),
        name => Ok(name.into()),
    }
}

impl<'a> CatalogReader<'a> {
    pub(crate) fn may_read(&self, resource: Resource, name: &str) -> bool {
        let is_allowed = self.authorizer.allows(resource, Access::Read, name);
        self.is_filtered_by_acls.update(|is_filtered| is_filtered || !is_allowed);
        is_allowed
    }

    pub(crate) fn matches_node_meta(&self, node: &CatalogNode) -> bool {
        self.request.params("node-meta").all(|pair| {
            let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
            node.meta.get(key).is_some_and(|own| own == value)
        })
    }

    /// Returns the node that the path names, if the token may read it.
    pub(crate) fn named_node(&self) -> Option<&'a Stored<CatalogNode>> {
        self.view.node(self.name).filter(|node| self.may_read(Resource::Node, &node.name))
    }

    pub(crate) fn nodes(&self) -> Vec<&'a Stored<CatalogNode>> {
        self.select_by_node(self.view.nodes(), |node| node)
    }

    /// Returns the selected instances of the service that the path names.
    pub(crate) fn instances(&self) -> Vec<CatalogInstance<'a>> {
        let readable = self
            .view
            .instances(self.name)
            .filter(|instance| self.may_read(Resource::Service, &instance.service.name));
        let mut instances = self.select_by_node(readable, |instance| instance.node);
        for tag in self.request.params("tag").filter(|tag| !tag.is_empty()) {
            instances.retain(|instance| instance.service.has_tag(tag));
        }
        instances
    }

    /// Applies the token's node rules, `node-meta` and `near`.
    fn select_by_node<T: Copy>(
        &self,
        entries: impl Iterator<Item = T>,
        node_of: impl Fn(T) -> &'a Stored<CatalogNode>,
    ) -> Vec<T> {
        let is_selected = |node: &CatalogNode| {
            self.may_read(Resource::Node, &node.name) && self.matches_node_meta(node)
        };
        let mut entries: Vec<_> = entries.filter(|entry| is_selected(node_of(*entry))).collect();
        if let Some(near) = self.request.param("near") {
            let near = if near == "_agent" { &self.request.caller.node } else { near };
            entries.sort_by_key(|entry| !node_of(*entry).name.eq_ignore_ascii_case(near));
        }
        entries
    }

    /// Responds with the entries that match `filter`.
    pub(crate) fn list(
        &self,
        entries: impl Iterator<Item = impl Serialize>,
    ) -> Result<ConsulResponse, ConsulError> {
        Ok(ConsulResponse::json(&self.filter.apply(entries)?))
    }

    /// Returns a node without the addresses that the caller cannot reach.
    pub(crate) fn node_json(&self, node: &'a Stored<CatalogNode>) -> NodeJson<'a> {
        let translate = |host| self.request.caller.host_on(self.view, node, host);
        let tagged = node.tagged_addresses.iter();
        NodeJson {
            id: &node.id,
            node: &node.name,
            address: translate(&node.address).unwrap_or_default(),
            datacenter: self.datacenter,
            tagged_addresses: tagged
                .filter_map(|(tag, host)| Some((tag.as_str(), translate(host)?)))
                .collect(),
            meta: &node.meta,
            indexes: IndexesJson::of(node),
        }
    }

    /// Returns an instance at the address for this caller, or `None` if the caller cannot reach it.
    pub(crate) fn service_json(&self, instance: CatalogInstance<'a>) -> Option<ServiceJson<'a>> {
        let (caller, service) = (&self.request.caller, instance.service);
        let listed = caller.address_of(self.view, instance)?;
        let mut json = ServiceJson::new(service, self.datacenter);
        if !service.address.is_empty() {
            (json.address, json.port) = (listed.host, listed.port);
        }
        json.tagged_addresses.retain(|tag, tagged| {
            let host =
                caller.host_on(self.view, instance.node, &service.tagged_addresses[*tag].address);
            host.map(|host| tagged.address = host).is_some()
        });
        json.scope = ServiceScope::Catalog {
            proxy: EmptyObject {},
            connect: EmptyObject {},
            indexes: IndexesJson::of(service),
        };
        Some(json)
    }
}

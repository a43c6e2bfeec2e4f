//! Announces new clusters to gRPC for Go before its routes use them.
//!
//! That client switches to new routes a moment before its balancer has their clusters, and fails
//! the calls in between. It therefore first gets its old routes, followed by an unreachable route
//! to the new clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message;

use crate::proto::{ClusterWeight, Route, RouteAction, RouteConfiguration, WeightedCluster};
use crate::resource::{XdsResource, XdsType};

/// Returns the routes to send on the way from `sent` to `desired`. `has_cluster` returns whether
/// the client has accepted a cluster's endpoints.
pub(super) fn next_routes(
    sent: &Arc<XdsResource>,
    desired: &Arc<XdsResource>,
    has_cluster: impl Fn(&String) -> bool,
) -> Arc<XdsResource> {
    if sent.body == desired.body {
        return Arc::clone(desired);
    }
    let mut staged = decode(sent);
    let (known, needed) = (clusters(&staged), clusters(&decode(desired)));
    if needed.is_subset(&known) {
        return Arc::clone(if needed.iter().all(has_cluster) { desired } else { sent });
    }
    let added = needed.difference(&known);
    let clusters =
        added.map(|name| ClusterWeight { name: name.clone(), weight: Some(1) }).collect();
    let weighted_clusters = Some(WeightedCluster { clusters });
    let route = Some(RouteAction { weighted_clusters, ..RouteAction::default() });
    // A target has one host, whose last route matches every call.
    let routes = &mut staged.virtual_hosts[0].routes;
    let matcher = routes.last().and_then(|last| last.matcher.clone());
    routes.push(Route { matcher, route, ..Route::default() });
    XdsResource::new(XdsType::Rds, &staged, Vec::new())
}

fn decode(resource: &XdsResource) -> RouteConfiguration {
    RouteConfiguration::decode(&*resource.body.value).expect("this crate encoded the resource")
}

fn clusters(configuration: &RouteConfiguration) -> BTreeSet<String> {
    let routes = configuration.virtual_hosts.iter().flat_map(|host| &host.routes);
    let splits = routes.filter_map(|route| route.route.as_ref()?.weighted_clusters.as_ref());
    splits.flat_map(|split| &split.clusters).map(|cluster| cluster.name.clone()).collect()
}

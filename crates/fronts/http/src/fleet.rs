//! The routes of a cluster's nodes and data slots.

mod data;
mod local_data;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use http::Method;
use synod_api::{NodeList, NodeRemovalParams};
use synod_fleet::{Fleet, FleetError, NodeChange, NodeSummary};
use synod_peers::{PeerError, Peers};
use synod_rest::{Json, JsonBody, Problem, ProblemKind, QueryParams, routes};
use synod_store::{Cluster, Store};

pub use local_data::local_data_routes;

#[derive(Clone)]
pub(crate) struct FleetApi {
    fleet: Fleet,
    cluster: Arc<dyn Cluster>,
    peers: Peers,
}

/// Returns the routes with which a server manages nodes and data slots.
pub fn fleet_routes(store: Arc<dyn Store>, cluster: Arc<dyn Cluster>, peers: Peers) -> Router {
    routes().with_state(FleetApi { fleet: Fleet::new(store), cluster, peers })
}

routes! {
    #[cfg(test)]
    FleetApi;
    "nodes" {
        /// List the cluster's nodes
        list_nodes: get "/v1/nodes" => list;
        /// Show a node with its instances and data
        show_node: get "/v1/nodes/{node}" => show;
        /// Label, cordon or drain a node
        change_node: post "/v1/nodes/{node}" => change;
        /// Remove a node, which revokes its certificates
        remove_node: delete "/v1/nodes/{node}" => remove;
        /// List the slots with data, and their nodes
        list_data_slots: get "/v1/data" => data::list;
        /// Download a stopped slot's data as a tar archive
        export_data: get "/v1/data/{app}/{service}/{slot}" => data::export, binary();
        /// Replace a stopped slot's data with the tar archive in the body
        import_data: put "/v1/data/{app}/{service}/{slot}" => data::import;
        /// Let a slot start on any node, with an empty directory
        release_data: delete "/v1/data/{app}/{service}/{slot}" => data::release;
        /// Copy a stopped slot's data to another node, and bind the slot to that node
        move_data: post "/v1/data/{app}/{service}/{slot}/move" => data::relocate;
    }
}

async fn list(State(api): State<FleetApi>) -> Result<Json<NodeList>, Problem> {
    Ok(Json(NodeList { nodes: api.fleet.nodes().await.map_err(problem)? }))
}

async fn show(
    State(api): State<FleetApi>,
    Path(name): Path<String>,
) -> Result<Json<NodeSummary>, Problem> {
    api.fleet.node(&name).await.map(Json).map_err(problem)
}

async fn change(
    State(api): State<FleetApi>,
    Path(name): Path<String>,
    JsonBody(change): JsonBody<NodeChange>,
) -> Result<Json<NodeSummary>, Problem> {
    api.fleet.change(&name, &change).await.map(Json).map_err(problem)
}

async fn remove(
    State(api): State<FleetApi>,
    Path(name): Path<String>,
    QueryParams(NodeRemovalParams { force }): QueryParams<NodeRemovalParams>,
) -> Result<Json<NodeSummary>, Problem> {
    let error = match api.fleet.remove(&name, force, &*api.cluster).await {
        Err(error @ FleetError::IsSelf(_)) => error,
        removed => return removed.map(Json).map_err(problem),
    };
    // This server could not write the record after its member has left.
    let mut nodes = api.fleet.nodes().await.map_err(problem)?.into_iter();
    let other = nodes.find(|node| node.live && node.record.is_server() && node.record.name != name);
    let other = other.ok_or_else(|| problem(error))?.record;
    let node = api.fleet.node(&name).await.map_err(problem)?;
    let path = format!("/v1/nodes/{name}?force={force}");
    api.peers
        .call(&other, Method::DELETE, &path, Default::default())
        .await
        .map_err(peer_problem)?;
    Ok(Json(node))
}

fn problem(error: FleetError) -> Problem {
    use FleetError as E;
    let kind = match error {
        E::Concurrent => ProblemKind::ConcurrentChange,
        E::Corrupt(_) => ProblemKind::UnreadableValue,
        E::HasData { .. } | E::HasInstances { .. } | E::IsSelf(_) => ProblemKind::NodeInUse,
        E::InvalidLabel { .. } => ProblemKind::InvalidBody,
        E::Member(error) => return error.into(),
        E::NodeNotFound(_) => ProblemKind::NodeNotFound,
        E::NotCluster => ProblemKind::Unsupported,
        E::DaemonHasData { .. } | E::NotDeployed(_) | E::Pinned(_) | E::Running(_) => {
            ProblemKind::DataConflict
        }
        E::SlotNotFound(_) => ProblemKind::DataNotFound,
        E::Store(error) => return error.into(),
    };
    Problem::new(kind, error.to_string())
}

fn peer_problem(error: PeerError) -> Problem {
    let kind = match error {
        PeerError::MaybeSent { .. } => ProblemKind::OutcomeUnknown,
        PeerError::NoServer | PeerError::NotSent { .. } => ProblemKind::NodeUnreachable,
        PeerError::Status { node, detail, .. } => {
            return Problem::new(ProblemKind::DataConflict, format!("node {node}: {detail}"));
        }
    };
    Problem::new(kind, error.to_string())
}

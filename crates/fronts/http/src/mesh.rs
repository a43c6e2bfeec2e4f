//! The mesh's rules and calls, as JSON and as metrics.

use std::collections::BTreeMap;

use axum::extract::State;
use synod_api::MeshReport;
use synod_mesh::{EdgeVerdict, MeshEdge};
use synod_rest::{AppName, Json, Problem};
use synod_serve::MetricsPage;
use synod_view::{ObservedEdges, mesh_report};

use crate::api::AdminApi;

pub(crate) async fn show(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<MeshReport>, Problem> {
    let app = api.jobs().app(&app).await?;
    let observed = if app.mesh.is_some() { observe(&api).await } else { None };
    Ok(Json(mesh_report(api.jobs(), &app, observed).await?))
}

/// Returns the calls of this machine or of its cluster.
async fn observe(api: &AdminApi) -> Option<ObservedEdges> {
    match &api.deps().cluster_view {
        _ if api.daemon_info().kubernetes.is_some() => None,
        Some(view) => Some(view.mesh_edges().await),
        None => Some(ObservedEdges { edges: api.local_mesh_edges()?, missing: BTreeMap::new() }),
    }
}

pub(crate) async fn write_metrics(page: &mut MetricsPage, api: &AdminApi) {
    let edges = observe(api).await.unwrap_or_default().edges;
    let mut sums = BTreeMap::<_, u64>::new();
    for MeshEdge { key, count, .. } in &edges {
        // Callers choose hosts, so those would be an unbounded label.
        let target = if key.is_egress() { "outside" } else { &key.target };
        let verdict = match key.verdict {
            EdgeVerdict::Allowed => "allowed",
            EdgeVerdict::Denied => "denied",
            EdgeVerdict::WouldDeny => "would-deny",
        };
        let labels = [("caller", &*key.caller), ("target", target), ("verdict", verdict)];
        *sums.entry(labels).or_default() += count;
    }
    let name = "synod_mesh_calls_total";
    page.family(name, "counter", "Requests and connections that the mesh checked.");
    for (labels, count) in sums {
        page.value(name, &labels, count);
    }
}

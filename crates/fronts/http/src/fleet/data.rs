//! Copies the data of slots between nodes and clients.
//!
//! A binding changes only after the new node has the data on disk. No step deletes a directory.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use hyper::body::Incoming;
use synod_agent::SlotPaths;
use synod_api::{DataChange, DataSlotList, DataTargetParams};
use synod_fleet::DataGroup;
use synod_http_client::{ClientBody, read_body};
use synod_jobs::DataSlot;
use synod_nodes::NodeRecord;
use synod_peers::Peers;
use synod_rest::{BODY_BYTES_MAX, Json, Problem, ProblemKind, QueryParams};
use synod_spec::NODE_DIR;

use super::local_data::{DATA_PATH, LocalDataState, STATE_PATH, SlotLocation, local_path};
use super::{FleetApi, peer_problem, problem};

type SlotPath = Path<(String, String, u32)>;

pub(super) async fn list(State(api): State<FleetApi>) -> Result<Json<DataSlotList>, Problem> {
    Ok(Json(DataSlotList { slots: api.fleet.bound_slots().await.map_err(problem)? }))
}

pub(super) async fn export(
    State(api): State<FleetApi>,
    slot: SlotPath,
) -> Result<Response, Problem> {
    let archive = api.download(&api.group(slot).await?).await?;
    Ok(([(CONTENT_TYPE, "application/octet-stream")], Body::new(archive)).into_response())
}

pub(super) async fn import(
    State(api): State<FleetApi>,
    slot: SlotPath,
    QueryParams(params): QueryParams<DataTargetParams>,
    archive: Body,
) -> Result<Json<DataChange>, Problem> {
    let group = api.group(slot).await?;
    check_unused(&group)?;
    let target = api.target(&group, params).await?;
    api.install(&group, &target, ClientBody::streamed(archive)).await
}

pub(super) async fn relocate(
    State(api): State<FleetApi>,
    slot: SlotPath,
    QueryParams(params): QueryParams<DataTargetParams>,
) -> Result<Json<DataChange>, Problem> {
    let group = api.group(slot).await?;
    let target = api.target(&group, params).await?;
    if target.name == group.requested().node {
        return Ok(change(&group, Some(target.name), Vec::new()));
    }
    if api.state(current_node(&group)?, &group).await?.moved_to.is_some() {
        return api.rebind(&group, &target).await;
    }
    let archive = api.download(&group).await?;
    api.install(&group, &target, ClientBody::Forwarded(archive)).await
}

pub(super) async fn release(
    State(api): State<FleetApi>,
    slot: SlotPath,
) -> Result<Json<DataChange>, Problem> {
    let group = api.group(slot).await?;
    check_unused(&group)?;
    let nodes = api.fleet.nodes().await.map_err(problem)?;
    api.fleet.bind(&group, None).await.map_err(problem)?;
    let notes = api.retire(&group).await;
    // The slot may start on its earlier nodes again. On one that misses this, it waits with a reason.
    let live = nodes.iter().filter(|node| node.live);
    join_all(live.map(|node| api.set_destination(&node.record, &group, None))).await;
    Ok(change(&group, None, notes))
}

/// Fails unless the services are stopped or their node is removed. A node that is merely lost may
/// still run them.
fn check_unused(group: &DataGroup) -> Result<(), Problem> {
    match (&group.node, group.check_stopped()) {
        (None, _) | (_, Ok(())) => Ok(()),
        (Some(_), Err(error)) if group.node_is_live => Err(problem(error)),
        (Some(NodeRecord { name, .. }), Err(_)) => {
            let detail = format!(
                "node {name} is lost, but may still run {}; wait for it, or lock it out with \
                 `synod node remove {name} --force`",
                group.requested()
            );
            Err(Problem::new(ProblemKind::DataConflict, detail))
        }
    }
}

/// Returns whether a `data` directory has the same path on every node.
fn has_absolute_path(group: &DataGroup) -> bool {
    let mut paths =
        group.slots.iter().filter_map(|(slot, job)| job.as_ref()?.spec.data_dir(slot.slot));
    paths.any(|path| !path.starts_with(NODE_DIR))
}

fn change(group: &DataGroup, node: Option<String>, notes: Vec<String>) -> Json<DataChange> {
    let slots = group.slots.iter().map(|(slot, _)| slot.clone()).collect();
    Json(DataChange { slots, node, notes })
}

fn current_node(group: &DataGroup) -> Result<&NodeRecord, Problem> {
    group.node.as_ref().filter(|_| group.node_is_live).ok_or_else(|| {
        let slot = group.requested();
        let detail = format!(
            "the data of {slot} is on node {}, which is lost or removed; bring the node back, or \
             restore a copy with `synod data import --to NODE`",
            slot.node
        );
        Problem::new(ProblemKind::DataConflict, detail)
    })
}

impl FleetApi {
    async fn group(&self, Path((app, service, slot)): SlotPath) -> Result<DataGroup, Problem> {
        self.fleet.data_group(&DataSlot { app, service, slot }).await.map_err(problem)
    }

    async fn target(
        &self,
        group: &DataGroup,
        params: DataTargetParams,
    ) -> Result<NodeRecord, Problem> {
        let Some(name) = params.to.filter(|name| *name != group.requested().node) else {
            return current_node(group).cloned();
        };
        group.check_movable(&name).map_err(problem)?;
        Ok(self.fleet.node(&name).await.map_err(problem)?.record)
    }

    async fn download(&self, group: &DataGroup) -> Result<Incoming, Problem> {
        let node = current_node(group)?;
        group.check_stopped().map_err(problem)?;
        self.send(node, Method::GET, DATA_PATH, group, ClientBody::empty()).await
    }

    async fn state(&self, node: &NodeRecord, group: &DataGroup) -> Result<LocalDataState, Problem> {
        let response = self.send(node, Method::GET, STATE_PATH, group, ClientBody::empty()).await?;
        let body = read_body(response, BODY_BYTES_MAX).await.unwrap_or_default();
        serde_json::from_slice(&body).map_err(|error| {
            let detail = format!("cannot read the response of node {}: {error}", node.name);
            Problem::new(ProblemKind::Internal, detail)
        })
    }

    /// Tells `node` where the data is now. Returns whether it has recorded that.
    async fn set_destination(
        &self,
        node: &NodeRecord,
        group: &DataGroup,
        to: Option<&str>,
    ) -> bool {
        let body = ClientBody::streamed(Body::from(to.unwrap_or_default().to_owned()));
        self.send(node, Method::PUT, STATE_PATH, group, body).await.is_ok()
    }

    /// Repeats a move whose binding was undone by a restore. The data is already on `target`.
    async fn rebind(
        &self,
        group: &DataGroup,
        target: &NodeRecord,
    ) -> Result<Json<DataChange>, Problem> {
        group.check_stopped().map_err(problem)?;
        let (state, slot, name) =
            (self.state(target, group).await?, group.requested(), &target.name);
        let detail = match state.moved_to {
            None if state.has_files => {
                self.fleet.bind(group, Some(name)).await.map_err(problem)?;
                let note = format!("node {name} already had the data, so nothing was copied");
                return Ok(change(group, Some(name.clone()), vec![note]));
            }
            None => format!(
                "the data of {slot} has left node {}, and node {name} does not have it; name the \
                 node that does, or use `synod data import` or `synod data release`",
                slot.node
            ),
            Some(next) => {
                format!("the data of {slot} was moved from node {name} to {next}; pass --to {next}")
            }
        };
        Err(Problem::new(ProblemKind::DataConflict, detail))
    }

    async fn install(
        &self,
        group: &DataGroup,
        target: &NodeRecord,
        archive: ClientBody,
    ) -> Result<Json<DataChange>, Problem> {
        let previous = current_node(group).ok();
        let was_filled = match previous {
            Some(node) => self.state(node, group).await.is_ok_and(|state| !state.has_empty),
            None => false,
        };
        let mut notes =
            kept_copies(target, self.send(target, Method::PUT, DATA_PATH, group, archive).await?)
                .await;
        if target.name != group.requested().node {
            self.fleet.bind(group, Some(&target.name)).await.map_err(problem)?;
            // Unless only the previous node had files, the nodes may share a file system. The previous
            // node would then rename the new copy.
            if !(was_filled && notes.is_empty()) && has_absolute_path(group) {
                notes.push(format!("node {} may still have a copy", group.requested().node));
            } else {
                notes.extend(self.retire(group).await);
            }
            if let Some(node) = previous
                && !self.set_destination(node, group, Some(&target.name)).await
            {
                notes.push(format!("node {} failed to record the move", node.name));
            }
            notes
                .push("take a new backup of the cluster: older ones name the previous node".into());
        }
        Ok(change(group, Some(target.name.clone()), notes))
    }

    /// Renames the directories on the previous node, so that no later instance starts on them.
    async fn retire(&self, group: &DataGroup) -> Vec<String> {
        if !group.is_orphaned
            && let Ok(node) = current_node(group)
            && let Ok(response) =
                self.send(node, Method::DELETE, DATA_PATH, group, ClientBody::empty()).await
        {
            return kept_copies(node, response).await;
        }
        vec![format!(
            "the directories on node {} are unchanged, and an instance there may find them",
            group.requested().node
        )]
    }

    async fn send(
        &self,
        node: &NodeRecord,
        method: Method,
        route: &str,
        group: &DataGroup,
        body: ClientBody,
    ) -> Result<Incoming, Problem> {
        let locations = group.slots.iter().map(|(slot, job)| SlotLocation {
            slot: slot.clone(),
            paths: job
                .as_ref()
                .filter(|job| job.spec.has_local_data())
                .map(|job| SlotPaths::of(&job.app, &job.spec, slot.slot, job.directories.current)),
        });
        let path = local_path(route, &locations.collect::<Vec<_>>());
        let request = Request::builder().method(method).uri(path).body(body);
        let request =
            request.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
        let response = self.peers.send(node, request).await.map_err(peer_problem)?;
        Ok(Peers::check_status(node, response).await.map_err(peer_problem)?.into_body())
    }
}

async fn kept_copies(node: &NodeRecord, response: Incoming) -> Vec<String> {
    let body = read_body(response, BODY_BYTES_MAX).await.unwrap_or_default();
    let paths: Vec<String> = serde_json::from_slice(&body).unwrap_or_default();
    let note =
        |path| format!("node {} keeps the previous copy in {path} until you delete it", node.name);
    paths.iter().map(note).collect()
}

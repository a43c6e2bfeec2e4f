//! `synod exec` and `synod env` for an instance on any node.
//!
//! The client upgrades a connection to a server, which copies its bytes to the instance's node.

mod frame;
mod session;

use std::collections::BTreeMap;
use std::io;
use std::path::Path as FilePath;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use http::header::{CONNECTION, UPGRADE};
use http::{Method, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use synod_agent::{instance_variables, last_instance_variables};
use synod_http_client::ClientBody;
use synod_nodes::NodeRecord;
use synod_peers::{Caller, Peers};
use synod_rest::{Json, JsonBody, Problem, ProblemKind, is_valid_name};
use synod_task::TaskKind;
use tokio::time::timeout;

use crate::cluster::no_response;
use crate::{ClusterView, LocalNode, internal};
pub use frame::{EXEC_PROTOCOL, ExecFrame, ExecStart, INPUT_WINDOW};

pub(crate) const EXEC_TASK: TaskKind = TaskKind::transient("exec");
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecTarget {
    pub app: String,
    pub service: String,
    /// `None` selects the service's last start on the node.
    pub instance: Option<String>,
}

impl ExecTarget {
    /// Calls `current` with the instance's id. If the node no longer has the instance, calls `last`
    /// with the service's name.
    fn load<T>(
        &self,
        data_dir: &FilePath,
        current: impl Fn(&FilePath, &str, &str) -> io::Result<T>,
        last: impl Fn(&FilePath, &str, &str) -> io::Result<T>,
    ) -> Result<T, String> {
        let Self { app, service, instance } = self;
        // The names become paths.
        let is_id = |id: &String| id.starts_with(service.as_str()) && !id.contains('/');
        if !(is_valid_name(app) && is_valid_name(service) && instance.iter().all(is_id)) {
            return Err("the name of the app, the service or the instance is invalid".into());
        }
        let last = || last(data_dir, app, service);
        let loaded = match instance {
            Some(id) => current(data_dir, app, id).or_else(|first| last().map_err(|_| first)),
            None => last(),
        };
        loaded.map_err(|error| format!("{app}/{service} has no environment on that node: {error}"))
    }
}

pub(crate) async fn local_variables(
    State(node): State<LocalNode>,
    JsonBody(target): JsonBody<ExecTarget>,
) -> Result<Json<BTreeMap<String, String>>, Problem> {
    let load = move || target.load(node.data_dir(), instance_variables, last_instance_variables);
    let variables = tokio::task::spawn_blocking(load).await.map_err(internal)?;
    variables.map(Json).map_err(|message| Problem::new(ProblemKind::ServiceNotFound, message))
}

pub(crate) async fn relay_variables(
    State(view): State<ClusterView>,
    Path(name): Path<String>,
    body: Bytes,
) -> Result<Response, Problem> {
    let node = find_node(&view, &name)?;
    view.send(&node, Method::POST, "/v1/local/variables", body).await.map_err(unreachable)
}

pub(crate) async fn start_local(State(node): State<LocalNode>, request: Request) -> Response {
    let (upgrade, data_dir) = (hyper::upgrade::on(request), node.data_dir().to_owned());
    node.tasks.spawn(EXEC_TASK, async move {
        if let Ok(stream) = upgrade.await
            && let Err(error) = session::serve(TokioIo::new(stream), data_dir).await
        {
            tracing::debug!(%error, "exec session ended early");
        }
    });
    switch_protocols()
}

pub(crate) async fn relay(
    State(view): State<ClusterView>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Response, Problem> {
    let node = find_node(&view, &name)?;
    if let Some(Caller::User { name: user, .. }) = request.extensions().get() {
        tracing::info!(user, node = name, "starting a command");
    }
    if name == view.local.peers.name() {
        return Ok(start_local(State(view.local), request).await);
    }
    let to_node = timeout(UPGRADE_TIMEOUT, connect(&view.local.peers, &node)).await;
    let to_node = to_node.map_err(|_| unreachable(no_response(&node, "timed out")))??;
    let upgrade = hyper::upgrade::on(request);
    view.local.tasks.spawn(EXEC_TASK, async move {
        let Ok(client) = upgrade.await else { return };
        let (mut client, mut to_node) = (TokioIo::new(client), TokioIo::new(to_node));
        // Both ends notice a connection that closes before the last frame.
        let _ = tokio::io::copy_bidirectional(&mut client, &mut to_node).await;
    });
    Ok(switch_protocols())
}

async fn connect(peers: &Peers, node: &NodeRecord) -> Result<Upgraded, Problem> {
    let request = http::Request::post("/v1/local/exec").header(CONNECTION, "upgrade");
    let request = request.header(UPGRADE, EXEC_PROTOCOL).body(ClientBody::empty());
    let response = peers.send(node, request.map_err(internal)?).await.map_err(unreachable)?;
    let response = Peers::check_status(node, response).await.map_err(unreachable)?;
    hyper::upgrade::on(response).await.map_err(|error| unreachable(no_response(node, error)))
}

pub(crate) fn switch_protocols() -> Response {
    let headers = [(CONNECTION, "upgrade"), (UPGRADE, EXEC_PROTOCOL)];
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

fn find_node(view: &ClusterView, name: &str) -> Result<NodeRecord, Problem> {
    let missing = || Problem::new(ProblemKind::NodeNotFound, format!("there is no node {name}"));
    view.local.peers.directory().by_name(name).ok_or_else(missing)
}

fn unreachable(error: impl std::fmt::Display) -> Problem {
    Problem::new(ProblemKind::NodeUnreachable, error.to_string())
}

/// Returns a shell's exit code, and a message, for a program that could not be started.
#[must_use]
pub fn describe_spawn_error(program: &str, error: &io::Error) -> (u8, String) {
    let (code, reason) = match error.kind() {
        io::ErrorKind::NotFound => (127, "program not found in the service's PATH".to_owned()),
        // The PATH search skips inaccessible directories, but then reports `EACCES` instead of
        // `ENOENT`.
        io::ErrorKind::PermissionDenied if !program.contains('/') => (
            127,
            "program not found in the service's PATH, or not accessible to its user".to_owned(),
        ),
        _ => (126, error.to_string()),
    };
    (code, format!("cannot run {program}: {reason}"))
}

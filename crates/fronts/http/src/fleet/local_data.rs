//! The routes with which a server reads, replaces and retires data on this node.

use std::io;
use std::path::{Path, PathBuf};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use synod_agent::{LockedSlotData, MovedData, SlotPaths};
use synod_fleet::BoundSlot;
use synod_http_client::ClientBody;
use synod_rest::{Json, Problem, ProblemKind, QueryParams};
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;
use tokio::task::spawn_blocking;

pub(super) const DATA_PATH: &str = "/v1/local/data";
pub(super) const STATE_PATH: &str = "/v1/local/data/state";

/// The state of some slots' directories on one node.
#[derive(Serialize, Deserialize)]
pub(super) struct LocalDataState {
    pub(super) moved_to: Option<String>,
    pub(super) has_files: bool,
    /// Whether a directory is empty or missing.
    pub(super) has_empty: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SlotLocation {
    pub(super) slot: BoundSlot,
    /// `None` stands for the paths that the slot last had on this node.
    pub(super) paths: Option<SlotPaths>,
}

#[derive(Deserialize)]
struct SlotParams {
    /// A list of [`SlotLocation`] as JSON.
    slots: String,
}

pub(super) fn local_path(route: &str, slots: &[SlotLocation]) -> String {
    let slots = serde_json::to_vec(slots).expect("the paths of jobs are UTF-8");
    format!("{route}?slots={}", String::from_iter(form_urlencoded::byte_serialize(&slots)))
}

pub fn local_data_routes(data_dir: &Path) -> Router {
    Router::new()
        .route(STATE_PATH, get(state).put(set_destination))
        .route(DATA_PATH, get(export).put(import).delete(retire))
        .with_state(data_dir.to_owned())
}

fn lock(data_dir: &Path, params: &SlotParams) -> io::Result<LockedSlotData> {
    let mut data = LockedSlotData::default();
    for location in serde_json::from_str::<Vec<SlotLocation>>(&params.slots)? {
        let BoundSlot { app, service, slot, .. } = &location.slot;
        if let Some(paths) = location.paths {
            paths.save(data_dir, app, service, *slot)?;
        }
        data.add(data_dir, app, service, *slot)?;
    }
    Ok(data)
}

fn directories(data_dir: &Path, params: &SlotParams) -> io::Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for SlotLocation { slot, paths } in serde_json::from_str::<Vec<_>>(&params.slots)? {
        let paths = match paths {
            Some(paths) => paths,
            None => {
                SlotPaths::load(data_dir, &slot.app, &slot.service, slot.slot)?.unwrap_or_default()
            }
        };
        all.extend(paths.resolve(data_dir));
    }
    Ok(all)
}

/// Fails if the data was moved. The directories are then outdated, or shared with its new node.
fn lock_current(data_dir: &Path, params: &SlotParams) -> io::Result<LockedSlotData> {
    match MovedData::new(data_dir).destination(&directories(data_dir, params)?)? {
        Some(node) => Err(io::Error::other(format!(
            "the data was moved to node {node}; `synod data move --to {node}` binds the slot there"
        ))),
        None => lock(data_dir, params),
    }
}

async fn state(
    State(data_dir): State<PathBuf>,
    QueryParams(params): QueryParams<SlotParams>,
) -> Result<Json<LocalDataState>, Problem> {
    let paths = directories(&data_dir, &params).map_err(problem)?;
    let has_files = |path: &PathBuf| path.read_dir().is_ok_and(|mut it| it.next().is_some());
    Ok(Json(LocalDataState {
        moved_to: MovedData::new(&data_dir).destination(&paths).map_err(problem)?,
        has_files: paths.iter().any(has_files),
        has_empty: !paths.iter().all(has_files),
    }))
}

/// Records the node that has the data now. An empty body deletes the record.
async fn set_destination(
    State(data_dir): State<PathBuf>,
    QueryParams(params): QueryParams<SlotParams>,
    node: String,
) -> Result<(), Problem> {
    let paths = directories(&data_dir, &params).map_err(problem)?;
    let node = (!node.is_empty()).then_some(node.as_str());
    MovedData::new(&data_dir).set(&paths, node).map_err(problem)
}

async fn export(
    State(data_dir): State<PathBuf>,
    QueryParams(params): QueryParams<SlotParams>,
) -> Result<Body, Problem> {
    let data = lock_current(&data_dir, &params).map_err(problem)?;
    data.check_present().map_err(problem)?;
    Ok(Body::new(ClientBody::written_by(move |output| {
        data.export(output).inspect_err(|error| tracing::warn!(%error, "failed to export data"))
    })))
}

async fn import(
    State(data_dir): State<PathBuf>,
    QueryParams(params): QueryParams<SlotParams>,
    archive: Body,
) -> Result<Json<Vec<PathBuf>>, Problem> {
    let import = async {
        let data = lock(&data_dir, &params)?;
        let (reader, writer) = io::pipe()?;
        let mut writer = pipe::Sender::from_owned_fd(writer.into())?;
        let imported = spawn_blocking(move || data.import(reader));
        let mut chunks = archive.into_data_stream();
        // The reader reports a truncated archive. After its failure the rest is discarded, so
        // that the sender gets the response.
        while let Some(Ok(chunk)) = chunks.next().await {
            let _ = writer.write_all(&chunk).await;
        }
        drop(writer);
        let retired = imported.await??;
        MovedData::new(&data_dir).set(&directories(&data_dir, &params)?, None).map(|()| retired)
    };
    import.await.map(Json).map_err(problem)
}

async fn retire(
    State(data_dir): State<PathBuf>,
    QueryParams(params): QueryParams<SlotParams>,
) -> Result<Json<Vec<PathBuf>>, Problem> {
    lock_current(&data_dir, &params).and_then(|data| data.retire()).map(Json).map_err(problem)
}

#[expect(clippy::needless_pass_by_value, reason = "map_err gives it by value")]
fn problem(error: io::Error) -> Problem {
    Problem::new(ProblemKind::DataConflict, error.to_string())
}

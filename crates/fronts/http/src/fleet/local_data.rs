//! The routes with which a server reads, replaces and retires data on this node.

use std::io;
use std::path::{Path, PathBuf};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use synod_agent::{LockedSlotData, SlotPaths};
use synod_fleet::BoundSlot;
use synod_http_client::ClientBody;
use synod_rest::{Json, Problem, ProblemKind, QueryParams};
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;
use tokio::task::spawn_blocking;

const PATH: &str = "/v1/local/data";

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

pub(super) fn local_path(slots: &[SlotLocation]) -> String {
    let slots = serde_json::to_vec(slots).expect("the paths of jobs are UTF-8");
    format!("{PATH}?slots={}", String::from_iter(form_urlencoded::byte_serialize(&slots)))
}

pub fn local_data_routes(data_dir: &Path) -> Router {
    Router::new()
        .route(PATH, get(export).put(import).delete(retire))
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

async fn export(
    State(data_dir): State<PathBuf>,
    QueryParams(params): QueryParams<SlotParams>,
) -> Result<Body, Problem> {
    let data = lock(&data_dir, &params).map_err(problem)?;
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
        imported.await?
    };
    import.await.map(Json).map_err(problem)
}

async fn retire(
    State(data_dir): State<PathBuf>,
    QueryParams(params): QueryParams<SlotParams>,
) -> Result<Json<Vec<PathBuf>>, Problem> {
    lock(&data_dir, &params).and_then(|data| data.retire()).map(Json).map_err(problem)
}

#[expect(clippy::needless_pass_by_value, reason = "map_err gives it by value")]
fn problem(error: io::Error) -> Problem {
    Problem::new(ProblemKind::DataConflict, error.to_string())
}

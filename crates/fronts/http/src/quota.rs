//! An app's use of its quota for keys, sagas, delayed events and dead letters.

use axum::extract::State;
use synod_api::QuotaUsage;
use synod_events::AppKeyspaces;
use synod_rest::{AppName, Json, Problem};
use synod_store::KeyspaceId;

use crate::api::AdminApi;

/// The size of the largest event. With less free space, valid writes are rejected.
const FREE_BYTES_MIN: u64 = 4 << 20;

pub(crate) async fn read(
    api: &AdminApi,
    keyspace: KeyspaceId,
    are_saga_starts_paused: bool,
) -> Result<QuotaUsage, Problem> {
    let used_bytes = api.store().stats(keyspace).await?.live_bytes;
    let free_bytes = AppKeyspaces::free_bytes(api.store(), keyspace).await?;
    let is_full = are_saga_starts_paused || free_bytes < FREE_BYTES_MIN;
    Ok(QuotaUsage { used_bytes, is_full, are_saga_starts_paused })
}

pub(crate) async fn show(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<Json<QuotaUsage>, Problem> {
    let Some(keyspace) = api.existing_keyspace(&app).await? else {
        // Fails for an unknown app.
        api.jobs().app_revision(&app).await?;
        return Ok(Json(QuotaUsage::default()));
    };
    let sagas = api.sagas().counts(keyspace).await?;
    Ok(Json(read(&api, keyspace, sagas.are_starts_paused).await?))
}

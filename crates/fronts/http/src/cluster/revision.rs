//! Skips a keyspace's revisions forward during a migration from another store.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use http::StatusCode;
use synod_api::RevisionSkip;
use synod_keyspace::{Command, RequestOrigin};
use synod_rest::{JsonBody, Problem, ProblemKind, routes};
use synod_store::{KeyspaceId, Revision, Store};

/// etcd clients use signed 64-bit revisions, and later writes need headroom.
const SKIP_REVISION_MAX: u64 = 1 << 62;

/// The keyspace that clients see.
#[derive(Clone)]
pub(crate) struct ClientKeyspace {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
}

impl ClientKeyspace {
    pub(crate) fn routes(&self) -> Router {
        routes().with_state(self.clone())
    }
}

routes! {
    #[cfg(test)]
    ClientKeyspace;
    "cluster" {
        /// Continue the etcd API's revisions after a given one
        ///
        /// Earlier revisions are compacted. Only the port of the etcd API serves this.
        skip_revisions: post "/v1/revision" => skip;
    }
}

async fn skip(
    State(ClientKeyspace { store, keyspace }): State<ClientKeyspace>,
    JsonBody(RevisionSkip { past }): JsonBody<RevisionSkip>,
) -> Result<StatusCode, Problem> {
    if past > SKIP_REVISION_MAX {
        let detail = format!("`past` must be at most {SKIP_REVISION_MAX}");
        return Err(Problem::new(ProblemKind::InvalidBody, detail));
    }
    let command = Command::SkipRevisions { keyspace, past: Revision::new(past) };
    store.apply_once(RequestOrigin::default(), command).await?;
    Ok(StatusCode::NO_CONTENT)
}

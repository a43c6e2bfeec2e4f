//! Where the revisions of a keyspace go on: asked for when another store's content moves in.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use http::StatusCode;
use synod_api::RevisionSkip;
use synod_keyspace::{Command, RequestOrigin};
use synod_rest::{JsonBody, Problem, ProblemKind, routes};
use synod_store::{KeyspaceId, Revision, Store};

/// Clients of etcd count revisions with a sign, and there must be room to go on.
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
        let detail = format!("revisions go on past {SKIP_REVISION_MAX} at most");
        return Err(Problem::new(ProblemKind::InvalidBody, detail));
    }
    let command = Command::SkipRevisions { keyspace, past: Revision::new(past) };
    store.apply_once(RequestOrigin::default(), command).await?;
    Ok(StatusCode::NO_CONTENT)
}

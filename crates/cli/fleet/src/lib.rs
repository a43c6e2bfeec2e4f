//! Commands for a cluster's nodes and their data.

pub mod data;
pub mod node;

use anyhow::Result;
use synod_cli_session::CliSession;
use synod_client::AdminClient;
use synod_operation::{Failure, FailureKind};
use synod_peers::NodeSettings;

/// Returns a client for the context's cluster, or for this node's daemon.
async fn connect(CliSession { data_dir, terminal }: &CliSession) -> Result<AdminClient> {
    if !data_dir.is_remote() && NodeSettings::load(data_dir.path())?.is_none() {
        let message = "this machine belongs to no cluster; pass --context, or create a cluster \
            with `synod cluster init`";
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    synod_daemon::launch::ensure(data_dir, terminal).await
}

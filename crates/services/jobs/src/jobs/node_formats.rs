//! Refuses an app that the release of some node cannot read.

use synod_controller::list;
use synod_placement::Node;
use synod_spec::App;
use synod_store::{Error as StoreError, KeyRange, SYNOD};

use super::Jobs;
use crate::{ApplyError, format, keys};

/// The newest format of the releases that do not report theirs.
const UNREPORTED_FORMAT: u64 = 6;

impl Jobs {
    /// Checks all live nodes, because each one routes to the app even if it runs no instance.
    pub(super) async fn check_node_formats(&self, app: &App) -> Result<(), ApplyError> {
        let nodes = self.nodes_below_format(format::required_format(app)).await?;
        match nodes.is_empty() {
            true => Ok(()),
            false => Err(ApplyError::OutdatedNodes { app: app.name.clone(), nodes }),
        }
    }

    pub(super) async fn nodes_below_format(&self, format: u32) -> Result<Vec<String>, StoreError> {
        let required = u64::from(format);
        if required <= UNREPORTED_FORMAT {
            return Ok(Vec::new());
        }
        let listed = list(&*self.store, SYNOD, &[KeyRange::prefix(keys::NODES)]).await?;
        let nodes = listed.kvs.iter().filter_map(|kv| keys::decode::<Node>(kv).ok());
        Ok(nodes
            .filter(|node| node.number(Node::JOB_FORMAT).unwrap_or(UNREPORTED_FORMAT) < required)
            .map(|node| node.name)
            .collect())
    }
}

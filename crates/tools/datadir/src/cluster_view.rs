//! Chooses between a directory's own files and the view of its cluster.

use synod_logs::LogReader;
use synod_nodes::NodeRole;
use synod_peers::NodeSettings;

use crate::DataDir;

impl DataDir {
    /// Returns whether [`Self::client`] talks to a cluster's server.
    #[must_use]
    pub fn has_cluster_view(&self) -> bool {
        self.is_remote() || self.has_role(NodeRole::Server)
    }

    #[must_use]
    pub fn belongs_to_worker(&self) -> bool {
        self.has_role(NodeRole::Worker)
    }

    /// Returns a reader of all nodes' logs if there is a cluster view, or else of this directory's.
    /// `warn` gets a message for each node that does not respond.
    pub fn log_reader(&self, warn: impl Fn(&str) + Send + Sync + 'static) -> LogReader {
        let reader = LogReader::new(self.path());
        if !self.has_cluster_view() {
            return reader;
        }
        reader.with_cluster(self.client().cluster_logs(warn))
    }

    fn has_role(&self, role: NodeRole) -> bool {
        matches!(NodeSettings::load(self.path()), Ok(Some(settings)) if settings.role == role)
    }
}

//! The sources from which a node reports on itself.

use std::path::Path;
use std::sync::Arc;

use synod_agent::UsageReader;
use synod_peers::Peers;
use synod_proxy::DataPlaneView;
use synod_task::Tasks;

#[derive(Clone)]
pub struct LocalNode {
    pub peers: Peers,
    pub data_plane: Arc<DataPlaneView>,
    pub usage_reader: UsageReader,
    /// The daemon's start, at which its request counters were zero.
    pub started_ms: u64,
    /// Cancelling these ends all streams and commands.
    pub tasks: Tasks,
}

impl LocalNode {
    pub(crate) fn data_dir(&self) -> &Path {
        self.usage_reader.data_dir()
    }
}

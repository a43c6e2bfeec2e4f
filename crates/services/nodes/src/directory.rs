//! A cache of the nodes' records.

use std::sync::Arc;

use synod_controller::{RecordSnapshot, RecordWatcher};
use synod_store::{BoxFuture, Error, KeyRange, Store};
use tokio::sync::watch;

use crate::NodeRecord;

/// All records at one revision, by name.
pub type NodeSnapshot = RecordSnapshot<NodeRecord>;

/// The cluster's nodes. It keeps its last contents while the store is unreachable.
#[derive(Clone, Debug)]
pub struct NodeDirectory(watch::Receiver<NodeSnapshot>);

impl NodeDirectory {
    #[must_use]
    pub fn new(snapshots: watch::Receiver<NodeSnapshot>) -> Self {
        Self(snapshots)
    }

    /// Loads the records. The returned future keeps them current, and never completes.
    pub async fn watch(store: Arc<dyn Store>) -> Result<(Self, BoxFuture<'static, ()>), Error> {
        let range = KeyRange::prefix(NodeRecord::PREFIX);
        let watcher = RecordWatcher::<NodeRecord>::start(store, range, |_| true).await?;
        let (sender, receiver) = watch::channel(Arc::new(watcher.entries().clone()));
        Ok((Self(receiver), Box::pin(watcher.publish(sender))))
    }

    #[must_use]
    pub fn snapshot(&self) -> NodeSnapshot {
        self.0.borrow().clone()
    }

    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<NodeSnapshot> {
        self.0.clone()
    }

    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<NodeRecord> {
        self.0.borrow().get(name).cloned()
    }

    #[must_use]
    pub fn by_id(&self, id: &str) -> Option<NodeRecord> {
        self.0.borrow().values().find(|node| node.id == id).cloned()
    }

    #[must_use]
    pub fn servers(&self) -> Vec<NodeRecord> {
        self.0.borrow().values().filter(|node| node.is_server()).cloned().collect()
    }
}

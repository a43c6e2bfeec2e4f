//! Watches the apps of a node, for components that run one task per app.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_controller::RangeWatcher;
use synod_store::{BoxFuture, KeyRange, SYNOD, Store};

use crate::mirror::{JobsMirror, MirroredApp};
use crate::{AppRecord, AppState, keys};

/// Watches the records of the apps whose home is a given node. Excludes apps that are being taken
/// down.
pub struct NodeAppsWatch {
    node: Option<String>,
    mirror: JobsMirror,
    watcher: RangeWatcher,
    known_apps: BTreeMap<String, Arc<AppRecord>>,
}

impl NodeAppsWatch {
    /// Creates the watch. The first call of `next` reads the store.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, node: &str) -> Self {
        let ranges = [keys::APPS, keys::INSTANCES, keys::JOBS].map(KeyRange::prefix);
        let watcher = RangeWatcher::new(store, SYNOD, ranges);
        let (mirror, known) = Default::default();
        Self { node: Some(node.to_owned()), mirror, watcher, known_apps: known }
    }

    /// Creates a watch of the apps of all nodes.
    #[must_use]
    pub fn all(store: Arc<dyn Store>) -> Self {
        let watcher = RangeWatcher::new(store, SYNOD, [KeyRange::prefix(keys::APPS)]);
        Self { node: None, mirror: JobsMirror::default(), watcher, known_apps: BTreeMap::new() }
    }

    /// Returns all apps, immediately on the first call and then after each change. An unreadable
    /// app keeps its previous record.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    #[expect(clippy::should_implement_trait, reason = "an asynchronous iterator")]
    pub fn next(&mut self) -> BoxFuture<'_, &BTreeMap<String, Arc<AppRecord>>> {
        Box::pin(async move {
            loop {
                let update = self.watcher.next().await;
                let is_first = update.is_snapshot();
                if !self.mirror.apply(&update) {
                    continue;
                }
                let current = self.read();
                if is_first || current != self.known_apps {
                    self.known_apps = current;
                    return &self.known_apps;
                }
            }
        })
    }

    fn read(&self) -> BTreeMap<String, Arc<AppRecord>> {
        let read = |(name, state): (&String, &MirroredApp)| {
            if !state.corrupt.is_empty() {
                return Some((name.clone(), self.known_apps.get(name)?.clone()));
            }
            let record = state.record.as_ref().map(|record| &record.value)?;
            let is_here = record.state == AppState::Run
                && state
                    .home_node()
                    .zip(self.node.as_deref())
                    .is_none_or(|(home, node)| home == node);
            is_here.then(|| (name.clone(), record.clone()))
        };
        self.mirror.apps.iter().filter_map(read).collect()
    }
}

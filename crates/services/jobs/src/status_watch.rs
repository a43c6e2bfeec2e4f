//! Watches the status of an app.

use std::sync::Arc;

use synod_controller::RangeWatcher;
use synod_store::{BoxFuture, Store};

use crate::mirror::{JobsMirror, MirrorScope};
use crate::{AppReadError, AppStatus};

/// Watches the status of an app. Created by [`Jobs::watch_status`](crate::Jobs::watch_status).
pub struct StatusWatch {
    app: String,
    mirror: JobsMirror,
    watcher: RangeWatcher,
    /// Whether `next` has yet to return the current state.
    has_changed: bool,
}

impl StatusWatch {
    pub(crate) async fn open(store: Arc<dyn Store>, app: &str) -> Result<Self, AppReadError> {
        let (mirror, watcher) = JobsMirror::load_and_watch(store, MirrorScope::App(app)).await?;
        Ok(Self { app: app.to_owned(), mirror, watcher, has_changed: true })
    }

    /// Returns the app's status, immediately on the first call and then after each change. Changes
    /// between two calls are coalesced. Returns `None` while the app does not exist.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// Fails if the store has stopped, or a value of the app is unreadable.
    #[expect(clippy::should_implement_trait, reason = "an asynchronous iterator")]
    pub fn next(&mut self) -> BoxFuture<'_, Result<Option<AppStatus>, AppReadError>> {
        Box::pin(async move {
            while !std::mem::take(&mut self.has_changed) {
                self.has_changed = self.mirror.apply(&self.watcher.try_next().await?);
            }
            let mirror = &self.mirror;
            match mirror.app(&self.app) {
                Ok(state) => {
                    let record = state.record.as_ref().map(|record| &record.value);
                    Ok(record.map(|record| state.status(record, mirror.revision)))
                }
                Err(AppReadError::NotFound(_)) => Ok(None),
                Err(error) => Err(error),
            }
        })
    }
}

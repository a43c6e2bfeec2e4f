//! How an app stands, again on every change.

use std::sync::Arc;

use synod_controller::RangeWatcher;
use synod_store::{BoxFuture, Store};

use crate::mirror::{JobsMirror, MirrorScope};
use crate::{AppReadError, AppStatus};

/// Follows how an app stands. Made by [`Jobs::watch_status`](crate::Jobs::watch_status).
pub struct StatusWatch {
    app: String,
    mirror: JobsMirror,
    watcher: RangeWatcher,
    /// Whether the state as it is now was not handed out yet.
    has_changed: bool,
}

impl StatusWatch {
    pub(crate) async fn open(store: Arc<dyn Store>, app: &str) -> Result<Self, AppReadError> {
        let (mirror, watcher) = JobsMirror::load_and_watch(store, MirrorScope::App(app)).await?;
        Ok(Self { app: app.to_owned(), mirror, watcher, has_changed: true })
    }

    /// How the app stands: at first as it is, then after each change. Changes that come faster
    /// than this is called are seen as one. `None` while there is no such app, so also once it is
    /// gone.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// When the store stopped, or when what it holds of the app cannot be read.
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

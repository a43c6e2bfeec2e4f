//! How an app stands, again on every change.

use std::sync::Arc;

use synod_controller::RangeWatcher;
use synod_store::{BoxFuture, Store};

use crate::mirror::{Mirror, Scope};
use crate::{AppStatus, ReadError};

/// Follows how an app stands. Made by [`Jobs::watch_status`](crate::Jobs::watch_status).
pub struct StatusWatch {
    app: String,
    mirror: Mirror,
    follow: RangeWatcher,
    /// Whether the state as it is now was not handed out yet.
    is_news: bool,
}

impl StatusWatch {
    pub(crate) async fn open(store: Arc<dyn Store>, app: &str) -> Result<Self, ReadError> {
        let (mirror, follow) = Mirror::follow(store, Scope::App(app)).await?;
        Ok(Self { app: app.to_owned(), mirror, follow, is_news: true })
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
    pub fn next(&mut self) -> BoxFuture<'_, Result<Option<AppStatus>, ReadError>> {
        Box::pin(async move {
            while !std::mem::take(&mut self.is_news) {
                self.is_news = self.mirror.apply(&self.follow.try_next().await?);
            }
            let mirror = &self.mirror;
            match mirror.app(&self.app) {
                Ok(state) => {
                    let record = state.record.as_ref().map(|record| &record.value);
                    Ok(record.map(|record| state.status(record, mirror.revision)))
                }
                Err(ReadError::NotFound(_)) => Ok(None),
                Err(error) => Err(error),
            }
        })
    }
}

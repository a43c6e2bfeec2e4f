//! The app whose events are meant.

use anyhow::Result;
use synod_api::EventParams;
use synod_cli_session::manifest_file::{self, Own};
use synod_cli_session::{Session, named};
use synod_client::{AdminClient, AppClient};
use synod_daemon::launch;
use synod_datadir::StoreChoice;
use synod_operation::{Failure, FailureKind, kind_of};

/// An app, and the daemon that has its events.
pub(crate) struct Asked {
    pub(crate) app: String,
    /// Whether it is there, or only what it has published.
    pub(crate) is_there: bool,
    client: AdminClient,
    /// Whether the daemon was started for this alone.
    is_woken: bool,
}

impl Asked {
    /// The app that `word` means, or without one that of the manifest here.
    pub(crate) async fn find(session: &Session, word: Option<&str>) -> Result<Self> {
        let client = launch::find(&session.data_dir, &session.terminal).await?;
        let app = named::app(&client, word).await?;
        Ok(Self { app, is_there: true, client, is_woken: false })
    }

    /// The same, also an app that was taken down: what it has published is still there.
    pub(crate) async fn find_kept(session: &Session, word: Option<&str>) -> Result<Self> {
        let missing = match Self::find(session, word).await {
            Err(error) if kind_of(&error) == FailureKind::NotFound => error,
            found => return found,
        };
        let app = match word {
            Some(word) => Some(manifest_file::app_name(word).unwrap_or_else(|| word.to_owned())),
            None => Own::find().and_then(|own| own.app),
        };
        let Some(app) =
            app.filter(|_| StoreChoice::may_have_state(&session.data_dir).unwrap_or(false))
        else {
            return Err(missing);
        };
        let is_woken = !AdminClient::new(&session.data_dir.socket()).is_up().await;
        let client = launch::ensure(&session.data_dir, &session.terminal).await?;
        let asked = Self { app, is_there: false, client, is_woken };
        let running = asked.client.list_apps().await?;
        // One that runs from elsewhere is not meant by the manifest here.
        let is_other = running.iter().any(|running| running.app == asked.app);
        let first = EventParams { limit: Some(1), ..Default::default() };
        if !is_other && asked.api().list_events(&first).await.is_ok() {
            return Ok(asked);
        }
        asked.leave(session).await?;
        if word.is_none() || !running.is_empty() {
            return Err(missing);
        }
        let message = format!("there is no app {}, nor events of one", asked.app);
        Err(Failure::new(FailureKind::NotFound, message).into())
    }

    /// Ends the daemon if nobody else wants it.
    pub(crate) async fn leave(&self, session: &Session) -> Result<()> {
        match self.is_woken {
            true => launch::shutdown_if_idle(&self.client, &session.data_dir).await,
            false => Ok(()),
        }
    }

    /// The same for requests that are done once, however often they are sent.
    pub(crate) fn keyed(&self, key: &str) -> Self {
        Self { app: self.app.clone(), client: self.client.with_idempotency_key(key), ..*self }
    }

    /// Returns the app's routes.
    pub(crate) fn api(&self) -> AppClient<'_> {
        self.client.app(&self.app)
    }
}

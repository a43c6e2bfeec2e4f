//! Resolves the app of an event or saga command.

use anyhow::Result;
use synod_api::EventParams;
use synod_cli_session::manifest_file::{self, LocalManifest};
use synod_cli_session::{CliSession, resolve};
use synod_client::{AdminClient, AppClient};
use synod_daemon::launch;
use synod_datadir::StoreChoice;
use synod_operation::{Failure, FailureKind, kind_of};

/// An app, and a client of the daemon that stores its events.
pub(crate) struct TargetApp {
    pub(crate) app: String,
    /// False if the app is down and only its events remain.
    pub(crate) is_running: bool,
    client: AdminClient,
    /// Whether the daemon was started only for this command.
    started_daemon: bool,
}

impl TargetApp {
    /// Resolves a running app. Defaults to the app of the nearest manifest.
    pub(crate) async fn find(session: &CliSession, arg: Option<&str>) -> Result<Self> {
        let client = launch::find(&session.data_dir, &session.terminal).await?;
        let app = resolve::app(&client, arg).await?;
        Ok(Self { app, is_running: true, client, started_daemon: false })
    }

    /// Like [`Self::find`], but also accepts a stopped app whose events are still stored.
    pub(crate) async fn find_including_stopped(
        session: &CliSession,
        arg: Option<&str>,
    ) -> Result<Self> {
        let not_found = match Self::find(session, arg).await {
            Err(error) if kind_of(&error) == FailureKind::NotFound => error,
            found => return found,
        };
        let app = match arg {
            Some(arg) => Some(manifest_file::app_name(arg).unwrap_or_else(|| arg.to_owned())),
            None => LocalManifest::find().and_then(|manifest| manifest.app),
        };
        let may_have_events = session.data_dir.is_remote()
            || StoreChoice::may_have_state(&session.data_dir).unwrap_or(false);
        let Some(app) = app.filter(|_| may_have_events) else { return Err(not_found) };
        let started_daemon = !session.data_dir.client().is_up().await;
        let client = launch::ensure(&session.data_dir, &session.terminal).await?;
        let target = Self { app, is_running: false, client, started_daemon };
        let running = target.client.list_apps().await?;
        // An app with the same name that runs from another manifest does not match.
        let runs_from_other_manifest = running.iter().any(|running| running.app == target.app);
        let first_event_params = EventParams { limit: Some(1), ..Default::default() };
        if !runs_from_other_manifest && target.api().list_events(&first_event_params).await.is_ok()
        {
            return Ok(target);
        }
        target.close(session).await?;
        if arg.is_none() || !running.is_empty() {
            return Err(not_found);
        }
        let message = format!("app {} not found, and it has no stored events", target.app);
        Err(Failure::new(FailureKind::NotFound, message).into())
    }

    /// Stops the daemon if this command started it and it is idle.
    pub(crate) async fn close(&self, session: &CliSession) -> Result<()> {
        match self.started_daemon {
            true => launch::shutdown_if_idle(&self.client, &session.data_dir).await,
            false => Ok(()),
        }
    }

    /// Returns a copy whose requests carry the idempotency key `key`.
    pub(crate) fn with_idempotency_key(&self, key: &str) -> Self {
        Self { app: self.app.clone(), client: self.client.with_idempotency_key(key), ..*self }
    }

    /// Returns a client for the app's API.
    pub(crate) fn api(&self) -> AppClient<'_> {
        self.client.app(&self.app)
    }
}

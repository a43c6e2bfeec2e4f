//! Resolves the app of a command. Configurations and secrets outlive `synod down`.

use anyhow::Result;
use clap::Args;
use synod_cli_session::manifest_file::{self, LocalManifest};
use synod_cli_session::{CliSession, resolve};
use synod_client::{AdminClient, AppClient};
use synod_daemon::launch;
use synod_operation::{FailureKind, kind_of};
use synod_term::OutputFormat;

#[derive(Debug, Args)]
pub(crate) struct CommonArgs {
    /// The app, by name or manifest [default: the app of the nearest app.toml]
    #[arg(long, global = true, value_name = "APP")]
    pub(crate) app: Option<String>,

    /// The output format
    #[arg(long, short, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: OutputFormat,
}

/// An app, which need not be running, and a client of the daemon.
pub(crate) struct TargetApp {
    pub(crate) app: String,
    pub(crate) client: AdminClient,
    started_daemon: bool,
}

impl TargetApp {
    /// Starts a daemon if none is running. Call [`Self::close`] afterwards.
    pub(crate) async fn find(session: &CliSession, arg: Option<&str>) -> Result<Self> {
        let started_daemon = !session.data_dir.client().is_up().await;
        let client = launch::ensure(&session.data_dir, &session.terminal).await?;
        let app = resolve_app(&client, arg).await;
        if app.is_err() && started_daemon {
            launch::shutdown_if_idle(&client, &session.data_dir).await?;
        }
        Ok(Self { app: app?, client, started_daemon })
    }

    pub(crate) fn api(&self) -> AppClient<'_> {
        self.client.app(&self.app)
    }

    /// Stops the daemon if this command started it and it is idle.
    pub(crate) async fn close(&self, session: &CliSession) -> Result<()> {
        match self.started_daemon {
            true => launch::shutdown_if_idle(&self.client, &session.data_dir).await,
            false => Ok(()),
        }
    }
}

async fn resolve_app(client: &AdminClient, arg: Option<&str>) -> Result<String> {
    let not_running = match resolve::app(client, arg).await {
        Err(error) if kind_of(&error) == FailureKind::NotFound => error,
        resolved => return resolved,
    };
    let name = match arg {
        Some(arg) => Some(manifest_file::app_name(arg).unwrap_or_else(|| arg.to_owned())),
        None => LocalManifest::find().and_then(|manifest| manifest.app),
    };
    // An app with the same name that runs from another manifest does not match.
    let running = client.list_apps().await?;
    name.filter(|name| running.iter().all(|other| other.app != *name)).ok_or(not_running)
}

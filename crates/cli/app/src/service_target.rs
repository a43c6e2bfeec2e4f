//! Resolves and watches the service of `synod rollout`, `scale`, `run` and `task`.

use anyhow::Result;
use clap::Args;
use synod_cli_session::deadline::CommandDeadline;
use synod_cli_session::{CliSession, resolve};
use synod_client::{AdminClient, AppClient};
use synod_daemon::launch;
use synod_jobs::{AppStatus, ServiceStatus};
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_term::OutputFormat;

#[derive(Debug, Args)]
pub(crate) struct CommonArgs {
    /// The app, by name or manifest [default: the app of the nearest app.toml]
    #[arg(long, global = true, value_name = "APP")]
    app: Option<String>,

    /// The output format
    #[arg(long, short, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    output: OutputFormat,
}

/// A running app, and optionally one of its services.
pub(crate) struct ServiceTarget<'a> {
    pub(crate) session: &'a CliSession,
    pub(crate) client: AdminClient,
    pub(crate) app: String,
    /// Empty for all services.
    pub(crate) service: String,
    pub(crate) is_json: bool,
}

impl<'a> ServiceTarget<'a> {
    pub(crate) async fn find(
        session: &'a CliSession,
        args: &CommonArgs,
        service: Option<&str>,
    ) -> Result<Self> {
        let client = launch::find(&session.data_dir, &session.terminal).await?;
        let app = async || resolve::app(&client, args.app.as_deref()).await;
        let (app, service) = match service {
            None => (app().await?, String::new()),
            Some(name) => {
                let name = match &args.app {
                    None => name.to_owned(),
                    Some(_) if !name.contains('/') => format!("{}/{name}", app().await?),
                    Some(_) => {
                        let message = format!("{name} already names an app; remove --app");
                        return Err(Failure::new(FailureKind::Usage, message).into());
                    }
                };
                let found = resolve::existing_service(&client.list_apps().await?, &name)?;
                (found.app, found.service)
            }
        };
        Ok(Self { session, client, app, service, is_json: args.output == OutputFormat::Json })
    }

    pub(crate) fn api(&self) -> AppClient<'_> {
        self.client.app(&self.app)
    }

    pub(crate) fn is_selected(&self, service: &ServiceStatus) -> bool {
        self.service.is_empty() || self.service == service.name
    }

    /// Returns the status of the selected services.
    pub(crate) async fn services(&self) -> Result<Vec<ServiceStatus>> {
        let services = self.api().show().await?.services;
        Ok(services.into_iter().filter(|service| self.is_selected(service)).collect())
    }

    /// Calls `check` with each status of the app, until it returns a value.
    pub(crate) async fn watch_app<T>(
        &self,
        mut check: impl AsyncFnMut(AppStatus) -> Result<Option<T>>,
    ) -> Result<T> {
        let watch = async || {
            // A watch may start with a status from before the command's change.
            let first = self.api().show().await?;
            let (revision, mut next) = (first.revision, Some(first));
            let mut statuses = self.api().watch().await?;
            while let Some(status) = next {
                if status.revision >= revision
                    && let Some(value) = check(status).await?
                {
                    return Ok(value);
                }
                next = statuses.next().await?;
            }
            Err(self.conflict("was taken down"))
        };
        self.session.with_retry(watch).await
    }

    /// Like [`Self::watch_app`], for the one selected service.
    pub(crate) async fn watch<T>(
        &self,
        mut check: impl FnMut(&ServiceStatus) -> Result<Option<T>>,
    ) -> Result<T> {
        self.watch_app(async |status| {
            let service = status.services.iter().find(|service| self.is_selected(service));
            check(service.ok_or_else(|| self.conflict("was removed"))?)
        })
        .await
    }

    pub(crate) fn conflict(&self, predicate: &str) -> anyhow::Error {
        Failure::new(FailureKind::Conflict, format!("{self} {predicate}")).into()
    }

    /// Prints `value` if the user has asked for JSON.
    pub(crate) fn print_json(&self, value: &impl serde::Serialize) -> Result<()> {
        if self.is_json {
            self.session.terminal.print(&serde_json::to_string_pretty(value)?)?;
        }
        Ok(())
    }
}

impl std::fmt::Display for ServiceTarget<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let separator = if self.service.is_empty() { "" } else { "/" };
        write!(f, "{}{separator}{}", self.app, self.service)
    }
}

/// Runs `wait` until the deadline or Ctrl-C. `command` shows the progress afterwards.
pub(crate) async fn wait_within<T>(
    deadline: CommandDeadline,
    command: &str,
    wait: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut interrupts = Interrupts::new()?;
    let (kind, reason) = tokio::select! {
        biased;
        () = interrupts.next() => (FailureKind::Interrupted, "interrupted".to_owned()),
        result = wait => return result,
        waited = deadline.elapsed() => (FailureKind::TimedOut, format!("not done after {waited}")),
    };
    let message = format!("{reason}; the operation continues, and `{command}` shows its progress");
    Err(Failure::new(kind, message).into())
}

/// Adds to a lost connection that the outcome is unknown, and that `command` shows it.
pub(crate) fn note_unknown_outcome(error: anyhow::Error, command: &str) -> anyhow::Error {
    if kind_of(&error) != FailureKind::Unreachable {
        return error;
    }
    let message = format!("{error:#}\nthe outcome is unknown; check `{command}` before you retry");
    Failure::new(FailureKind::Unreachable, message).into()
}

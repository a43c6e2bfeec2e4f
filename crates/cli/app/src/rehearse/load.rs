//! The load of a rehearsal: the user's command, or a task of the manifest.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::process::{ExitStatus, Stdio};

use anyhow::{Context, Result};
use synod_daemon::app_server;
use synod_jobs::AppStatus;
use synod_logs::{LogQuery, LogReader};
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_placement::ServiceState;
use synod_rehearsal::RehearsalFinding;
use synod_rehearsal::app::{LOAD, relay};
use synod_spec::{App, Kind};
use tokio::process::Command;

use super::runner::SeedRun;
use crate::child_command;

/// The number of trailing output lines in a finding.
const OUTPUT_LINES: usize = 20;

#[derive(Clone, Debug)]
pub(super) enum LoadSource {
    Command(Vec<String>),
    Task,
}

impl LoadSource {
    /// Prefers `command` if given, and then removes the unused load task from `app`.
    pub(super) fn choose(app: &mut App, command: &[String]) -> Result<Self> {
        let kind = app.services.get(LOAD).map(|service| service.kind);
        let message = match (kind, command) {
            _ if app.services.contains_key(relay::SERVICE) => {
                "service.rehearsal: a rehearsal reserves this name for its event relay; rename \
                 the service"
            }
            (Some(Kind::Service), _) => {
                "service.load: a rehearsal reserves this name for its load; rename the service"
            }
            (None, []) => {
                "no load given: pass a command after --, or define the task \
                 [profile.rehearse.service.load]"
            }
            (Some(Kind::Task), []) => return Ok(Self::Task),
            (_, command) => {
                app.services.remove(LOAD);
                return Ok(Self::Command(command.to_vec()));
            }
        };
        Err(Failure::new(FailureKind::Usage, message).into())
    }
}

pub(super) enum LoadOutcome {
    Interrupted,
    Passed,
    Failed(RehearsalFinding),
}

impl SeedRun<'_> {
    /// Runs the load to completion.
    pub(super) async fn run_load(&self, interrupts: &mut Interrupts) -> Result<LoadOutcome> {
        match self.runner.load {
            LoadSource::Command(argv) => self.run_command(argv, interrupts).await,
            LoadSource::Task => {
                self.apply(true).await?;
                let failure = tokio::select! {
                    biased;
                    () = interrupts.next() => return Ok(LoadOutcome::Interrupted),
                    failure = self.wait_for_task() => failure,
                };
                let output = self.task_output().await?;
                self.apply(false).await?;
                let outcome = failure
                    .map(|reason| LoadOutcome::Failed(RehearsalFinding::Load { reason, output }));
                Ok(outcome.unwrap_or(LoadOutcome::Passed))
            }
        }
    }

    async fn run_command(
        &self,
        argv: &[String],
        interrupts: &mut Interrupts,
    ) -> Result<LoadOutcome> {
        let (scratch, app) = (self.runner.scratch, self.runner.app);
        let session = scratch.session();
        let mut environment = app_server::app_environment(&session.data_dir, &app.name)?;
        environment.extend(self.client.app(&app.name).show_environment().await?);
        environment.extend(self.proxy_routes.environment(app, LOAD));
        let log = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(scratch.load_log());
        let log = log.context("cannot create the load's log file")?;
        let mut command = Command::new(&argv[0]);
        command
            .args(&argv[1..])
            .envs(environment)
            // Point the load's own `synod` commands at the copy.
            .env_remove("SYNOD_CONTEXT")
            .env_remove("SYNOD_ACCESS_TOKEN")
            .env("SYNOD_DATA_DIR", session.data_dir.path())
            .env("SYNOD_GATEWAY_PORT", "0")
            .env_remove("SYNOD_GATEWAY_LISTEN")
            .env_remove("SYNOD_LISTEN_CONSUL")
            .env_remove("SYNOD_LISTEN_DNS")
            .env_remove("SYNOD_LISTEN_XDS")
            .env_remove("SYNOD_LISTEN_ZOOKEEPER")
            .env_remove("SYNOD_ENDPOINT")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let Some(status) =
            child_command::run(command, &self.watchdog, interrupts, &session.terminal).await?
        else {
            return Ok(LoadOutcome::Interrupted);
        };
        if status.success() {
            return Ok(LoadOutcome::Passed);
        }
        let text = String::from_utf8_lossy(&fs::read(scratch.load_log())?).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        let tail = &lines[lines.len().saturating_sub(OUTPUT_LINES)..];
        let output = tail.iter().map(|line| (*line).to_owned()).collect();
        Ok(LoadOutcome::Failed(RehearsalFinding::Load { reason: describe_exit(status), output }))
    }

    /// Waits for the load task to finish. Returns the reason if it failed.
    async fn wait_for_task(&self) -> Option<String> {
        loop {
            if let Ok(mut lines) = self.client.app(&self.runner.app.name).watch().await {
                while let Ok(Some(status)) = lines.next::<AppStatus>().await {
                    let Some(load) = status.services.iter().find(|service| service.name == LOAD)
                    else {
                        continue;
                    };
                    match &load.summary.state {
                        ServiceState::Done => return None,
                        // Use the summary, since the failed instance may be gone. The task gets one
                        // attempt, and its replacement never starts.
                        ServiceState::Failed => {
                            let reason = load.summary.reason.as_deref().unwrap_or("failed");
                            let (cause, _) = reason.split_once(", ").unwrap_or((reason, ""));
                            return Some(cause.to_owned());
                        }
                        _ => {}
                    }
                }
            }
            // The daemon may have been killed.
            self.wait_for_daemon().await.ok();
        }
    }

    /// Returns the last log lines of the load task.
    async fn task_output(&self) -> Result<Vec<String>> {
        let (dir, app) = (self.runner.scratch.session().data_dir.path(), self.runner.app);
        let query = LogQuery {
            services: vec![LOAD.to_owned()],
            tail: Some(OUTPUT_LINES),
            ..LogQuery::new(&app.name)
        };
        let mut lines = LogReader::new(dir).query(query)?;
        let mut output = Vec::new();
        while let Some(line) = lines.next().await? {
            output.push(line.text);
        }
        Ok(output)
    }
}

fn describe_exit(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with code {code}"),
        (_, signal) => format!("was killed by signal {}", signal.unwrap_or_default()),
    }
}

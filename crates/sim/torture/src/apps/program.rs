//! The test program, which acts as every component of the test app and journals its start, signals
//! and exit.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use super::containers::outer_pid;
use super::history::{Millis, now};
use super::project::{BUILD_OUTPUT_FILE, ComponentVersion, SOURCE_FILE};
use super::step::{AppComponent, ProjectId};

/// The first argument that makes this binary run as the test program.
pub(crate) const SUBCOMMAND: &str = "play";

/// Environment variable with the journal's path. The path is not an argument, because Synod
/// replaces a service whenever a file named in its `run` command changes.
pub(super) const JOURNAL_ENV: &str = "TORTURE_JOURNAL";

/// Environment variable with the index of the command that started a build or check.
pub(super) const COMMAND_ENV: &str = "TORTURE_COMMAND";

pub(super) const BUILD_MS: Millis = 2000;
const TASK_MS: Millis = 1200;
const CHECK_MS: Millis = 2000;
/// Delay between SIGTERM and exit.
const SHUTDOWN_MS: Millis = 700;

/// The exit code of the command that `synod test` runs. No Synod command uses it, so it shows that
/// the code was passed on.
pub(super) const CHECK_EXIT_CODE: u8 = 42;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct JournalEntry {
    pub(super) at: Millis,
    pub(super) pid: u32,
    pub(super) event: JournalEvent,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum JournalEvent {
    Ended(u8),
    /// From this point a service is listening, unless its version is broken.
    Started(ProcessStart),
    Term,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ProcessStart {
    pub(super) project: ProjectId,
    #[serde(rename = "part")]
    pub(super) component: AppComponent,
    pub(super) version: ComponentVersion,
    pub(super) command: Option<usize>,
    /// Whether another process held this one's data directory or port when it started.
    pub(super) is_second_owner: bool,
}

/// Runs the test program. The arguments are project, component, and a version or a file that
/// contains one.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<ExitCode> {
    let [project, component, version] = arguments else {
        anyhow::bail!("{SUBCOMMAND} PROJECT PART VERSION")
    };
    let project = serde_json::from_value(project.as_str().into())?;
    let component = serde_json::from_value(component.as_str().into())?;
    let version: ComponentVersion =
        fs::read_to_string(version).unwrap_or_else(|_| version.clone()).parse()?;
    if component == AppComponent::Build
        && fs::read_to_string(BUILD_OUTPUT_FILE).is_ok_and(|built| built == version.to_string())
    {
        return Ok(ExitCode::SUCCESS);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let code = runtime.block_on(run_component(project, component, version))?;
    append_to_journal(JournalEvent::Ended(code))?;
    Ok(ExitCode::from(code))
}

async fn run_component(
    project: ProjectId,
    component: AppComponent,
    version: ComponentVersion,
) -> anyhow::Result<u8> {
    let (mut sigterm, mut fail_signal) =
        (signal(SignalKind::terminate())?, signal(SignalKind::user_defined1())?);
    let is_broken = version.is_broken && component != AppComponent::Build;
    let data = (component == AppComponent::Db).then(open_data_lock_file).transpose()?;
    let mut is_second_owner = data.as_ref().is_some_and(|data| data.try_lock().is_err());
    if AppComponent::SERVICES.contains(&component) && !is_broken {
        let host = if outer_pid().is_some() { "0.0.0.0" } else { "127.0.0.1" };
        match TcpListener::bind(format!("{host}:{}", std::env::var("PORT")?)).await {
            Ok(listener) => {
                drop(tokio::spawn(async move { while listener.accept().await.is_ok() {} }));
            }
            Err(_) => is_second_owner = true,
        }
    }
    let command = std::env::var(COMMAND_ENV).ok().and_then(|number| number.parse().ok());
    append_to_journal(JournalEvent::Started(ProcessStart {
        project,
        component,
        version,
        command,
        is_second_owner,
    }))?;
    if is_broken || is_second_owner {
        return Ok(1);
    }
    tokio::select! {
        _ = sigterm.recv() => append_to_journal(JournalEvent::Term)?,
        _ = fail_signal.recv() => return Ok(1),
        code = work(component, version) => return code,
    }
    let mut shutdown = std::pin::pin!(simulate_work(SHUTDOWN_MS));
    loop {
        tokio::select! {
            _ = sigterm.recv() => append_to_journal(JournalEvent::Term)?,
            () = &mut shutdown => return Ok(143),
        }
    }
}

async fn work(component: AppComponent, version: ComponentVersion) -> anyhow::Result<u8> {
    match component {
        AppComponent::Api | AppComponent::Db | AppComponent::Web => std::future::pending().await,
        AppComponent::Build => {
            simulate_work(BUILD_MS).await;
            let temp_file = format!(".{SOURCE_FILE}.{}", std::process::id());
            fs::write(&temp_file, version.to_string())?;
            fs::rename(temp_file, BUILD_OUTPUT_FILE)?;
        }
        AppComponent::Check => simulate_work(CHECK_MS).await,
        AppComponent::Migrate => simulate_work(TASK_MS).await,
    }
    Ok(if component == AppComponent::Check { CHECK_EXIT_CODE } else { 0 })
}

async fn simulate_work(ms: Millis) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

fn open_data_lock_file() -> anyhow::Result<File> {
    let data = Path::new("data");
    fs::create_dir_all(data)?;
    Ok(File::create(data.join("owner.db"))?)
}

fn append_to_journal(event: JournalEvent) -> anyhow::Result<()> {
    let pid = outer_pid().unwrap_or_else(std::process::id);
    let line = serde_json::to_string(&JournalEntry { at: now(), pid, event })? + "\n";
    let journal =
        std::env::var_os(JOURNAL_ENV).with_context(|| format!("{JOURNAL_ENV} is not set"))?;
    Ok(File::options().append(true).open(journal)?.write_all(line.as_bytes())?)
}

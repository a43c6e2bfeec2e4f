//! `synod test`.

mod data;
mod mounts;
mod persistent_copy;
mod sagas;
mod shared_images;

use std::process::ExitStatus;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use serde_json::value::RawValue;
use synod_build::builds::{AppLock, BuildPolicy};
use synod_cli_session::deadline::CommandDeadline;
use synod_cli_session::manifest_file::{self, ManifestArgs};
use synod_cli_session::{CliSession, run_app_command};
use synod_client::AdminClient;
use synod_daemon::{app_server, launch};
use synod_datadir::{secret_variables, test_sandbox};
use synod_images::ImageWriter;
use synod_isolation::RealApp;
use synod_jobs::AppState;
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_spec::{App, SagaSpec};
use synod_term::Exit;
use tokio::process::Command;

use crate::app_watcher::{AppWatcher, WaitOutcome};
use crate::child_command;
use crate::down::{FirstInterrupt, stop_app};
use crate::watchdog::Watchdog;
use mounts::SandboxMounts;
use sagas::SagaArg;

/// Instances stop after this long without a daemon, so that a killed test leaves nothing running.
const ORPHAN_AFTER: Duration = Duration::from_secs(15);

/// Start an app, run a command against it, and stop the app.
///
/// The command runs once every service is ready, as in `synod test app.toml -- pytest`. The app is
/// stopped whatever the result, and the exit code is the command's. If the app is already running,
/// the test is refused; give the test its own --data-dir. There it runs on a copy of the services'
/// `data`, which later tests in that directory continue with.
#[derive(Debug, Args)]
pub struct TestArgs {
    #[command(flatten)]
    manifest: ManifestArgs,

    /// The time to wait for the app to become ready
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = humantime::parse_duration)]
    wait: Duration,

    /// Run on the services' real `data`, also in a data directory that is used only for tests
    #[arg(long)]
    in_place: bool,

    /// The isolation of a test's copy from the real `data`, if the kernel permits namespaces
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    sandbox: mounts::TestSandboxMode,

    /// Allow what could reach the real app: a path in the variable NAME or in SERVICE.run, the link
    /// NAME in `data`, another build than the running app's (SERVICE.build), or one of its fixed
    /// ports (SERVICE.ports); may be repeated
    #[arg(long, value_name = "NAME")]
    allow: Vec<String>,

    /// Instead of running a command, check that this saga's steps are safe to repeat; JSON is the
    /// saga's input; may be repeated
    #[arg(long = "saga", value_name = "NAME[=JSON]")]
    sagas: Vec<SagaArg>,

    /// The command to run. Its environment has NAME_URL for every service, and SYNOD_URL and
    /// SYNOD_TOKEN for events
    #[arg(
        last = true,
        required_unless_present = "sagas",
        conflicts_with = "sagas",
        value_name = "CMD"
    )]
    command: Vec<String>,
}

/// A test that has passed its checks and has its data.
struct PreparedTest {
    app: App,
    sagas: Vec<(SagaSpec, Box<RawValue>)>,
    build_lock: AppLock,
    image_lock: Option<ImageWriter>,
    interrupts: Interrupts,
}

pub fn run(session: &CliSession, args: &TestArgs) -> Result<Exit> {
    launch::ignore_listeners();
    let mut prepared = None;
    run_app_command(session, async {
        prepared = prepare(session, args).await?;
        Ok(Exit::Success)
    })?;
    let Some((prepared, mounts)) = prepared else { return Ok(Exit::Interrupted) };
    let is_sandboxed = mounts.is_some();
    // Enter the sandbox between the two async runtimes, because only a single-threaded process can
    // create a user namespace.
    mounts.map_or(Ok(()), |mounts| mounts.enter(&prepared.app, &session.data_dir))?;
    run_app_command(session, run_test(session, args, prepared, is_sandboxed))
}

/// Runs the checks and prepares the data. Returns `None` if interrupted.
async fn prepare(
    session: &CliSession,
    args: &TestArgs,
) -> Result<Option<(PreparedTest, Option<SandboxMounts>)>> {
    let mut app = manifest_file::read(&args.manifest, session)?;
    let name = app.name.clone();
    let sagas = sagas::resolve(&app, &args.sagas)?;
    let mut interrupts = Interrupts::new()?;
    // The lock keeps `synod up` from starting the app before the test does.
    let build_lock =
        AppLock::acquire(&app, &session.data_dir, &session.terminal, &mut interrupts).await?;
    // The next check may start a daemon.
    secret_variables::record(&session.data_dir, app.secret_variables())?;
    tokio::select! {
        biased;
        () = interrupts.next() => return Ok(None),
        checked = ensure_not_running(session, &name, args.wait) => checked?,
    }
    // A killed test may have left its daemon running in its own sandbox, where services would see
    // that test's data.
    if test_sandbox::is_daemon_in_other_sandbox(&session.data_dir) {
        stop_idle_daemon(session).await?;
    }
    let real = RealApp::find(&app, &session.data_dir).await?;
    real.check_builds(&app, &args.allow)?;
    real.check_ports(&app, &args.allow)?;
    real.unpublish_taken_ports(&mut app).iter().for_each(|warning| session.terminal.info(warning));
    let mounts = data::prepare(session, args, &real, &mut app)?;
    synod_isolation::admit_test_command(&mut app).inspect(|note| session.terminal.info(note));
    synod_isolation::set_daemon(&mut app, &session.data_dir);
    let image_lock = shared_images::borrow(session, &mut app)?;
    Ok(Some((PreparedTest { app, sagas, build_lock, image_lock, interrupts }, mounts)))
}

async fn stop_idle_daemon(session: &CliSession) -> Result<()> {
    launch::shutdown_if_idle(&session.data_dir.client(), &session.data_dir).await
}

async fn run_test(
    session: &CliSession,
    args: &TestArgs,
    prepared: PreparedTest,
    is_sandboxed: bool,
) -> Result<Exit> {
    let PreparedTest { app, sagas, build_lock, image_lock: _image_lock, mut interrupts } = prepared;
    let name = app.name.clone();
    let orphan_after = Some(ORPHAN_AFTER);
    let watchdog = Watchdog::for_app(session, &name)?;
    let client = match crate::up::start(
        session,
        app,
        build_lock,
        BuildPolicy::IfChanged,
        orphan_after,
        &mut interrupts,
    )
    .await
    {
        Ok(client) => client,
        Err(error) => {
            // The daemon refuses an app with a missing secret or key as a usage error.
            let kind = kind_of(&error);
            if kind == FailureKind::Usage || is_sandboxed && kind != FailureKind::Interrupted {
                // Ignore a failure to stop the daemon, so that the start error is reported.
                let _ = stop_idle_daemon(session).await;
            }
            watchdog.disarm();
            return Err(error);
        }
    };
    if is_sandboxed && !test_sandbox::is_daemon_in_same_sandbox(&session.data_dir) {
        mounts::warn_unprotected("another command started the daemon first", &session.terminal);
    }
    if test_sandbox::is_daemon_in_other_sandbox(&session.data_dir) {
        session.terminal.info(
            "warning: the daemon belongs to the sandbox of another test, so the services see that \
             test's data; give each test its own --data-dir",
        );
    }
    let outcome =
        run_when_ready(session, &client, args, sagas, &name, &watchdog, &mut interrupts).await;
    // Stop the app even after an error.
    let first_interrupt = FirstInterrupt::Kill;
    let stopped =
        stop_app(session, &client, &name, &mut interrupts, first_interrupt, None, None).await;
    let daemon_stopped = launch::shutdown_if_idle(&client, &session.data_dir).await;
    watchdog.disarm();
    let exit = exit_code(&outcome?);
    match stopped.and(daemon_stopped) {
        // Another command has already stopped the app.
        Err(error)
            if matches!(kind_of(&error), FailureKind::NotFound | FailureKind::Unreachable) =>
        {
            Ok(exit)
        }
        Err(error) => Err(error),
        Ok(()) => Ok(exit),
    }
}

/// Fails if the app is running, because the test would stop an app that is in use.
async fn ensure_not_running(session: &CliSession, app: &str, timeout: Duration) -> Result<()> {
    // Check even if no daemon is running: the next daemon adopts the apps of a killed one.
    let client = match launch::find(&session.data_dir, &session.terminal).await {
        Err(error) if kind_of(&error) == FailureKind::NotFound => return Ok(()),
        client => client?,
    };
    let apps = session.with_retry(async || client.list_apps().await).await?;
    match apps.iter().find(|running| running.app == app) {
        None => return Ok(()),
        // Probably left by a test that was just killed, so wait for it to stop.
        Some(stopping) if stopping.state == AppState::Remove => {
            let timeout = Some(CommandDeadline::new(timeout));
            let gone = session.with_retry(async || {
                AppWatcher::open(&client, app, session.terminal)
                    .await?
                    .wait_until_gone(timeout)
                    .await
            });
            return match gone.await {
                Err(error) if kind_of(&error) == FailureKind::NotFound => Ok(()),
                gone => gone,
            };
        }
        Some(_) => {}
    }
    let message = format!(
        "{app} is running, and a test would stop it; nothing was changed. Use another --data-dir \
         for the test, or `synod down {app}` first"
    );
    Err(Failure::new(FailureKind::Conflict, message).into())
}

enum TestOutcome {
    Exited(ExitStatus),
    /// The app was removed before it became ready.
    AppGone,
    Interrupted,
    /// Holds whether all saga steps are safe to repeat.
    SagasChecked(bool),
}

async fn run_when_ready(
    session: &CliSession,
    client: &AdminClient,
    args: &TestArgs,
    sagas: Vec<(SagaSpec, Box<RawValue>)>,
    app: &str,
    watchdog: &Watchdog,
    interrupts: &mut Interrupts,
) -> Result<TestOutcome> {
    let Some(mut watcher) = crate::up::watch_app(session, client, app).await? else {
        return Ok(TestOutcome::AppGone);
    };
    let hint = "the app is being stopped, and the command was not run";
    match watcher.wait_until_settled(interrupts, CommandDeadline::new(args.wait), hint).await? {
        WaitOutcome::Paused | WaitOutcome::Settled => {}
        WaitOutcome::Gone => return Ok(TestOutcome::AppGone),
        WaitOutcome::Interrupted => return Ok(TestOutcome::Interrupted),
    }
    if !sagas.is_empty() {
        return tokio::select! {
            biased;
            () = interrupts.next() => Ok(TestOutcome::Interrupted),
            passed = sagas::check_all(client, &session.terminal, app, sagas) => {
                Ok(TestOutcome::SagasChecked(passed?))
            }
        };
    }
    let mut environment = app_server::app_environment(&session.data_dir, app)?;
    // A service named `synod` overrides `SYNOD_URL`.
    environment
        .extend(session.with_retry(async || client.app(app).show_environment().await).await?);
    let mut command = Command::new(&args.command[0]);
    command
        .args(&args.command[1..])
        .envs(environment)
        .env_remove("SYNOD_CONTEXT")
        .env_remove("SYNOD_ACCESS_TOKEN")
        .env("SYNOD_DATA_DIR", session.data_dir.path())
        .env_remove("SYNOD_GATEWAY_LISTEN")
        .env_remove("SYNOD_LISTEN_CONSUL")
        .env_remove("SYNOD_LISTEN_DNS")
        .env_remove("SYNOD_LISTEN_XDS")
        .env_remove("SYNOD_LISTEN_ZOOKEEPER");
    let status = child_command::run(command, watchdog, interrupts, &session.terminal).await?;
    Ok(status.map_or(TestOutcome::Interrupted, TestOutcome::Exited))
}

/// Follows the shell's convention: the command's exit code, or 128 plus the signal number.
fn exit_code(outcome: &TestOutcome) -> Exit {
    use std::os::unix::process::ExitStatusExt;
    match outcome {
        TestOutcome::Exited(status) => {
            let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
            Exit::Command(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
        }
        TestOutcome::SagasChecked(true) => Exit::Success,
        TestOutcome::AppGone | TestOutcome::SagasChecked(false) => Exit::Failed,
        TestOutcome::Interrupted => Exit::Interrupted,
    }
}

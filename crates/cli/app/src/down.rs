//! `synod down`.

mod volumes;

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures_util::future::join_all;
use synod_agent::offline;
use synod_cli_session::deadline::CommandDeadline;
use synod_cli_session::manifest_file::{self, LocalManifest};
use synod_cli_session::wait::WaitArgs;
use synod_cli_session::{CliSession, pending, resolve, run_app_command};
use synod_client::AdminClient;
use synod_daemon::data_plane;
use synod_daemon::launch::{self, restart_file};
use synod_datadir::{LocalCluster, StoreChoice, pending_down};
use synod_jobs::AppOverview;
use synod_logs::LogReader;
use synod_operation::{
    DaemonUnresponsiveError, DirectoryHeldError, Failure, FailureKind, Interrupts, kind_of,
};
use synod_sys::lock::LockFile;
use synod_term::Exit;

use crate::app_watcher::AppWatcher;
use crate::watchdog;

/// The effect of the first Ctrl-C while an app is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstInterrupt {
    /// Kills the app. Used if the user was already warned, or in a test.
    Kill,
    /// Warns that the next Ctrl-C kills. A user who only wants to stop waiting must not lose a
    /// database's data.
    Warn,
}

/// Stop an app, or all apps.
///
/// Stops every instance and returns when all have exited. The app's logs, events, volumes and
/// `data` directories are kept, and its undelivered events and unfinished sagas are listed. A
/// daemon that runs in the background exits with the last app.
#[derive(Debug, Args)]
pub struct DownArgs {
    /// The app's name or its manifest [default: the app of the nearest app.toml, in this directory
    /// or above; without a manifest, the only running app]
    #[arg(value_name = "APP|FILE")]
    app: Option<String>,

    /// Stop every app
    #[arg(long, conflicts_with = "app")]
    all: bool,

    /// Also delete the app's volumes, even if it is already down; `data` and bind mounts are kept
    ///
    /// On Kubernetes, this deletes all volume claims of the app, including those of `data`.
    #[arg(short, long)]
    volumes: bool,

    /// Wait until standard input closes, then stop the app, unless the input cancelled that
    #[arg(long, hide = true)]
    when_abandoned: bool,

    #[command(flatten)]
    wait: WaitArgs,
}

pub fn run(session: &CliSession, args: &DownArgs) -> Result<Exit> {
    if args.volumes {
        return run_app_command(session, volumes::stop_and_remove(session, args));
    }
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &DownArgs) -> Result<Exit> {
    if args.when_abandoned && !watchdog::wait_until_abandoned()? {
        return Ok(Exit::Success);
    }
    if session.is_cluster()? {
        // The fallbacks below see only the instances on this machine.
        let client = launch::ensure(&session.data_dir, &session.terminal).await?;
        stop_selected(session, &client, args, &mut Interrupts::new()?).await?;
        return Ok(Exit::Success);
    }
    let dir = session.data_dir.path();
    if !StoreChoice::may_have_state(&session.data_dir)? {
        if !offline::apps(dir)?.is_empty() {
            return stop_without_daemon(session, args, "there is no store in the data directory")
                .await;
        }
        return nothing_to_stop(args, "no app is running");
    }
    let mut interrupts = Interrupts::new()?;
    // Instances may be running without a daemon. The daemon started here adopts them first.
    let client = match launch::ensure(&session.data_dir, &session.terminal).await {
        Ok(client) => client,
        // An unresponsive daemon would restart any instances that are stopped without it.
        Err(error) if error.is::<DaemonUnresponsiveError>() => return Err(error),
        Err(error) => {
            if error.is::<DirectoryHeldError>()
                && let Some(holder) = LockFile::holder(&session.data_dir.lock())?
                && offline::apps(dir)?.is_empty()
            {
                let dir = dir.display();
                let message = format!(
                    "no app is running: {holder} holds {dir} without running apps, as `synod \
                     server` does"
                );
                return nothing_to_stop(args, &message);
            }
            return stop_without_daemon(session, args, &format!("{error:#}")).await;
        }
    };
    let outcome = stop_selected(session, &client, args, &mut interrupts).await;
    // A concurrent command may have stopped the last app, and the daemon with it.
    let is_unreachable =
        outcome.as_ref().is_err_and(|error| kind_of(error) == FailureKind::Unreachable);
    if is_unreachable && offline::apps(dir)?.is_empty() {
        return Ok(Exit::Success);
    }
    let is_aborted =
        |error| matches!(kind_of(error), FailureKind::Interrupted | FailureKind::Unreachable);
    if outcome.as_ref().is_err_and(is_aborted) {
        // Leave the daemon running: the user has stopped waiting, or the daemon cannot report
        // whether it is idle.
        return outcome.map(|()| Exit::Success);
    }
    // Do this after errors too, since this command may have started the daemon.
    launch::shutdown_if_idle(&client, &session.data_dir).await?;
    outcome.map(|()| Exit::Success)
}

/// Succeeds with `--all`, and fails with `message` otherwise.
fn nothing_to_stop(args: &DownArgs, message: &str) -> Result<Exit> {
    if args.all {
        Ok(Exit::Success)
    } else {
        Err(Failure::new(FailureKind::NotFound, message).into())
    }
}

async fn stop_selected(
    session: &CliSession,
    client: &AdminClient,
    args: &DownArgs,
    interrupts: &mut Interrupts,
) -> Result<()> {
    let deadline = args.wait.deadline();
    let apps = if args.all {
        let apps = session.with_retry(async || client.list_apps().await);
        let apps = interrupts.defer_during(&session.terminal, apps);
        let apps: Vec<AppOverview> = apps.await?;
        apps.into_iter().map(|app| app.app).collect()
    } else {
        let app = session.with_retry(async || resolve_app(session, client, args).await);
        vec![interrupts.defer_during(&session.terminal, app).await?]
    };
    let warn = async {
        join_all(apps.iter().map(|app| pending::warn_before_stop(client, app, &session.terminal)))
            .await;
        Ok(())
    };
    interrupts.defer_during(&session.terminal, warn).await?;
    if args.all || deadline.is_none() {
        // Send all requests first, so that the apps stop concurrently.
        let requests = async {
            for app in &apps {
                ignore_already_stopped(
                    args,
                    session.with_retry(async || request_stop(client, app).await).await,
                )?;
            }
            Ok(())
        };
        interrupts.defer_during(&session.terminal, requests).await?;
    }
    for app in &apps {
        if deadline.is_none() {
            session.terminal.info(&format!("{app} is stopping"));
            continue;
        }
        let first_interrupt = FirstInterrupt::Warn;
        let stopped = if args.all {
            // Only wait here. The stop was requested above, and a second request would override a
            // concurrent `synod up`.
            let open =
                session.with_retry(async || AppWatcher::open(client, app, session.terminal).await);
            match interrupts.defer_during(&session.terminal, open).await {
                Ok(watcher) => {
                    wait_or_kill(session, app, interrupts, first_interrupt, deadline, watcher).await
                }
                Err(error) => Err(error),
            }
        } else {
            stop_app(session, client, app, interrupts, first_interrupt, deadline, None).await
        };
        ignore_already_stopped(args, stopped)?;
    }
    Ok(())
}

/// With `--all`, ignores an app that another command has already stopped.
fn ignore_already_stopped(args: &DownArgs, stopped: Result<()>) -> Result<()> {
    match stopped {
        Err(error) if args.all && kind_of(&error) == FailureKind::NotFound => Ok(()),
        stopped => stopped,
    }
}

async fn request_stop(client: &AdminClient, app: &str) -> Result<()> {
    client.app(app).delete().await
}

/// Stops the app and waits until it is gone, without a limit if `deadline` is `None`. An interrupt
/// can kill the app. Reuses `watcher` if given.
pub(crate) async fn stop_app(
    session: &CliSession,
    client: &AdminClient,
    app: &str,
    interrupts: &mut Interrupts,
    first_interrupt: FirstInterrupt,
    deadline: Option<CommandDeadline>,
    watcher: Option<AppWatcher>,
) -> Result<()> {
    let request = async {
        let watcher = match watcher {
            Some(mut watcher) => {
                session.with_retry(async || watcher.reopen().await).await.map(|()| watcher)?
            }
            None => {
                session
                    .with_retry(async || AppWatcher::open(client, app, session.terminal).await)
                    .await?
            }
        };
        session.with_retry(async || request_stop(client, app).await).await?;
        Ok(watcher)
    };
    let bounded_request = async {
        match deadline {
            Some(deadline) => deadline.run(request).await,
            None => request.await,
        }
    };
    let watcher = interrupts.defer_during(&session.terminal, bounded_request).await?;
    wait_or_kill(session, app, interrupts, first_interrupt, deadline, watcher).await
}

/// Waits until a stopping app is gone. An interrupt can kill the app.
async fn wait_or_kill(
    session: &CliSession,
    app: &str,
    interrupts: &mut Interrupts,
    first_interrupt: FirstInterrupt,
    deadline: Option<CommandDeadline>,
    mut watcher: AppWatcher,
) -> Result<()> {
    let mut should_kill = first_interrupt == FirstInterrupt::Kill;
    loop {
        tokio::select! {
            biased;
            () = interrupts.next() => {}
            gone = wait_until_gone(session, &mut watcher, deadline) => {
                gone?;
                break;
            }
        }
        if session.is_cluster()? {
            let message = format!("{app} is still stopping; `synod ps` shows its progress");
            return Err(Failure::new(FailureKind::Interrupted, message).into());
        }
        if !std::mem::replace(&mut should_kill, true) {
            watcher.info("the app is still stopping; Ctrl-C again kills it");
            continue;
        }
        watcher.info("killing");
        let gone = async {
            watcher.ensure_not_restarted().await?;
            kill(session, app).await?;
            wait_until_gone(session, &mut watcher, deadline).await
        };
        tokio::select! {
            biased;
            () = interrupts.next() => {
                return Err(Failure::new(FailureKind::Interrupted, "gave up waiting").into());
            }
            gone = gone => gone?,
        }
        break;
    }
    synod_agent::remove_start_records(session.data_dir.path(), app)?;
    session.terminal.info(&format!("{app} is down"));
    Ok(())
}

/// Waits until the app is gone, reconnecting if the daemon restarts.
async fn wait_until_gone(
    session: &CliSession,
    watcher: &mut AppWatcher,
    deadline: Option<CommandDeadline>,
) -> Result<()> {
    let mut is_retry = false;
    let gone = session.with_retry(async || {
        if std::mem::replace(&mut is_retry, true) {
            watcher.reopen().await?;
        }
        watcher.wait_until_gone(deadline).await
    });
    match gone.await {
        Err(error) if kind_of(&error) == FailureKind::NotFound => Ok(()),
        gone => gone,
    }
}

/// Stops instances through their shims. Used if no daemon can start.
async fn stop_without_daemon(session: &CliSession, args: &DownArgs, reason: &str) -> Result<Exit> {
    session.terminal.error(&format!("warning: {reason}"));
    session.terminal.error("stopping the instances without the daemon");
    let dir = session.data_dir.path();
    if let StoreChoice::Members(size) = StoreChoice::load(&session.data_dir)? {
        // A killed daemon leaves its members running.
        LocalCluster::new(&session.data_dir, size)?.stop().await?;
    }
    let mut stopped = 0;
    let apps = select_apps(session, args, offline::apps(dir)?)?;
    restart_file::remove(&session.data_dir)?;
    // Record the stop first, so that a daemon that starts meanwhile does not restart the instances.
    for app in &apps {
        pending_down::record(&session.data_dir, app)?;
    }
    for app in apps {
        let ended = offline::stop_all(dir, &app, None)?;
        stopped += ended.iter().filter(|instance| instance.was_running).count();
    }
    // A daemon that another command has started meanwhile needs the gateway.
    if LockFile::holder(&session.data_dir.lock())?.is_none() {
        data_plane::stop_orphaned(&session.data_dir).await?;
    }
    session.terminal.info(&format!(
        "{stopped} instance{} stopped; the next daemon of this directory will not restart them",
        if stopped == 1 { "" } else { "s" }
    ));
    Ok(Exit::Success)
}

/// Resolves the app to stop. A repeated `down` in a compose project must not stop another app.
async fn resolve_app(
    session: &CliSession,
    client: &AdminClient,
    args: &DownArgs,
) -> Result<String> {
    if args.app.is_some() {
        return resolve::app(client, args.app.as_deref()).await;
    }
    let apps = client.list_apps().await?;
    let is_down = |name: &str| apps.iter().all(|app| app.app != name) && has_run(session, name);
    let manifest = LocalManifest::find_among(&apps)
        .or_else(|| LocalManifest::find_or_compose(|app| args.volumes || is_down(app)));
    let app = resolve::default_app(&apps, manifest.as_ref())?;
    if args.volumes && requested_app(session, args).as_ref() != Some(&app) {
        let message = format!(
            "this directory has another app besides {app}, and --volumes deletes data; name the app"
        );
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    Ok(app)
}

fn has_run(session: &CliSession, app: &str) -> bool {
    LogReader::new(session.data_dir.path()).services().is_ok_and(|apps| apps.contains_key(app))
}

/// Returns the app that the argument or the nearest manifest names.
fn requested_app(session: &CliSession, args: &DownArgs) -> Option<String> {
    match &args.app {
        Some(arg) => Some(manifest_file::app_name(arg).unwrap_or_else(|| arg.clone())),
        // An invalid manifest's path matches no app, so the error lists the running ones.
        None => LocalManifest::find_or_compose(|app| args.volumes || has_run(session, app))
            .map(|manifest| manifest.app.unwrap_or_else(|| manifest.file.display().to_string())),
    }
}

/// Returns the `running` apps that `args` selects.
fn select_apps(session: &CliSession, args: &DownArgs, running: Vec<String>) -> Result<Vec<String>> {
    if args.all {
        return Ok(running);
    }
    match (requested_app(session, args), running.as_slice()) {
        (_, []) => Err(Failure::new(FailureKind::NotFound, "no app has instances here").into()),
        (Some(app), _) if running.contains(&app) => Ok(vec![app]),
        (None, [_]) => Ok(running),
        (Some(app), _) => {
            let message = format!("{app} has no instances; running apps: {}", running.join(", "));
            Err(Failure::new(FailureKind::NotFound, message).into())
        }
        (None, _) => {
            let message = format!("name one of: {}; or --all", running.join(", "));
            Err(Failure::new(FailureKind::Usage, message).into())
        }
    }
}

/// Kills the app's instances without a grace period.
async fn kill(session: &CliSession, app: &str) -> Result<()> {
    let (dir, app) = (session.data_dir.path().to_owned(), app.to_owned());
    let kill = move || offline::stop_all(&dir, &app, Some(Duration::ZERO));
    tokio::task::spawn_blocking(kill).await??;
    Ok(())
}

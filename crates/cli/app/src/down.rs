//! `synod down`.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures_util::future::join_all;
use synod_agent::offline;
use synod_cli_session::manifest_file::{self, Own};
use synod_cli_session::{Session, named, of_apps, pending};
use synod_client::AdminClient;
use synod_daemon::data_plane;
use synod_daemon::launch::{self, restart_file};
use synod_datadir::{LocalCluster, StoreChoice, pending_down};
use synod_jobs::AppOverview;
use synod_operation::{
    DaemonUnresponsiveError, DirectoryHeldError, Failure, FailureKind, Interrupts, kind_of,
};
use synod_sys::lock::LockFile;
use synod_term::Exit;

use crate::follow::Follow;
use crate::heir;
use crate::patience::Patience;
use crate::wait::WaitArgs;

/// What the first interrupt does while an app stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstInterrupt {
    /// It kills: the user was told so, or the app is one of a test.
    Kills,
    /// It says that the next one kills. Whoever only wants to leave must not cost a database its data.
    Warns,
}

/// Stop an app, or all apps.
///
/// Stops every instance and returns when all have exited. The app's logs, events and `data`
/// directories are kept, and its undelivered events and unfinished sagas are listed. A daemon that
/// runs in the background exits with the last app.
#[derive(Debug, Args)]
pub struct DownArgs {
    /// The app's name or its manifest [default: the app of the nearest app.toml, in this directory
    /// or above; without a manifest, the only running app]
    #[arg(value_name = "APP|FILE")]
    app: Option<String>,

    /// Stop every app
    #[arg(long, conflicts_with = "app")]
    all: bool,

    /// Wait until standard input closes, then stop the app, unless the input has called that off
    #[arg(long, hide = true)]
    when_abandoned: bool,

    #[command(flatten)]
    wait: WaitArgs,
}

pub fn run(session: &Session, args: &DownArgs) -> Result<Exit> {
    of_apps(session, execute(session, args))
}

async fn execute(session: &Session, args: &DownArgs) -> Result<Exit> {
    if args.when_abandoned && !heir::is_left()? {
        return Ok(Exit::Done);
    }
    let dir = session.data_dir.path();
    if !StoreChoice::may_have_state(&session.data_dir)? {
        if !offline::apps(dir)?.is_empty() {
            return without_daemon(session, args, "there is no store in the data directory").await;
        }
        return nothing_runs(args, "no app runs");
    }
    let mut interrupts = Interrupts::new()?;
    // Instances may run without a daemon: the one that starts here adopts them first.
    let client = match launch::ensure(&session.data_dir, &session.terminal).await {
        Ok(client) => client,
        // It would start again what ends behind its back.
        Err(error) if error.is::<DaemonUnresponsiveError>() => return Err(error),
        Err(error) => {
            if error.is::<DirectoryHeldError>()
                && let Some(holder) = LockFile::holder(&session.data_dir.lock())?
                && offline::apps(dir)?.is_empty()
            {
                let dir = dir.display();
                let message = format!(
                    "no app runs: {holder} holds {dir} and runs none, as `synod server` does"
                );
                return nothing_runs(args, &message);
            }
            return without_daemon(session, args, &format!("{error:#}")).await;
        }
    };
    let outcome = stop_named(session, &client, args, &mut interrupts).await;
    // Whoever takes down the last app ends the daemon with it, also under another command that does so.
    let is_lost = outcome.as_ref().is_err_and(|error| kind_of(error) == FailureKind::Unreachable);
    if is_lost && offline::apps(dir)?.is_empty() {
        return Ok(Exit::Done);
    }
    let has_left =
        |error| matches!(kind_of(error), FailureKind::Interrupted | FailureKind::Unreachable);
    if outcome.as_ref().is_err_and(has_left) {
        // Nor would it be known now whether the daemon is idle.
        return outcome.map(|()| Exit::Done);
    }
    // Also a daemon that was started in vain ends.
    launch::shutdown_if_idle(&client, &session.data_dir).await?;
    outcome.map(|()| Exit::Done)
}

/// Only who wants all apps down has what they want.
fn nothing_runs(args: &DownArgs, message: &str) -> Result<Exit> {
    if args.all { Ok(Exit::Done) } else { Err(Failure::new(FailureKind::NotFound, message).into()) }
}

async fn stop_named(
    session: &Session,
    client: &AdminClient,
    args: &DownArgs,
    interrupts: &mut Interrupts,
) -> Result<()> {
    let patience = args.wait.patience();
    let apps = if args.all {
        let apps = session.steadily(async || client.list_apps().await);
        let apps = interrupts.defer_during(&session.terminal, apps);
        let apps: Vec<AppOverview> = apps.await?;
        apps.into_iter().map(|app| app.app).collect()
    } else {
        let app = session.steadily(async || named::app(client, args.app.as_deref()).await);
        vec![interrupts.defer_during(&session.terminal, app).await?]
    };
    let warned = async {
        join_all(apps.iter().map(|app| pending::warn_before_stop(client, app, &session.terminal)))
            .await;
        Ok(())
    };
    interrupts.defer_during(&session.terminal, warned).await?;
    if args.all || patience.is_none() {
        // They end side by side.
        let begun = async {
            for app in &apps {
                gone_is_good(args, session.steadily(async || take_down(client, app).await).await)?;
            }
            Ok(())
        };
        interrupts.defer_during(&session.terminal, begun).await?;
    }
    for app in &apps {
        if patience.is_none() {
            session.terminal.say(&format!("{app} is going down"));
            continue;
        }
        let first = FirstInterrupt::Warns;
        let stopped = if args.all {
            // Taking it down again would overrule an `up` that came meanwhile.
            let open = session.steadily(async || Follow::open(client, app, session.terminal).await);
            match interrupts.defer_during(&session.terminal, open).await {
                Ok(follow) => await_end(session, app, interrupts, first, patience, follow).await,
                Err(error) => Err(error),
            }
        } else {
            stop_app(session, client, app, interrupts, first, patience, None).await
        };
        gone_is_good(args, stopped)?;
    }
    Ok(())
}

/// Who wants all apps down has that also where another command was faster.
fn gone_is_good(args: &DownArgs, stopped: Result<()>) -> Result<()> {
    match stopped {
        Err(error) if args.all && kind_of(&error) == FailureKind::NotFound => Ok(()),
        stopped => stopped,
    }
}

async fn take_down(client: &AdminClient, app: &str) -> Result<()> {
    client.app(app).delete().await
}

/// Stops the app and waits until nothing of it is left, or until an interrupt kills it. Without a `patience`
/// it waits for as long as that takes. Who has followed the app already gives `follow`.
pub(crate) async fn stop_app(
    session: &Session,
    client: &AdminClient,
    app: &str,
    interrupts: &mut Interrupts,
    first: FirstInterrupt,
    patience: Option<Patience>,
    follow: Option<Follow>,
) -> Result<()> {
    let begin = async {
        let follow = match follow {
            Some(mut follow) => {
                session.steadily(async || follow.renew().await).await.map(|()| follow)?
            }
            None => {
                session.steadily(async || Follow::open(client, app, session.terminal).await).await?
            }
        };
        session.steadily(async || take_down(client, app).await).await?;
        Ok(follow)
    };
    let begun = async {
        match patience {
            Some(patience) => patience.bound(begin).await,
            None => begin.await,
        }
    };
    let follow = interrupts.defer_during(&session.terminal, begun).await?;
    await_end(session, app, interrupts, first, patience, follow).await
}

/// Waits until nothing is left of an app that was taken down, or until an interrupt kills it.
async fn await_end(
    session: &Session,
    app: &str,
    interrupts: &mut Interrupts,
    first: FirstInterrupt,
    patience: Option<Patience>,
    mut follow: Follow,
) -> Result<()> {
    let mut kills = first == FirstInterrupt::Kills;
    loop {
        tokio::select! {
            biased;
            () = interrupts.next() => {}
            gone = until_gone(session, &mut follow, patience) => {
                gone?;
                break;
            }
        }
        if !std::mem::replace(&mut kills, true) {
            follow.say("what runs is still ending; Ctrl-C again kills it");
            continue;
        }
        follow.say("killing");
        let gone = async {
            follow.expect_leaving().await?;
            kill(session, app).await?;
            until_gone(session, &mut follow, patience).await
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
    session.terminal.say(&format!("{app} is down"));
    Ok(())
}

/// Also with the next daemon, if this one ends.
async fn until_gone(
    session: &Session,
    follow: &mut Follow,
    patience: Option<Patience>,
) -> Result<()> {
    let mut has_followed = false;
    let gone = session.steadily(async || {
        if std::mem::replace(&mut has_followed, true) {
            follow.renew().await?;
        }
        follow.until_gone(patience).await
    });
    match gone.await {
        Err(error) if kind_of(&error) == FailureKind::NotFound => Ok(()),
        gone => gone,
    }
}

/// Stops instances through their shims, where no daemon can start.
async fn without_daemon(session: &Session, args: &DownArgs, why: &str) -> Result<Exit> {
    session.terminal.error(&format!("warning: {why}"));
    session.terminal.error("stopping the instances without the daemon");
    let dir = session.data_dir.path();
    if let StoreChoice::Members(size) = StoreChoice::load(&session.data_dir)? {
        // Those of a daemon that was killed.
        LocalCluster::new(&session.data_dir, size)?.stop().await?;
    }
    let mut stopped = 0;
    let apps = apps_left(args, offline::apps(dir)?)?;
    restart_file::remove(&session.data_dir)?;
    // First of all: a daemon may start at any moment.
    for app in &apps {
        pending_down::record(&session.data_dir, app)?;
    }
    for app in apps {
        let ended = offline::stop_all(dir, &app, None)?;
        stopped += ended.iter().filter(|instance| instance.was_running).count();
    }
    // One that another command has started meanwhile needs its gateway.
    if LockFile::holder(&session.data_dir.lock())?.is_none() {
        data_plane::stop_orphaned(&session.data_dir).await?;
    }
    session.terminal.say(&format!(
        "{stopped} instance{} stopped; the next daemon of this directory starts none of them again",
        if stopped == 1 { "" } else { "s" }
    ));
    Ok(Exit::Done)
}

/// Which of the apps that have instances are meant.
fn apps_left(args: &DownArgs, there: Vec<String>) -> Result<Vec<String>> {
    if args.all {
        return Ok(there);
    }
    let named = match &args.app {
        Some(word) => Some(manifest_file::app_name(word).unwrap_or_else(|| word.clone())),
        // Where the manifest does not tell, all that are there are named.
        None => Own::find().map(|own| own.app.unwrap_or_else(|| own.file.display().to_string())),
    };
    match (named, there.as_slice()) {
        (_, []) => Err(Failure::new(FailureKind::NotFound, "no app has instances here").into()),
        (Some(app), _) if there.contains(&app) => Ok(vec![app]),
        (None, [_]) => Ok(there),
        (Some(app), _) => {
            let message = format!("no instance of {app} is there; there are: {}", there.join(", "));
            Err(Failure::new(FailureKind::NotFound, message).into())
        }
        (None, _) => {
            let message = format!("name one of: {}; or --all", there.join(", "));
            Err(Failure::new(FailureKind::Usage, message).into())
        }
    }
}

/// Ends the app's instances at once.
async fn kill(session: &Session, app: &str) -> Result<()> {
    let (dir, app) = (session.data_dir.path().to_owned(), app.to_owned());
    let kill = move || offline::stop_all(&dir, &app, Some(Duration::ZERO));
    tokio::task::spawn_blocking(kill).await??;
    Ok(())
}

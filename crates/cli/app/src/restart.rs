//! `synod restart` and `synod stop`.

use anyhow::Result;
use clap::Args;
use synod_api::RestartBody;
use synod_build::{builds, sources};
use synod_cli_session::manifest_file::Own;
use synod_cli_session::{Session, named, of_apps};
use synod_client::manifest::applied;
use synod_daemon::launch;
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_placement::{JobSummary, ServiceState};
use synod_spec::{App, Kind};
use synod_term::Exit;

use crate::follow::{Follow, Goal, Reached};
use crate::needs::dependents_first;
use crate::patience::Patience;
use crate::wait::WaitArgs;
use crate::{heir, lost_data};

/// Replace the instances of services.
///
/// The gateway drains each old instance before it is stopped. If a service has no other instance,
/// new requests wait for the replacement. To apply a changed manifest, use `synod up` instead. When
/// a whole app is restarted, tasks are skipped, and so are stopped services unless all are stopped.
#[derive(Debug, Args)]
pub struct RestartArgs {
    #[command(flatten)]
    which: Which,

    /// Wait until standard input closes, then restart, unless the input has cancelled the restart
    #[arg(long, hide = true)]
    when_abandoned: bool,
}

/// Stop services; `synod up` starts them again.
#[derive(Debug, Args)]
pub struct StopArgs {
    #[command(flatten)]
    which: Which,
}

#[derive(Debug, Args)]
struct Which {
    /// The services, each as SERVICE or APP/SERVICE, or APP for all services of an app
    /// [default: the app of the nearest app.toml, in this directory or above]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,

    #[command(flatten)]
    wait: WaitArgs,
}

pub fn run(session: &Session, args: &RestartArgs) -> Result<Exit> {
    of_apps(session, execute(session, args))
}

async fn execute(session: &Session, args: &RestartArgs) -> Result<Exit> {
    if args.when_abandoned && !heir::is_left()? {
        return Ok(Exit::Done);
    }
    each(session, &args.which, Goal::Replaced).await
}

pub fn run_stop(session: &Session, args: &StopArgs) -> Result<Exit> {
    of_apps(session, execute_stop(session, args))
}

async fn execute_stop(session: &Session, args: &StopArgs) -> Result<Exit> {
    each(session, &args.which, Goal::Stopped).await
}

async fn each(session: &Session, which: &Which, goal: Goal) -> Result<Exit> {
    reach(session, &which.services, goal, which.wait.patience()).await
}

/// Brings services, each named as on the command line, to a goal, and waits for it if there is a `patience`.
pub(crate) async fn reach(
    session: &Session,
    words: &[String],
    goal: Goal,
    patience: Option<Patience>,
) -> Result<Exit> {
    let client = launch::find(&session.data_dir, &session.terminal).await?;
    let apps = session.steadily(async || client.list_apps().await).await?;
    let own = Own::find();
    let find =
        |implied: fn(&JobSummary) -> bool| named::services(&apps, words, own.as_ref(), implied);
    // All are known before anything is done to the first. A task that is done need not be done again because of
    // the others, nor does a service start that was stopped, unless all were.
    let mut targets = match goal {
        Goal::Replaced => {
            let running = find(|service| service.kind == Kind::Service && !is_stopped(service))?;
            if running.is_empty() {
                find(|service| service.kind == Kind::Service)?
            } else {
                running
            }
        }
        Goal::Stopped => find(|service| service.state != ServiceState::Done)?,
    };
    if targets.is_empty() {
        let message = "the app has only tasks; name those that are to run again";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let (doing, done) = match goal {
        Goal::Replaced => ("restarting", "has been replaced"),
        Goal::Stopped => ("stopping", "has stopped"),
    };
    for (app, services) in &mut targets {
        if goal == Goal::Stopped && services.len() > 1 {
            dependents_first(&client.app(app).show().await?, services);
        }
        let applied = match apps.iter().find(|known| known.app == *app) {
            Some(known) if goal == Goal::Replaced => {
                applied(&client, &known.app, &known.path).await
            }
            _ => None,
        };
        if let Some(app) = &applied {
            for (task, owner) in lost_data::redo(&client, app, async || Ok(())).await? {
                let name = &app.name;
                let said = format!("{name}/{task} runs again: the data of {owner} is gone");
                session.terminal.say(&said);
            }
        }
        let files = applied.and_then(|app| files(session, &app));
        for service in services {
            match goal {
                Goal::Replaced => client.app(app).restart_service(service, files.as_ref()).await?,
                Goal::Stopped => client.app(app).stop_service(service).await?,
            }
            session.terminal.say(&format!("{doing} {app}/{service}"));
        }
    }
    let Some(patience) = patience else { return Ok(Exit::Done) };
    let mut interrupts = Interrupts::new()?;
    for (app, services) in &targets {
        let reached = session.steadily(async || {
            let mut follow = Follow::open(&client, app, session.terminal).await?;
            follow.until_done(goal, services, &mut interrupts, patience).await
        });
        let reached = match reached.await {
            Err(error) if kind_of(&error) == FailureKind::NotFound => {
                session.terminal.say(&format!("{app} was taken down"));
                launch::shutdown_if_idle(&client, &session.data_dir).await?;
                Reached::Gone
            }
            reached => reached?,
        };
        match reached {
            Reached::Settled => {}
            Reached::Interrupted => return Ok(Exit::Interrupted),
            // What is gone has stopped.
            Reached::Gone if goal == Goal::Stopped => continue,
            Reached::Gone => return Ok(Exit::Conflict),
        }
        for service in services {
            session.terminal.say(&format!("{app}/{service} {done}"));
        }
    }
    Ok(Exit::Done)
}

/// Returns the files that services run from now, so that the next `up` does not replace them again.
fn files(session: &Session, app: &App) -> Option<RestartBody> {
    let builds = builds::digests(app).ok()?;
    Some(RestartBody { builds, sources: sources::find(app, &session.data_dir).sources })
}

fn is_stopped(service: &JobSummary) -> bool {
    matches!(service.state, ServiceState::Stopped | ServiceState::Stopping)
}

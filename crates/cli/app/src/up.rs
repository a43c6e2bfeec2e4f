//! `synod up`.

mod ask;
mod crashed;
mod plan;
mod saves;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use synod_api::ApplyRequest;
use synod_build::builds::{self, AppLock, BuildPolicy};
use synod_build::sources;
use synod_cli_session::manifest_file::{self, ManifestArgs};
use synod_cli_session::{Session, of_apps, pending};
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_datadir::{ChoiceEffect, StoreChoice, pending_down};
use synod_jobs::{ApplyParams, Sources};
use synod_operation::{FailureKind, Interrupts, kind_of};
use synod_spec::App;
use synod_term::Exit;

use crate::check::hint;
use crate::down::{FirstInterrupt, stop_app};
use crate::follow::{Follow, Reached};
use crate::lost_data;
use crate::surroundings;
use ask::ask;
use saves::Saves;

/// Start an app, or update a running app to match its manifest.
///
/// Starts the daemon if needed, runs the builds whose inputs have changed, and starts services in
/// dependency order. In a running app, only services whose settings or files have changed are
/// replaced.
///
/// Without --detach, the command stays in the foreground and Ctrl-C stops the app. Closing the
/// terminal leaves the app running; `synod down` stops it.
#[derive(Debug, Args)]
pub struct UpArgs {
    #[command(flatten)]
    manifest: ManifestArgs,

    /// Print what would change, without changing anything
    #[arg(long)]
    plan: bool,

    /// Return once the app is ready, and leave it running
    #[arg(long, short)]
    detach: bool,

    /// Also print the logs of the services
    #[arg(long, conflicts_with = "plan")]
    logs: bool,

    /// Run every build, even if its inputs have not changed
    #[arg(long)]
    build: bool,

    /// Take the app over from another node, although its `data` directories stay there, or from
    /// another manifest with the same app name
    #[arg(long)]
    force: bool,

    /// Rebuild and replace the affected services whenever a file is saved; the old instance serves
    /// meanwhile
    #[arg(long, conflicts_with_all = ["detach", "plan"])]
    watch: bool,

    /// Keep apps in this cluster instead of the daemon's own store: synod://HOST:PORT or
    /// etcd://HOST:PORT
    ///
    /// For TLS and authentication, append ?cacert=FILE&user=NAME&password-file=FILE. The data
    /// directory remembers the choice until `--store own`. The daemon learns the cluster's other members
    /// by itself, and takes a new list of the same cluster while apps run.
    #[arg(long, value_name = "URL", conflicts_with = "plan")]
    store: Option<StoreChoice>,

    /// Keep apps in a local cluster of this many members (2 to 9), to try out failover
    ///
    /// Each member is a process that you may kill at any time. The data directory remembers the
    /// choice until `--store own`.
    #[arg(
        long,
        value_name = "COUNT",
        value_parser = clap::value_parser!(u8).range(2..=9),
        conflicts_with_all = ["plan", "store"]
    )]
    members: Option<u8>,

    /// With --detach, how long to wait for the app to become ready
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = humantime::parse_duration)]
    wait: Duration,
}

pub fn run(session: &Session, args: &UpArgs) -> Result<Exit> {
    of_apps(session, execute(session, args))
}

async fn execute(session: &Session, args: &UpArgs) -> Result<Exit> {
    let app = manifest_file::read(&args.manifest, session)?;
    hint(session, &app);
    let members = args.members.map(StoreChoice::Members);
    if let Some(store) = members.as_ref().or(args.store.as_ref())
        && store.choose(&session.data_dir).await? == ChoiceEffect::ForNextDaemon
    {
        session.terminal.say("the store is noted for the next daemon, so the daemon is restarted");
        crate::daemon::restart(session).await?;
    }
    if args.plan {
        return plan::run(session, app, args.force).await;
    }
    let when = if args.build { BuildPolicy::Always } else { BuildPolicy::IfChanged };
    let mut interrupts = Interrupts::new()?;
    let turn =
        AppLock::acquire(&app, &session.data_dir, &session.terminal, &mut interrupts).await?;
    // Commands that wait get their turns in no order, and the last must not apply the oldest manifest.
    let app = if turn.has_waited { manifest_file::read(&args.manifest, session)? } else { app };
    let name = app.name.clone();
    let mut begun = Timestamp::now();
    // What is saved while it builds is not applied yet.
    let before = saves::Before::new(session, args, &app);
    let started =
        start_or_change(session, app.clone(), turn, when, None, args.force, &mut interrupts)
            .await?;
    let Started { client, sources, .. } = started;
    crate::console::mention(&client, &name, &session.terminal).await;
    let Some(mut follow) = open(session, &client, &name).await? else {
        return Ok(if args.detach { Exit::Failed } else { Exit::Done });
    };
    if args.logs {
        follow.show_logs(begun).await?;
    }
    if args.detach {
        let left = "`synod why` says what to do; what runs goes on running; once what fails is mended, or the change \
                    taken back, `synod up` tries again at once; `synod down` stops all";
        return match follow.until_settled(&mut interrupts, args.wait, left).await? {
            Reached::Settled => Ok(Exit::Done),
            Reached::Interrupted => {
                session.terminal.say(left);
                Ok(Exit::Interrupted)
            }
            Reached::Gone => Ok(Exit::Failed),
        };
    }
    let mut saves = Saves::new(session, args, app, sources, before);
    loop {
        tokio::select! {
            biased;
            reached = follow.until_interrupted(&mut interrupts) => match reached? {
                Reached::Gone => return Ok(Exit::Done),
                Reached::Interrupted | Reached::Settled => break,
            },
            () = saves.changed() => begun = Timestamp::now(),
        }
        if !saves.apply(&mut interrupts).await? {
            break;
        }
        let Some(next) = open(session, &client, &name).await? else { return Ok(Exit::Done) };
        follow = next;
        if args.logs {
            follow.show_logs(begun).await?;
        }
    }
    pending::warn_before_stop(&client, &name, &session.terminal).await;
    session.terminal.say("stopping; Ctrl-C again kills");
    let first = FirstInterrupt::Kills;
    match stop_app(session, &client, &name, &mut interrupts, first, None, Some(follow)).await {
        // Another command was faster.
        Err(error) if kind_of(&error) == FailureKind::NotFound => {}
        stopped => stopped?,
    }
    launch::shutdown_if_idle(&client, &session.data_dir).await?;
    Ok(Exit::Interrupted)
}

/// Follows the app that was just applied, unless another command has taken it down meanwhile.
pub(crate) async fn open(
    session: &Session,
    client: &AdminClient,
    app: &str,
) -> Result<Option<Follow>> {
    match session.steadily(async || Follow::open(client, app, session.terminal).await).await {
        Err(error) if kind_of(&error) == FailureKind::NotFound => {
            session.terminal.say(&format!("{app} was taken down"));
            launch::shutdown_if_idle(client, &session.data_dir).await?;
            Ok(None)
        }
        follow => Ok(Some(follow?.checking_processes(&session.data_dir))),
    }
}

/// Builds and applies the app.
pub(crate) async fn start(
    session: &Session,
    app: App,
    turn: AppLock,
    when: BuildPolicy,
    orphan_after: Option<Duration>,
    interrupts: &mut Interrupts,
) -> Result<AdminClient> {
    Ok(start_or_change(session, app, turn, when, orphan_after, false, interrupts).await?.client)
}

async fn start_or_change(
    session: &Session,
    app: App,
    turn: AppLock,
    when: BuildPolicy,
    orphan_after: Option<Duration>,
    force: bool,
    interrupts: &mut Interrupts,
) -> Result<Started> {
    let seen = app.clone();
    let orphan_after_ms =
        orphan_after.map(|after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX));
    let (builds, sources) = Default::default();
    let wanted = ApplyParams { app, builds, sources, orphan_after_ms, force, on_save: false };
    apply(session, wanted, &seen, turn, when, interrupts).await
}

/// An app that was applied.
struct Started {
    client: AdminClient,
    /// The files that its services run from, as they were then.
    sources: BTreeMap<String, Sources>,
    /// Whether that changed nothing.
    was_there: bool,
}

/// Builds what `seen` has of the app, looks at its files, and applies the app. What is known of the other
/// services stays.
async fn apply(
    session: &Session,
    wanted: ApplyParams,
    seen: &App,
    turn: AppLock,
    when: BuildPolicy,
    interrupts: &mut Interrupts,
) -> Result<Started> {
    let surroundings = Some(surroundings::gather(&wanted.app, &session.terminal)?);
    let Session { data_dir, terminal } = session;
    let mut call = ApplyRequest { apply: wanted, caller_env: surroundings };
    if seen.services.values().any(|service| service.build.is_some()) {
        refuse_early(session, &mut call, interrupts).await?;
    }
    let built = builds::build_all(seen, &turn, data_dir, when, terminal, interrupts).await?;
    let found = sources::find(seen, data_dir);
    found.warnings.iter().for_each(|warning| terminal.say(&format!("warning: {warning}")));
    let client = launch::ensure(data_dir, terminal).await?;
    (call.apply.builds, call.apply.sources) = (built.programs.clone(), found.sources.clone());
    let redone = session.steadily(async || redo(session, &client, seen, &mut call).await).await?;
    pending_down::cancel(data_dir, &seen.name)?;
    // Only a test's instances stop with their daemon.
    if call.apply.orphan_after_ms.is_none() {
        synod_datadir::test_only::clear(data_dir, &seen.name)?;
    }
    let applied =
        session.steadily(async || ask(session, &client, AdminClient::apply_app, &mut call).await);
    let mut plan = interrupts.defer_during(terminal, applied).await?;
    crashed::name_redone(&redone, &mut plan);
    crashed::replace(&client, seen, &found.sources, &mut plan).await?;
    let named = surroundings::named(&call.apply.app);
    plan.ignored_variables.retain(|name| !named.contains(name));
    terminal.say(&plan.to_string());
    // A new name is a change, and the daemon reads every instance for the list of apps.
    if !plan.is_empty() {
        let warn = async || warn_of_renamed(session, &client, &call.apply.app).await;
        session.steadily(warn).await?;
    }
    Ok(Started { client, sources: found.sources, was_there: plan.is_empty() })
}

/// Has tasks run again whose data is gone. Whoever may not apply the app has none of them run.
async fn redo(
    session: &Session,
    client: &AdminClient,
    seen: &App,
    call: &mut ApplyRequest,
) -> Result<BTreeMap<String, String>> {
    let may = async || ask(session, client, AdminClient::plan_app, call).await.map(drop);
    lost_data::redo(client, seen, may).await
}

/// Whoever has to hear that another manifest has the app's name hears it before a long build.
async fn refuse_early(
    session: &Session,
    call: &mut ApplyRequest,
    interrupts: &mut Interrupts,
) -> Result<()> {
    let client = AdminClient::new(&session.data_dir.socket());
    if !client.is_up().await {
        return Ok(());
    }
    let planned = ask(session, &client, AdminClient::plan_app, call);
    match interrupts.defer_during(&session.terminal, planned).await {
        Err(error)
            if matches!(kind_of(&error), FailureKind::Conflict | FailureKind::Interrupted) =>
        {
            Err(error)
        }
        // Whatever else there is comes again.
        _ => Ok(()),
    }
}

/// The app of this file may have had another name before; that one runs on.
async fn warn_of_renamed(session: &Session, client: &AdminClient, app: &App) -> Result<()> {
    let apps = client.list_apps().await?;
    for other in apps.iter().filter(|other| other.path == app.path && other.app != app.name) {
        let name = &other.app;
        session.terminal.say(&format!(
            "warning: {name}, an earlier name of this app, still runs; `synod down {name}` ends it"
        ));
    }
    Ok(())
}

//! `synod up`.

mod cluster;
mod plan;
mod published_ports;
mod reload;
mod stale_restarts;
mod submit;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use synod_api::ApplyRequest;
use synod_build::builds::images::dockerfile_build;
use synod_build::builds::{self, AppLock, BuildPolicy};
use synod_build::sources;
use synod_cli_session::deadline::CommandDeadline;
use synod_cli_session::manifest_file::{self, ManifestArgs};
use synod_cli_session::rollout_tracker::{RolloutTracker, open_rollout};
use synod_cli_session::{CliSession, pending, run_app_command};
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_datadir::{ChoiceEffect, StoreChoice, pending_down, secret_variables};
use synod_jobs::{AppStatus, ApplyParams, ApplyPlan, PlanChange, PlanTarget, Sources};
use synod_operation::{Failure, FailureKind, Interrupts, kind_of};
use synod_spec::App;
use synod_term::Exit;

use crate::app_watcher::{AppWatcher, WaitOutcome};
use crate::caller_env;
use crate::check::print_hints;
use crate::down::{FirstInterrupt, stop_app};
use crate::images::{self, RefreshPolicy};
use crate::{config_sources, lost_data, secret_sources};
use cluster::ClusterTarget;
use reload::AppReloader;
use submit::submit;

const DEFAULT_WAIT: Duration = Duration::from_secs(300);

/// Start an app, or update a running app to match its manifest.
///
/// Starts the daemon if needed, runs the builds whose inputs have changed, and starts services in
/// dependency order. In a running app, only services whose settings or files have changed are
/// replaced.
///
/// Without --detach, the command stays in the foreground and Ctrl-C stops the app. Closing the
/// terminal leaves the app running; `synod down` stops it. In a cluster, Ctrl-C also leaves it
/// running.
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

    /// Check the registries for newer images, including the base images of Dockerfiles
    #[arg(long)]
    pull: bool,

    /// Take the app over from another node, although its `data` directories stay there, or from
    /// another manifest with the same app name. On Kubernetes, also rename a service with `data`
    #[arg(long)]
    force: bool,

    /// Rebuild and replace the affected services whenever a file is saved; the old instance serves
    /// meanwhile
    #[arg(long, conflicts_with_all = ["detach", "plan"])]
    watch: bool,

    /// Replace instances without their canary or blue-green steps, and promote unfinished rollouts
    #[arg(long)]
    no_canary: bool,

    /// Describe the change in the history of releases, configurations and secrets
    #[arg(long, short, value_name = "TEXT")]
    message: Option<String>,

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

    /// With --detach, how long to wait for the app to become ready [default: 5m, not counting
    /// the steps of rollouts]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
}

impl UpArgs {
    fn skips_canary(&self, app: &App) -> bool {
        self.no_canary && has_rollouts(app)
    }
}

/// Other apps do not send `skip_canary`, which older daemons refuse.
fn has_rollouts(app: &App) -> bool {
    app.services.values().any(|service| service.rollout.is_some())
}

pub fn run(session: &CliSession, args: &UpArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &UpArgs) -> Result<Exit> {
    let app = manifest_file::read(&args.manifest, session)?;
    print_hints(session, &app);
    if !args.plan {
        // A change of the store starts a daemon before the app is applied.
        secret_variables::record(&session.data_dir, app.secret_variables())?;
    }
    let members = args.members.map(StoreChoice::Members);
    if session.data_dir.is_remote() && (members.is_some() || args.store.is_some()) {
        let message = "a cluster has its own store; remove --store and --members";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    if let Some(store) = members.as_ref().or(args.store.as_ref())
        && store.choose(&session.data_dir).await? == ChoiceEffect::ForNextDaemon
    {
        session.terminal.info("restarting the daemon to apply the new store setting");
        crate::daemon::restart(session).await?;
    }
    let build = if args.build { BuildPolicy::Always } else { BuildPolicy::IfChanged };
    let policy = RefreshPolicy { build, always_pull: args.pull };
    if args.plan {
        return plan::run(session, app, policy, args).await;
    }
    let mut interrupts = Interrupts::new()?;
    let build_lock =
        AppLock::acquire(&app, &session.data_dir, &session.terminal, &mut interrupts).await?;
    // Waiting commands get the lock in any order. Reread the manifest, so that the last one does
    // not apply a stale version.
    let app =
        if build_lock.has_waited { manifest_file::read(&args.manifest, session)? } else { app };
    let name = app.name.clone();
    let mut logs_since = Timestamp::now();
    // Take the baseline before building, to detect files that are saved during the build.
    let baseline = reload::FileBaseline::new(session, args, &app);
    let mut request = read_request(session, app.clone())?;
    (request.apply.force, request.message) = (args.force, args.message.clone());
    request.apply.skip_canary = args.skips_canary(&app);
    let socket = session.data_dir.socket();
    let had_daemon = socket.exists();
    let applied = apply(session, request, &app, build_lock, policy, &mut interrupts).await;
    if !had_daemon && applied.as_ref().is_err_and(|error| kind_of(error) == FailureKind::Usage) {
        // The refusal is the error to report.
        let _ = launch::shutdown_if_idle(&AdminClient::new(&socket), &session.data_dir).await;
    }
    let AppliedApp { client, sources, rollouts, .. } = applied?;
    crate::console::print_app_link(&client, &name, session).await;
    let Some(mut watcher) = watch_app(session, &client, &name).await? else {
        return Ok(if args.detach { Exit::Failed } else { Exit::Success });
    };
    watcher.rollouts = rollouts;
    if args.logs {
        watcher.follow_logs(logs_since).await?;
    }
    if args.detach {
        let hint = "run `synod why` for the cause. Running instances keep running. Fix the failure or \
             revert the change, then run `synod up` again; `synod down` stops the app";
        let deadline = CommandDeadline::with_default(args.wait, DEFAULT_WAIT);
        return match watcher.wait_until_settled(&mut interrupts, deadline, hint).await? {
            WaitOutcome::Paused => Ok(Exit::Success),
            WaitOutcome::Settled => {
                session.with_retry(async || published_ports::check(&client, &app).await).await?;
                Ok(Exit::Success)
            }
            WaitOutcome::Interrupted => {
                session.terminal.info(hint);
                Ok(Exit::Interrupted)
            }
            WaitOutcome::Gone => Ok(Exit::Failed),
        };
    }
    let mut reloader = AppReloader::new(session, args, app, sources, baseline);
    loop {
        tokio::select! {
            biased;
            outcome = watcher.wait_until_interrupted(&mut interrupts) => match outcome? {
                WaitOutcome::Gone => return Ok(Exit::Success),
                WaitOutcome::Interrupted | WaitOutcome::Paused | WaitOutcome::Settled => break,
            },
            () = reloader.changed() => logs_since = Timestamp::now(),
        }
        if !reloader.apply(&mut interrupts).await? {
            break;
        }
        let Some(next) = watch_app(session, &client, &name).await? else {
            return Ok(Exit::Success);
        };
        watcher = next;
        if args.logs {
            watcher.follow_logs(logs_since).await?;
        }
    }
    if session.is_cluster()? {
        watcher.info(&format!("{name} keeps running in the cluster; `synod down` stops it"));
        return Ok(Exit::Interrupted);
    }
    pending::warn_before_stop(&client, &name, &session.terminal).await;
    session.terminal.info("stopping; Ctrl-C again kills");
    let first_interrupt = FirstInterrupt::Kill;
    match stop_app(session, &client, &name, &mut interrupts, first_interrupt, None, Some(watcher))
        .await
    {
        // Another command has already stopped the app.
        Err(error) if kind_of(&error) == FailureKind::NotFound => {}
        stopped => stopped?,
    }
    launch::shutdown_if_idle(&client, &session.data_dir).await?;
    Ok(Exit::Interrupted)
}

/// Watches the app that was just applied. Returns `None` if another command has stopped it
/// meanwhile.
pub(crate) async fn watch_app(
    session: &CliSession,
    client: &AdminClient,
    app: &str,
) -> Result<Option<AppWatcher>> {
    match session.with_retry(async || AppWatcher::open(client, app, session.terminal).await).await {
        Err(error) if kind_of(&error) == FailureKind::NotFound => {
            session.terminal.info(&format!("{app} was taken down"));
            launch::shutdown_if_idle(client, &session.data_dir).await?;
            Ok(None)
        }
        watcher => {
            let mut watcher = watcher?.with_process_check(&session.data_dir);
            watcher.is_cluster = session.is_cluster()?;
            Ok(Some(watcher))
        }
    }
}

/// Builds and applies the app.
pub(crate) async fn start(
    session: &CliSession,
    app: App,
    build_lock: AppLock,
    policy: BuildPolicy,
    orphan_after: Option<Duration>,
    interrupts: &mut Interrupts,
) -> Result<AdminClient> {
    let mut request = read_request(session, app.clone())?;
    request.apply.skip_canary = has_rollouts(&app);
    request.apply.orphan_after_ms =
        orphan_after.map(|after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX));
    Ok(apply(session, request, &app, build_lock, policy.into(), interrupts).await?.client)
}

/// Reads the environment, configurations and secrets of `app`. The request has no builds or sources
/// yet.
fn read_request(session: &CliSession, app: App) -> Result<ApplyRequest> {
    let caller_env = Some(caller_env::collect(&app, &session.terminal)?);
    let configs = config_sources::read(&app, &session.terminal)?;
    let secrets = secret_sources::read(&app)?;
    let (builds, sources) = Default::default();
    let apply = ApplyParams {
        app,
        builds,
        sources,
        orphan_after_ms: None,
        force: false,
        on_save: false,
        skip_canary: false,
    };
    Ok(ApplyRequest {
        apply,
        caller_env,
        configs,
        secrets,
        author: session.author(),
        message: None,
    })
}

struct AppliedApp {
    client: AdminClient,
    /// The services' source files at the time of the apply.
    sources: BTreeMap<String, Sources>,
    is_unchanged: bool,
    rollouts: RolloutTracker,
}

/// Builds and scans the services in `selected`, then applies the app. Other services keep their
/// recorded builds and sources.
async fn apply(
    session: &CliSession,
    mut request: ApplyRequest,
    selected: &App,
    build_lock: AppLock,
    policy: RefreshPolicy,
    interrupts: &mut Interrupts,
) -> Result<AppliedApp> {
    let CliSession { data_dir, terminal } = session;
    secret_variables::record(data_dir, request.apply.app.secret_variables())?;
    let cluster = ClusterTarget::open(session, &mut request).await?;
    if cluster.is_none()
        && selected.services.values().any(|it| it.build.is_some() || dockerfile_build(it).is_some())
    {
        check_conflicts(session, &mut request, interrupts).await?;
    }
    let build_output =
        builds::build_all(selected, &build_lock, data_dir, policy.build, terminal, interrupts)
            .await?;
    images::keep_unselected(data_dir, &mut request.apply.app, selected).await?;
    let mut resolver = images::resolver(session, policy);
    resolver.keeps_archives = cluster.as_ref().is_some_and(ClusterTarget::is_kubernetes);
    let image_lock = resolver.resolve(&mut request.apply.app, &build_lock, interrupts).await?;
    let source_scan = sources::find(selected, data_dir);
    source_scan.warnings.iter().for_each(|warning| terminal.info(&format!("warning: {warning}")));
    published_ports::move_gateway(session, &request.apply.app).await?;
    let client = launch::ensure(data_dir, terminal).await?;
    (request.apply.builds, request.apply.sources) =
        (build_output.programs.clone(), source_scan.sources.clone());
    let mut local = selected.clone();
    if let Some(cluster) = &cluster {
        cluster.prepare(&mut request, image_lock.as_ref(), interrupts).await?;
        local.services.retain(|_, service| !service.is_portable());
    }
    let reruns = session
        .with_retry(async || rerun_lost_tasks(session, &client, &local, &mut request).await)
        .await?;
    let mesh_note = synod_diagnose::mesh::enforcement_note(&client, &request.apply.app).await;
    pending_down::cancel(data_dir, &selected.name)?;
    // Only tests set `orphan_after_ms`. After a real `synod up`, the data directory no longer
    // counts as used only for tests.
    if request.apply.orphan_after_ms.is_none() {
        synod_datadir::test_only::clear(data_dir, &selected.name)?;
    }
    let before = match has_rollouts(selected) {
        true => client.app(&selected.name).show().await.ok(),
        false => None,
    };
    let applied = session
        .with_retry(async || submit(session, &client, AdminClient::apply_app, &mut request).await);
    let mut plan = interrupts.defer_during(terminal, applied).await?;
    let rollouts = track_rollouts(&plan, before.as_ref());
    stale_restarts::record_reruns(&reruns, &mut plan);
    stale_restarts::restart_stale(&client, &local, &source_scan.sources, &mut plan).await?;
    let referenced_variables = caller_env::referenced_variables(&request.apply.app);
    plan.ignored_variables.retain(|name| !referenced_variables.contains(name));
    add_secret_notes(&request, &mut plan);
    plan.notes.extend(mesh_note);
    terminal.info(&plan.to_string());
    let App { configs, secrets, .. } = &request.apply.app;
    // Other apps keep the output of earlier versions.
    if let Some(release) = plan.release.filter(|_| !configs.is_empty() || !secrets.is_empty()) {
        terminal.info(&format!("recorded release {release}"));
    }
    // Listing apps makes the daemon read every instance. Skip it for an empty plan, which rules out
    // a rename.
    if !plan.is_empty() {
        let warn = async || warn_if_renamed(session, &client, &request.apply.app).await;
        session.with_retry(warn).await?;
        images::collect_garbage(session, image_lock).await;
    }
    Ok(AppliedApp { client, sources: source_scan.sources, is_unchanged: plan.is_empty(), rollouts })
}

/// Follows the rollouts that an apply starts or continues, which may end before the watch begins.
fn track_rollouts(plan: &ApplyPlan, before: Option<&AppStatus>) -> RolloutTracker {
    let mut tracker = RolloutTracker::from_plan(plan);
    for service in before.iter().flat_map(|status| &status.services) {
        let row =
            plan.rows.iter().find(|it| it.target == PlanTarget::Service && it.name == service.name);
        if let Some(open) = open_rollout(service)
            && row.is_some_and(|row| row.change == PlanChange::Unchanged)
        {
            tracker.follow(&service.name, open.id);
        }
    }
    tracker
}

/// Notes the secrets whose source is absent, which may be a mistake.
fn add_secret_notes(request: &ApplyRequest, plan: &mut ApplyPlan) {
    let absent = secret_sources::describe_absent(&request.apply.app, &request.secrets);
    plan.notes.extend(absent.iter().map(|reason| format!("{reason}, so the stored value stays")));
}

/// Reruns the tasks whose data is gone, but only if the daemon would accept the apply.
async fn rerun_lost_tasks(
    session: &CliSession,
    client: &AdminClient,
    selected: &App,
    request: &mut ApplyRequest,
) -> Result<BTreeMap<String, String>> {
    let precondition =
        async || submit(session, client, AdminClient::plan_app, request).await.map(drop);
    lost_data::rerun_tasks(client, selected, precondition).await
}

/// Reports a conflict, such as another manifest with the same app name, before a long build.
async fn check_conflicts(
    session: &CliSession,
    request: &mut ApplyRequest,
    interrupts: &mut Interrupts,
) -> Result<()> {
    let client = session.data_dir.client();
    if !client.is_up().await {
        return Ok(());
    }
    let planned = submit(session, &client, AdminClient::plan_app, request);
    match interrupts.defer_during(&session.terminal, planned).await {
        Err(error)
            if matches!(kind_of(&error), FailureKind::Conflict | FailureKind::Interrupted) =>
        {
            Err(error)
        }
        // The apply itself reports any other error.
        _ => Ok(()),
    }
}

/// Warns if this manifest's app is still running under a previous name.
async fn warn_if_renamed(session: &CliSession, client: &AdminClient, app: &App) -> Result<()> {
    let apps = client.list_apps().await?;
    for other in apps.iter().filter(|other| other.path == app.path && other.app != app.name) {
        let name = &other.app;
        session.terminal.info(&format!(
            "warning: {name}, an earlier name of this app, still runs; `synod down {name}` stops \
             it"
        ));
    }
    Ok(())
}

//! `synod up --plan`: prints the changes that `up` would make, without starting anything.

use std::sync::Arc;

use anyhow::Result;
use synod_agent::EnvironmentStore;
use synod_api::ApplyRequest;
use synod_build::{builds, sources};
use synod_cli_session::CliSession;
use synod_client::AdminClient;
use synod_controller::ControlKeyspace;
use synod_daemon::store_handle::StoreHandle;
use synod_daemon::{DaemonOptions, launch};
use synod_datadir::StoreChoice;
use synod_deploy::{DeployError, DeployRequest, Deployer};
use synod_events::{AppKeyspaces, Subscriptions};
use synod_http::change_notes;
use synod_jobs::{
    ApplyError, ApplyParams, ApplyPlan, Jobs, PlanChange, PlanRow, PlanTarget, PlannedRollout,
    ValueKind, ValueRow,
};
use synod_operation::{Failure, FailureKind};
use synod_sagas::Sagas;
use synod_secrets::{SecretError, SecretStore};
use synod_spec::{App, SecretSource, Service};
use synod_sys::lock::LockFile;
use synod_task::Tasks;
use synod_term::Exit;

use super::cluster::ClusterTarget;
use super::submit::{has_moved, submit};
use super::{UpArgs, add_secret_notes, read_request, stale_restarts};
use crate::images::{self, RefreshPolicy};
use crate::{caller_env, config_sources, lost_data};

pub(super) async fn run(
    session: &CliSession,
    app: App,
    policy: RefreshPolicy,
    args: &UpArgs,
) -> Result<Exit> {
    let CliSession { data_dir, terminal } = session;
    let stale_builds = builds::stale(&app, data_dir);
    let mut request = read_request(session, app.clone())?;
    let cluster = ClusterTarget::open(session, &mut request).await?;
    let image_steps = images::resolver(session, policy).plan(&mut request.apply.app)?;
    let referenced_variables = caller_env::referenced_variables(&app);
    // Without a store, no daemon has run here yet.
    let mut plan = if cluster.is_some() || StoreChoice::may_have_state(data_dir)? {
        // Omit the digests of stale builds: only rebuilding would show whether their output
        // changes.
        let mut builds = builds::digests(&app)?;
        builds.retain(|name, _| stale_builds.iter().all(|(service, _)| service != name));
        let sources = sources::find(&app, data_dir).sources;
        let (force, skip_canary) = (args.force, args.skips_canary(&app));
        request.apply = ApplyParams { builds, sources, force, skip_canary, ..request.apply };
        if let Some(cluster) = &cluster {
            cluster.relocate(&mut request)?;
        }
        let mut plan = fetch_plan(session, &mut request).await?;
        add_secret_notes(&request, &mut plan);
        plan.notes.extend(synod_diagnose::mesh::enforcement_note(&data_dir.client(), &app).await);
        plan
    } else {
        config_sources::check_keys(&app, &request.configs, terminal)?;
        check_mesh_support(&app).await?;
        initial_plan(&request)
    };
    plan.ignored_variables.retain(|name| !referenced_variables.contains(name));
    let mut text = format!("{plan:#}");
    let may_change = !stale_builds.is_empty() || !image_steps.is_empty();
    for (service, command) in stale_builds {
        text.push_str(&format!(
            "\n  build {service} first, and replace it if its output changes: {command}"
        ));
    }
    text.extend(image_steps.iter().map(|step| format!("\n  {step}")));
    if may_change && !args.skips_canary(&app) {
        text.extend(possible_rollouts(&app, &plan).map(|it| format!("\n  if it changes, {it}")));
    }
    terminal.print(&text)?;
    Ok(Exit::Success)
}

/// Returns the rollouts that start only if a build or a pull changes their service.
fn possible_rollouts(app: &App, plan: &ApplyPlan) -> impl Iterator<Item = PlannedRollout> {
    app.services.iter().filter_map(|(name, service)| {
        let change = &plan.service(name)?.change;
        let stays =
            matches!(change, PlanChange::Unchanged | PlanChange::Update { restarts: false, .. });
        let policy = service.rollout.clone().filter(|_| stays)?;
        Some(PlannedRollout { service: name.clone(), id: 0, policy })
    })
}

/// Gets the plan from the daemon, or else from its store. Starting a daemon would start every
/// stored app.
async fn fetch_plan(session: &CliSession, request: &mut ApplyRequest) -> Result<ApplyPlan> {
    let client = session.data_dir.client();
    if !session.is_cluster()?
        && !client.is_up().await
        && let Ok(_lock) = LockFile::acquire(&session.data_dir.lock())
    {
        return plan_from_store(session, request).await;
    }
    // Wait for a daemon that is just starting.
    let client = launch::ensure(&session.data_dir, &session.terminal).await?;
    let mut plan = session
        .with_retry(async || submit(session, &client, AdminClient::plan_app, request).await)
        .await?;
    let lost = lost_data::services_with_lost_data(&request.apply.app);
    stale_restarts::plan_restarts(
        &client,
        &request.apply.app,
        &request.apply.sources,
        &lost,
        &mut plan,
    )
    .await?;
    Ok(plan)
}

async fn plan_from_store(session: &CliSession, request: &ApplyRequest) -> Result<ApplyPlan> {
    let ApplyRequest { apply, caller_env, configs, secrets, .. } = request;
    let tasks = Tasks::new();
    let handle = StoreHandle::open(&session.data_dir, &DaemonOptions::default(), &tasks).await?;
    let mut jobs = Jobs::new(handle.store.clone());
    if let Some(environment) = caller_env {
        let environments = EnvironmentStore::new(session.data_dir.path());
        jobs = jobs.with_caller(Arc::new(environments.caller(&handle.node, environment.clone())?));
    }
    // A constant clock suffices, because planning never reads it.
    let keyspaces = AppKeyspaces::new(handle.store.clone());
    let subscriptions = Subscriptions::new(handle.store.clone(), keyspaces, Arc::new(|| 0));
    let sagas = Sagas::new(handle.store.clone(), Arc::new(|| 0));
    let notes = change_notes(&jobs, &subscriptions, &sagas, &apply.app).await;
    let control = ControlKeyspace::new(handle.store.clone());
    let deployer =
        Deployer::new(control.clone(), SecretStore::new(control, session.data_dir.path()));
    let (configs, secrets) = (configs.clone(), secrets.clone());
    let mut deploy = DeployRequest { configs, secrets, ..DeployRequest::new(apply.clone()) };
    let plan = match deployer.plan(&jobs, &deploy).await {
        Err(DeployError::Apply(ApplyError::PathConflict { existing, .. }))
            if has_moved(session, &existing, &apply.app)? =>
        {
            deploy.params.force = true;
            deployer.plan(&jobs, &deploy).await
        }
        plan => plan,
    };
    tasks.cancel();
    handle.close().await;
    plan.map(|plan| ApplyPlan { notes: [notes, plan.notes].concat(), ..plan }).map_err(|error| {
        let kind = match error {
            DeployError::Apply(
                ApplyError::PathConflict { .. } | ApplyError::DataOnOtherNode { .. },
            ) => FailureKind::Conflict,
            DeployError::MissingOwner { .. } => FailureKind::NotFound,
            DeployError::Secret(SecretError::Unset { .. }) | DeployError::Unusable { .. } => {
                FailureKind::Usage
            }
            _ => FailureKind::Failed,
        };
        Failure::new(kind, error.to_string()).into()
    })
}

/// Refuses a meshed app as a daemon on this machine would.
async fn check_mesh_support(app: &App) -> Result<()> {
    if app.services.values().any(Service::is_meshed)
        && let Some(reason) = synod_agent::missing_mesh_support().await
    {
        let (app, reasons) = (app.name.clone(), [("local".to_owned(), reason)].into());
        return Err(ApplyError::MeshUnsupported { app, reasons, is_cluster: false }.into());
    }
    Ok(())
}

/// Returns the plan for a new data directory, which creates everything.
fn initial_plan(request: &ApplyRequest) -> ApplyPlan {
    let app = &request.apply.app;
    let row =
        |target, name: &String| PlanRow { target, name: name.clone(), change: PlanChange::Create };
    let services = app.services.keys().map(|name| row(PlanTarget::Service, name));
    let routes = app.routes.keys().map(|name| row(PlanTarget::Route, name));
    let subscriptions = app.subscriptions.keys().map(|name| row(PlanTarget::Subscription, name));
    let schedules = app.schedules.keys().map(|name| row(PlanTarget::Schedule, name));
    let (secrets, unset): (Vec<_>, Vec<_>) = app.secrets.keys().partition(|name| {
        request.secrets.contains_key(*name)
            || matches!(app.secrets[*name], SecretSource::Generate { .. })
    });
    let configs =
        request.configs.keys().map(|name| ValueRow::new(ValueKind::Config, name, None, 1));
    let secrets = secrets.iter().map(|name| ValueRow::new(ValueKind::Secret, name, None, 1));
    ApplyPlan {
        app: app.name.clone(),
        rows: services.chain(routes).collect(),
        events: subscriptions.chain(schedules).collect(),
        values: configs.chain(secrets).collect(),
        notes: unset.iter().map(|name| format!("secret {name} has no value yet")).collect(),
        ..ApplyPlan::default()
    }
}

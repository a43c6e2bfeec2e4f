//! `synod up --plan`: prints the changes that `up` would make, without starting anything.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use synod_agent::EnvironmentStore;
use synod_api::ApplyRequest;
use synod_build::{builds, sources};
use synod_cli_session::CliSession;
use synod_client::AdminClient;
use synod_daemon::store_handle::StoreHandle;
use synod_daemon::{DaemonOptions, launch};
use synod_datadir::StoreChoice;
use synod_events::{AppKeyspaces, Subscriptions};
use synod_http::change_notes;
use synod_jobs::{ApplyError, ApplyParams, ApplyPlan, Jobs, PlanChange, PlanRow, PlanTarget};
use synod_operation::{Failure, FailureKind};
use synod_sagas::Sagas;
use synod_spec::App;
use synod_sys::lock::LockFile;
use synod_task::Tasks;
use synod_term::Exit;

use super::stale_restarts;
use super::submit::{has_moved, submit};
use crate::caller_env;
use crate::lost_data;

pub(super) async fn run(session: &CliSession, app: App, force: bool) -> Result<Exit> {
    let CliSession { data_dir, terminal } = session;
    let stale_builds = builds::stale(&app, data_dir);
    let caller_env = Some(caller_env::collect(&app, terminal)?);
    let referenced_variables = caller_env::referenced_variables(&app);
    // Without a store, no daemon has run here yet.
    let mut plan = if StoreChoice::may_have_state(data_dir)? {
        // Omit the digests of stale builds: only rebuilding would show whether their output
        // changes.
        let mut builds = builds::digests(&app)?;
        builds.retain(|name, _| stale_builds.iter().all(|(service, _)| service != name));
        let sources = sources::find(&app, data_dir).sources;
        let on_save = false;
        let apply = ApplyParams { app, builds, sources, orphan_after_ms: None, force, on_save };
        fetch_plan(session, ApplyRequest { apply, caller_env }).await?
    } else {
        initial_plan(&app)
    };
    plan.ignored_variables.retain(|name| !referenced_variables.contains(name));
    let mut text = plan.to_string();
    for (service, command) in stale_builds {
        text.push_str(&format!(
            "\n  build {service} first, and replace it if its output changes: {command}"
        ));
    }
    terminal.print(&text)?;
    Ok(Exit::Success)
}

/// Gets the plan from the daemon, or else from its store. Starting a daemon would start every
/// stored app.
async fn fetch_plan(session: &CliSession, mut request: ApplyRequest) -> Result<ApplyPlan> {
    let client = AdminClient::new(&session.data_dir.socket());
    if !client.is_up().await
        && let Ok(_lock) = LockFile::acquire(&session.data_dir.lock())
    {
        return plan_from_store(session, request).await;
    }
    // Wait for a daemon that is just starting.
    let client = launch::ensure(&session.data_dir, &session.terminal).await?;
    let mut plan = session
        .with_retry(async || submit(session, &client, AdminClient::plan_app, &mut request).await)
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

async fn plan_from_store(session: &CliSession, request: ApplyRequest) -> Result<ApplyPlan> {
    let ApplyRequest { apply, caller_env } = request;
    let tasks = Tasks::new();
    let handle = StoreHandle::open(&session.data_dir, &DaemonOptions::default(), &tasks).await?;
    let mut jobs = Jobs::new(handle.store.clone());
    if let Some(environment) = caller_env {
        let environments = EnvironmentStore::new(session.data_dir.path());
        jobs = jobs.with_caller(Arc::new(environments.caller(&handle.node, environment)?));
    }
    // A constant clock suffices, because planning never reads it.
    let keyspaces = AppKeyspaces::new(handle.store.clone());
    let subscriptions = Subscriptions::new(handle.store.clone(), keyspaces, Arc::new(|| 0));
    let sagas = Sagas::new(handle.store.clone(), Arc::new(|| 0));
    let notes = change_notes(&jobs, &subscriptions, &sagas, &apply.app).await;
    let plan = match jobs.plan(&apply).await {
        Err(ApplyError::PathConflict { existing, .. })
            if has_moved(session, &existing, &apply.app)? =>
        {
            jobs.plan(&ApplyParams { force: true, ..apply }).await
        }
        plan => plan,
    };
    tasks.cancel();
    handle.close().await;
    plan.map(|plan| ApplyPlan { notes, ..plan }).map_err(|error| {
        let kind = match error {
            ApplyError::PathConflict { .. } | ApplyError::DataOnOtherNode { .. } => {
                FailureKind::Conflict
            }
            _ => FailureKind::Failed,
        };
        Failure::new(kind, error.to_string()).into()
    })
}

/// Returns the plan for a new data directory, which creates everything.
fn initial_plan(app: &App) -> ApplyPlan {
    let row =
        |target, name: &String| PlanRow { target, name: name.clone(), change: PlanChange::Create };
    let services = app.services.keys().map(|name| row(PlanTarget::Service, name));
    let routes = app.routes.keys().map(|name| row(PlanTarget::Route, name));
    let subscriptions = app.subscriptions.keys().map(|name| row(PlanTarget::Subscription, name));
    let schedules = app.schedules.keys().map(|name| row(PlanTarget::Schedule, name));
    ApplyPlan {
        app: app.name.clone(),
        rows: services.chain(routes).collect(),
        events: subscriptions.chain(schedules).collect(),
        ignored_variables: Vec::new(),
        restarted_at_ms: BTreeMap::new(),
        notes: Vec::new(),
    }
}

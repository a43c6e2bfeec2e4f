//! The handler that restores an earlier release, by applying its manifest and configurations.

use std::fmt::Display;
use std::sync::Arc;

use axum::extract::State;
use synod_agent::RollbackCaller;
use synod_api::{RestartBody, RollbackBody, RollbackResponse};
use synod_controller::ChangeNote;
use synod_deploy::DeployRequest;
use synod_jobs::{AppFingerprints, AppRecord, ApplyParams};
use synod_placement::Bindings;
use synod_releases::Release;
use synod_releases::rollback::{default_target, fingerprints_to_apply, not_restored};
use synod_rest::{AppName, Json, JsonBody, Problem, ProblemKind};

use crate::api::AdminApi;
use crate::apps;

pub(crate) async fn roll_back(
    State(api): State<AdminApi>,
    AppName(app): AppName,
    JsonBody(body): JsonBody<RollbackBody>,
) -> Result<Json<RollbackResponse>, Problem> {
    let releases = api.deployer().releases();
    let to = match body.release {
        Some(number) => number,
        None => default_target(&app, &releases.list(&app).await?)?,
    };
    let target = releases.get(&app, Some(to)).await?;
    let Some((record, jobs)) = api.jobs().running_jobs(&app).await? else {
        return Err(refusal(&target, "the app is down; start it with `synod up --detach` first"));
    };
    if !body.force {
        check_same_manifest(&target, &record)?;
    }
    let (node, files) = (&api.daemon_info().node, body.files.unwrap_or_default());
    let caller = RollbackCaller::new(api.environments(), node, &target.manifest.app, &jobs, &files);
    let jobs = api.jobs().with_caller(Arc::new(caller.map_err(|error| refusal(&target, error))?));

    let on_disk =
        body.programs.map(|RestartBody { builds, sources }| AppFingerprints { builds, sources });
    let newest = newest_versions(&api, &target).await?;
    let not_restored = not_restored(&target, &(&record).into(), &newest, on_disk.as_ref());
    let mut request = deploy_request(&target, &record, &on_disk.unwrap_or_default());
    request.params.force = body.force;
    request.note =
        ChangeNote::new(synod_rest::author(body.author), body.message, synod_sys::clock::now_ms());
    let plan = match body.plan {
        true => apps::plan_deploy(&api, request, &jobs).await?,
        false => apps::deploy(&api, request, &jobs).await?,
    };
    Ok(Json(RollbackResponse { to, plan, not_restored }))
}

/// Releases outlive their app, so an earlier one may belong to another project with the same name.
fn check_same_manifest(target: &Release, record: &AppRecord) -> Result<(), Problem> {
    let (old, current) = (&target.manifest.app.path, &record.app.path);
    if old == current || target.manifest.app.is_relocated() {
        return Ok(());
    }
    let reason = format!(
        "that release was applied from {}, but the app now runs from {}; `--force` runs it from \
         the earlier place",
        old.display(),
        current.display()
    );
    Err(refusal(target, reason))
}

fn deploy_request(
    target: &Release,
    record: &AppRecord,
    on_disk: &AppFingerprints,
) -> DeployRequest {
    let app = &target.manifest.app;
    let AppFingerprints { builds, sources } =
        fingerprints_to_apply(&target.manifest, &record.into(), on_disk);
    let mut request = DeployRequest::new(ApplyParams {
        app: app.clone(),
        builds,
        sources,
        orphan_after_ms: record.orphan_after_ms,
        force: false,
        on_save: false,
        skip_canary: false,
    });
    request.rollback_to = Some(target.summary.number);
    request
}

/// Returns the newest versions of the configurations and secrets that a release names.
async fn newest_versions(api: &AdminApi, release: &Release) -> Result<Bindings, Problem> {
    let mut configs = release.summary.bindings.configs.clone();
    for binding in configs.values_mut() {
        if let Some(head) = api.deployer().configs().head(&binding.app, &binding.name).await? {
            binding.version = head.number;
        }
    }
    let (secrets, _) = api.deployer().secrets().bindings(&release.manifest.app.name).await?;
    Ok(Bindings { configs, secrets })
}

fn refusal(target: &Release, reason: impl Display) -> Problem {
    let (app, number) = (&target.manifest.app.name, target.summary.number);
    let detail =
        format!("cannot roll {app} back to release {number}, and nothing was changed: {reason}");
    Problem::new(ProblemKind::CannotRollBack, detail)
}

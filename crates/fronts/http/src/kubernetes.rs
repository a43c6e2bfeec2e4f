//! Checks apps against Kubernetes, and lists and deletes their volume claims.

use axum::extract::State;
use http::StatusCode;
use serde_json::Value;
use synod_api::VolumeList;
use synod_deploy::DeployRequest;
use synod_jobs::{AppReadError, Jobs};
use synod_k8s::{ObjectKind, names};
use synod_kube::{KubeClient, KubeError};
use synod_rest::{AppName, Json, Problem, ProblemKind};
use synod_spec::{App, Kind, Service};
use synod_workloads::CheckError;

use crate::api::AdminApi;

/// Refuses a change that Kubernetes cannot run. Does nothing outside Kubernetes.
pub(crate) async fn check(
    api: &AdminApi,
    request: &DeployRequest,
    jobs: &Jobs,
) -> Result<(), Problem> {
    let (Some(kube), Some(installation)) = (&api.deps().kube, &api.daemon_info().kubernetes) else {
        return Ok(());
    };
    let app = &request.params.app;
    let problems = Vec::from_iter(synod_k8s::check(app).iter().map(ToString::to_string));
    if !problems.is_empty() {
        return Err(refusal(&problems.join("\n  ")));
    }
    if !request.params.force {
        check_renames(api, app).await?;
    }
    // A plan cannot know the user of an image that is not built yet.
    let is_resolved = app.services.values().all(|service| service.digests().next().is_some());
    // Audit logs show a dry run as a write, which an unchanged app must not cause.
    if !is_resolved || api.deployer().plan(jobs, request).await?.is_empty() {
        return Ok(());
    }
    synod_workloads::check_app(kube, installation, app).await.map_err(|error| match error {
        CheckError::Refused(reason) => refusal(&reason),
        CheckError::Unavailable(error) => unavailable("nothing was changed", &error),
    })
}

/// Refuses to give a service's `data` to another service, because claims have the service's name.
async fn check_renames(api: &AdminApi, app: &App) -> Result<(), Problem> {
    let previous = match api.jobs().app(&app.name).await {
        Err(AppReadError::NotFound(_)) => return Ok(()),
        previous => previous?,
    };
    let has_claim = |service: &Service| service.kind == Kind::Service && service.data.is_some();
    let is_missing_from = |other: &App, service: &Service| {
        has_claim(service) && !other.services.get(&service.name).is_some_and(has_claim)
    };
    for old in previous.services.values().filter(|old| is_missing_from(app, old)) {
        let mut added = app.services.values().filter(|new| is_missing_from(&previous, new));
        if let Some(new) = added.find(|new| new.data == old.data) {
            return Err(refusal(&format!(
                "service {} would not get the data of {}, because a claim belongs to one name; \
                 keep the name and add `aliases`, or run `synod up --force` and copy the data",
                new.name, old.name
            )));
        }
    }
    Ok(())
}

fn refusal(reason: &str) -> Problem {
    let detail = format!("Kubernetes cannot run this app; nothing was changed\n  {reason}");
    Problem::new(ProblemKind::InvalidBody, detail)
}

fn unavailable(outcome: &str, error: &KubeError) -> Problem {
    Problem::new(ProblemKind::NodeUnreachable, format!("{outcome}: {error}"))
}

pub(crate) async fn list_volumes(State(api): State<AdminApi>) -> Result<Json<VolumeList>, Problem> {
    let mut list = VolumeList::default();
    for claim in list_claims(client(&api)?).await? {
        list.apps.entry(claim.app).or_default().push(claim.name);
    }
    Ok(Json(list))
}

pub(crate) async fn delete_volumes(
    State(api): State<AdminApi>,
    AppName(app): AppName,
) -> Result<(StatusCode, Json<VolumeList>), Problem> {
    let kube = client(&api)?;
    // List first, so that the new claims of a concurrent `up` are not included.
    let claims = list_claims(kube).await?;
    match api.jobs().app(&app).await {
        Err(AppReadError::NotFound(_)) => {}
        Err(error) => return Err(error.into()),
        Ok(_) => {
            let detail = format!(
                "{app} is running, so its volumes were kept; run `synod down {app} --volumes`"
            );
            return Err(Problem::new(ProblemKind::AppRunning, detail));
        }
    }
    let mut deleted = VolumeList::default();
    for claim in claims.into_iter().filter(|claim| claim.app == app) {
        let result = kube.delete(ObjectKind::PersistentVolumeClaim, &claim.name, &claim.uid).await;
        result.map_err(|error| unavailable("some volumes may remain", &error))?;
        deleted.apps.entry(claim.app).or_default().push(claim.name);
    }
    Ok((StatusCode::ACCEPTED, Json(deleted)))
}

fn client(api: &AdminApi) -> Result<&KubeClient, Problem> {
    let detail = "volume claims exist only on Kubernetes";
    api.deps().kube.as_ref().ok_or_else(|| Problem::new(ProblemKind::Unsupported, detail))
}

struct VolumeClaim {
    app: String,
    name: String,
    uid: String,
}

async fn list_claims(kube: &KubeClient) -> Result<Vec<VolumeClaim>, Problem> {
    let selector = format!("{}={}", names::MANAGED_BY_LABEL, names::MANAGER);
    let claims =
        kube.list(ObjectKind::PersistentVolumeClaim, &[("labelSelector", &selector)]).await;
    let parse = |claim: &Value| {
        let metadata = &claim["metadata"];
        Some(VolumeClaim {
            // The servers' own claims lack this label.
            app: metadata["labels"][names::APP_LABEL].as_str()?.to_owned(),
            name: metadata["name"].as_str()?.to_owned(),
            uid: metadata["uid"].as_str()?.to_owned(),
        })
    };
    let claims = claims.map_err(|error| unavailable("cannot list the volumes", &error))?;
    Ok(claims.iter().filter_map(parse).collect())
}

//! Inspects and rebuilds read models: services that have `data` and receive events from
//! subscriptions.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_jobs::{AppChangeError, AppReadError, Jobs, ServiceStatus};
use synod_placement::JobState;
use synod_spec::{App, Service, Subscription};
use synod_store::Position;
use thiserror::Error;

use crate::rebuild_subscription::{base_name, rebuild_name, rebuild_spec};
use crate::start_position::oldest_retained;
use crate::{SkippedEvent, SubscriptionError, SubscriptionStatus, Subscriptions};

/// Operations on read models. Cheap to clone.
#[derive(Clone)]
pub struct Projections {
    jobs: Jobs,
    subscriptions: Subscriptions,
}

/// The status of a read model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Projection"))]
pub struct ProjectionStatus {
    /// The name of the service.
    pub service: String,
    /// The position up to which events have been applied.
    pub position: u64,
    /// The current data directory.
    pub directory: PathBuf,
    /// The directory from before the last rebuild, which is kept until the next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<PathBuf>,
    /// The rebuild in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<RebuildStatus>,
    /// The reason why the last rebuild was abandoned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_up: Option<String>,
    /// Retention has removed the app's events before this position, so a rebuild would not receive them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_before: Option<u64>,
}

/// The progress of a rebuild.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Rebuild"))]
pub struct RebuildStatus {
    /// The directory that is being built.
    pub directory: PathBuf,
    /// The position up to which events have been applied.
    pub position: u64,
    /// The position of the app's newest event.
    pub end: u64,
    /// The reason why the rebuild is stalled, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[derive(Debug, Error)]
pub enum ProjectionError {
    #[error(transparent)]
    App(#[from] AppReadError),
    #[error(transparent)]
    Subscription(#[from] SubscriptionError),
}

impl Projections {
    #[must_use]
    pub fn new(jobs: Jobs, subscriptions: Subscriptions) -> Self {
        Self { jobs, subscriptions }
    }

    /// Lists the read models of an app.
    ///
    /// # Errors
    /// Fails if the app does not exist or the store fails.
    pub async fn list(&self, app: &str) -> Result<Vec<ProjectionStatus>, ProjectionError> {
        let (status, manifest) = (self.jobs.status(app).await?, self.jobs.app(app).await?);
        let mut projections = Vec::new();
        for service in &status.services {
            let spec = manifest.services.get(&service.name).filter(|spec| spec.data.is_some());
            let Some(spec) = spec else { continue };
            let targets_service = |subscription: &&Subscription| {
                subscription.to.as_ref().is_some_and(|to| to.service == service.name)
            };
            let subscriptions: Vec<&Subscription> =
                manifest.subscriptions.values().filter(targets_service).collect();
            if subscriptions.is_empty() {
                continue;
            }
            projections.push(self.status(&manifest, service, spec, &subscriptions).await?);
        }
        Ok(projections)
    }

    async fn status(
        &self,
        app: &App,
        service: &ServiceStatus,
        spec: &Service,
        subscriptions: &[&Subscription],
    ) -> Result<ProjectionStatus, ProjectionError> {
        let directories = &service.directories;
        let path = |number| spec.numbered_data_dir(0, number).unwrap_or_default();
        let position = min_position(
            &self
                .subscription_statuses(app, subscriptions.iter().map(|item| (*item).clone()))
                .await?,
        );
        let rebuild = match directories.next {
            None => None,
            Some(next) => {
                let rebuilding = subscriptions.iter().map(|item| rebuild_spec(item, next, None));
                let rebuilding = self.subscription_statuses(app, rebuilding).await?;
                let (position, end) = (
                    min_position(&rebuilding),
                    rebuilding.iter().map(|item| item.position + item.lag).max(),
                );
                let reason =
                    stall_reason(&app.name, instance_wait_reason(service, next), &rebuilding);
                Some(RebuildStatus {
                    directory: path(next),
                    position,
                    end: end.unwrap_or_default(),
                    reason,
                })
            }
        };
        Ok(ProjectionStatus {
            service: service.name.clone(),
            position,
            directory: path(directories.current),
            previous: directories.previous.map(path),
            rebuild,
            given_up: directories.abort_reason.clone(),
            removed_before: self.removed_before(&app.name).await?,
        })
    }

    async fn subscription_statuses(
        &self,
        app: &App,
        subscriptions: impl Iterator<Item = Subscription>,
    ) -> Result<Vec<SubscriptionStatus>, SubscriptionError> {
        let subscriptions = subscriptions.map(|item| (item.name.clone(), item)).collect();
        self.subscriptions.list(&App { subscriptions, ..app.clone() }).await
    }

    /// Returns the position of the app's oldest event, if retention has removed earlier ones.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn removed_before(&self, app: &str) -> Result<Option<u64>, SubscriptionError> {
        let keyspace = self.subscriptions.keyspaces().get_or_create(app).await?;
        Ok(oldest_retained(&*self.subscriptions.store, keyspace).await?.map(Position::get))
    }

    /// Like [`Subscriptions::skip`], for the running rebuild of the service that `spec` delivers
    /// to.
    ///
    /// # Errors
    /// Fails if no rebuild is running, no such event blocks it, or the store fails.
    pub async fn skip(
        &self,
        app: &str,
        spec: &Subscription,
        position: Option<Position>,
    ) -> Result<SkippedEvent, ProjectionError> {
        let services = self.jobs.status(app).await?.services;
        let service =
            spec.to.as_ref().and_then(|to| services.iter().find(|item| item.name == to.service));
        let Some(directory) = service.and_then(|service| service.directories.next) else {
            let reason = "it feeds no running rebuild; see `synod projection ls`".to_owned();
            return Err(SubscriptionError::NothingToSkip { name: spec.name.clone(), reason }.into());
        };
        Ok(self.subscriptions.skip(app, &rebuild_name(&spec.name, directory), position).await?)
    }

    /// Starts rebuilding a read model on `node`, from the oldest retained event.
    ///
    /// # Errors
    /// Fails if the service cannot currently be rebuilt or the store fails.
    pub async fn rebuild(
        &self,
        app: &str,
        service: &str,
        node: &str,
    ) -> Result<(), AppChangeError> {
        self.jobs.start_rebuild(app, service, node, Path::exists).await.map(|_| ())
    }
}

fn min_position(subscriptions: &[SubscriptionStatus]) -> u64 {
    subscriptions.iter().map(|status| status.position).min().unwrap_or_default()
}

/// Returns the reason why the rebuild's instance cannot receive events.
fn instance_wait_reason(service: &ServiceStatus, directory: u32) -> Option<String> {
    if service.desired != JobState::Run {
        return Some("the service is stopped".to_owned());
    }
    let rebuilding =
        service.instances.iter().filter(|report| report.instance.directory == directory);
    let Some(newest) = rebuilding.max_by_key(|report| report.instance.serial()) else {
        return Some("its instance is about to start".to_owned());
    };
    let (instance, status) = (&newest.instance, newest.status.as_ref());
    if status.is_some_and(|status| status.standby_address.is_some()) {
        return None;
    }
    let reason = status.and_then(|status| status.reason.clone());
    let reason = reason
        .or_else(|| (!instance.wait_reasons.is_empty()).then(|| instance.wait_reasons.join("; ")));
    Some(reason.map_or_else(
        || format!("{} is starting", instance.id),
        |reason| format!("{}: {reason}", instance.id),
    ))
}

/// Describes why a rebuild is stalled and how to skip the blocking event. That event may also have
/// caused `wait_reason`, by crashing the instance.
fn stall_reason(
    app: &str,
    wait_reason: Option<String>,
    rebuilding: &[SubscriptionStatus],
) -> Option<String> {
    let blocked = rebuilding.iter().filter_map(|item| Some((&item.name, item.blocked.as_ref()?)));
    let Some((name, blocked)) = blocked.min_by_key(|(_, item)| item.position.is_none()) else {
        return wait_reason;
    };
    let reason = wait_reason.unwrap_or_else(|| blocked.reason.clone());
    let Some(position) = blocked.position else { return Some(reason) };
    let name = base_name(name);
    Some(format!(
        "{reason}; `synod subscription skip {name} --rebuild --app {app}` skips event {position}"
    ))
}

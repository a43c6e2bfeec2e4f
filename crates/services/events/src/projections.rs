//! Read models, for people: services that have `data`, and to which subscriptions deliver.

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

/// What people do with read models. Cheap to clone.
#[derive(Clone)]
pub struct Projections {
    jobs: Jobs,
    subscriptions: Subscriptions,
}

/// How a read model stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Projection"))]
pub struct ProjectionStatus {
    /// The service.
    pub service: String,
    /// Events up to here are in it.
    pub position: u64,
    /// The directory that it works on.
    pub directory: PathBuf,
    /// The one from before the last rebuild, until the next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<PathBuf>,
    /// The rebuild that is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<RebuildStatus>,
    /// Why the last rebuild came to nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_up: Option<String>,
    /// Retention has removed the app's events before this position, so a rebuild would not receive them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_before: Option<u64>,
}

/// How far a rebuild is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Rebuild"))]
pub struct RebuildStatus {
    /// The directory that is filled.
    pub directory: PathBuf,
    /// Events up to here are in it.
    pub position: u64,
    /// The newest event of the app.
    pub end: u64,
    /// Why it does not get on, if so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Why read models can't be shown.
#[derive(Debug, Error)]
pub enum ProjectionError {
    /// Their app can't be read.
    #[error(transparent)]
    App(#[from] AppReadError),
    /// Their subscriptions can't.
    #[error(transparent)]
    Subscription(#[from] SubscriptionError),
}

impl Projections {
    /// Those of the apps that `jobs` knows.
    #[must_use]
    pub fn new(jobs: Jobs, subscriptions: Subscriptions) -> Self {
        Self { jobs, subscriptions }
    }

    /// The read models of an app by name.
    ///
    /// # Errors
    /// When there is no such app, or the store fails.
    pub async fn list(&self, app: &str) -> Result<Vec<ProjectionStatus>, ProjectionError> {
        let (status, record) = (self.jobs.status(app).await?, self.jobs.app(app).await?);
        let mut projections = Vec::new();
        for service in &status.services {
            let spec = record.services.get(&service.name).filter(|spec| spec.data.is_some());
            let Some(spec) = spec else { continue };
            let targets_service = |item: &&Subscription| {
                item.to.as_ref().is_some_and(|to| to.service == service.name)
            };
            let feeds: Vec<&Subscription> =
                record.subscriptions.values().filter(targets_service).collect();
            if feeds.is_empty() {
                continue;
            }
            projections.push(self.status(&record, service, spec, &feeds).await?);
        }
        Ok(projections)
    }

    async fn status(
        &self,
        app: &App,
        service: &ServiceStatus,
        spec: &Service,
        feeds: &[&Subscription],
    ) -> Result<ProjectionStatus, ProjectionError> {
        let directories = &service.directories;
        let path = |number| spec.numbered_data_dir(0, number).unwrap_or_default();
        let position = min_position(
            &self.subscription_statuses(app, feeds.iter().map(|item| (*item).clone())).await?,
        );
        let rebuild = match directories.next {
            None => None,
            Some(next) => {
                let rebuilding = feeds.iter().map(|item| rebuild_spec(item, next, None));
                let rebuilding = self.subscription_statuses(app, rebuilding).await?;
                let (position, end) = (
                    min_position(&rebuilding),
                    rebuilding.iter().map(|item| item.position + item.lag).max(),
                );
                let reason = stall_reason(instance_wait_reason(service, next), &rebuilding);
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

    /// The position of the app's oldest event, if retention has removed earlier ones.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn removed_before(&self, app: &str) -> Result<Option<u64>, SubscriptionError> {
        let keyspace = self.subscriptions.keyspaces().get_or_create(app).await?;
        Ok(oldest_retained(&*self.subscriptions.store, keyspace).await?.map(Position::get))
    }

    /// Like [`Subscriptions::skip`], for the running rebuild of the service that `spec` delivers to.
    ///
    /// # Errors
    /// When no rebuild is running, no such event blocks it, or the store fails.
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

    /// Begins to rebuild a read model of this `node`, from the first event that is kept.
    ///
    /// # Errors
    /// When that service can't be rebuilt, or not now, or the store fails.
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
    subscriptions.iter().map(|item| item.position).min().unwrap_or_default()
}

/// Why the instance that fills the directory takes no events.
fn instance_wait_reason(service: &ServiceStatus, directory: u32) -> Option<String> {
    if service.desired != JobState::Run {
        return Some("the service is stopped".to_owned());
    }
    let rebuilding = service.instances.iter().filter(|item| item.instance.directory == directory);
    let Some(newest) = rebuilding.max_by_key(|item| item.instance.serial()) else {
        return Some("its instance is about to start".to_owned());
    };
    let (instance, status) = (&newest.instance, newest.status.as_ref());
    if status.is_some_and(|status| status.standby.is_some()) {
        return None;
    }
    let reason = status.and_then(|status| status.reason.clone());
    let reason = reason
        .or_else(|| (!instance.wait_reasons.is_empty()).then(|| instance.wait_reasons.join("; ")));
    Some(reason.map_or_else(
        || format!("{} starts", instance.id),
        |reason| format!("{}: {reason}", instance.id),
    ))
}

/// Why a rebuild makes no progress, and how to skip the event that blocks it. That event may also be the cause of
/// `waits`, by crashing the instance.
fn stall_reason(wait_reason: Option<String>, rebuilding: &[SubscriptionStatus]) -> Option<String> {
    let blocked = rebuilding.iter().filter_map(|item| Some((&item.name, item.blocked.as_ref()?)));
    let Some((name, blocked)) = blocked.min_by_key(|(_, item)| item.position.is_none()) else {
        return wait_reason;
    };
    let reason = wait_reason.unwrap_or_else(|| blocked.reason.clone());
    let Some(position) = blocked.position else { return Some(reason) };
    let name = base_name(name);
    Some(format!("{reason}; `synod subscription skip {name} --rebuild` skips event {position}"))
}

//! The client API for managing apps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::list;
use synod_keyspace::Error as KeyspaceError;
use synod_placement::{DataDirectories, Job, JobState};
use synod_spec::App;
use synod_store::{
    BoxFuture, Compare, CompareOp, Consistency, Error as StoreError, KeyCheck, KeyRange, Op, Put,
    RangeRequest, Revision, SYNOD, Store, Txn,
};

use crate::format;
use crate::keys::{self, CorruptValueError};
use crate::mirror::{JobsMirror, MirrorScope, MirroredApp, Versioned};
use crate::plan::ApplyPlan;
use crate::retained_directories::RetainedDirectories;
use crate::version::version;
use crate::{
    AppChangeError, AppFingerprints, AppOverview, AppReadError, AppRecord, AppState, AppStatus,
    ApplyError, ApplyParams, CallerEnvironment, NotFoundError, ReleaseContext, StatusWatch,
};

pub use prepare::{JobValues, PreparedApply, PreparedRebind, RunningApps};

mod daemons;
mod diff;
mod mesh_support;
mod node_formats;
mod prepare;
mod rebuild;
mod rollout_start;
mod service_commands;

/// The number of attempts for an operation that conflicts with concurrent writes.
const MAX_ATTEMPTS: usize = 16;

/// Plans, applies, stops and inspects apps. Caches nothing, and is cheap to clone.
///
/// Each change is one transaction, conditional on the state that it read. It only writes the
/// desired state. [`ControlLoop`](crate::ControlLoop) and the agents carry it out, and
/// [`Jobs::watch_status`] reports the progress.
#[derive(Clone)]
pub struct Jobs {
    store: Arc<dyn Store>,
    caller: Option<Arc<dyn CallerEnvironment>>,
    /// The node on which apps are applied, if there is no caller to name it.
    node: Option<Arc<str>>,
}

impl Jobs {
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store, caller: None, node: None }
    }

    /// Returns a handle whose applies give instances the caller's environment instead of the
    /// daemon's.
    #[must_use]
    pub fn with_caller(&self, caller: Arc<dyn CallerEnvironment>) -> Self {
        Self { store: self.store.clone(), caller: Some(caller), node: None }
    }

    /// Returns a handle for a request that `node` received without an environment. A new app runs
    /// on that node, with its daemon's environment; an existing app stays on its node.
    #[must_use]
    pub fn on_node(&self, node: &str) -> Self {
        Self { store: self.store.clone(), caller: None, node: Some(node.into()) }
    }

    /// Returns the changes that [`Jobs::apply`] would make.
    ///
    /// # Errors
    /// Fails if the app's name belongs to another manifest, its data is on another node, or the
    /// store fails.
    pub async fn plan(&self, apply: &ApplyParams) -> Result<ApplyPlan, ApplyError> {
        Ok(self.prepare_apply(apply, &BTreeMap::new(), &ReleaseContext::default()).await?.plan)
    }

    /// Makes the manifest the app's desired state. Unchanged services are not touched.
    ///
    /// Starts stopped services, and cancels a removal of the app that is in progress. Binds no
    /// configurations or secrets: `synod-deploy` does that with [`Jobs::prepare_apply`].
    ///
    /// Cancel safety: if the future is dropped, the change may or may not have committed.
    ///
    /// # Errors
    /// Fails if the app's name belongs to another manifest, its data is on another node, or the
    /// store fails.
    pub fn apply<'a>(
        &'a self,
        apply: &'a ApplyParams,
    ) -> BoxFuture<'a, Result<ApplyPlan, ApplyError>> {
        Box::pin(async move {
            for _ in 0..MAX_ATTEMPTS {
                let prepared =
                    self.prepare_apply(apply, &BTreeMap::new(), &ReleaseContext::default()).await?;
                self.save_environments(&prepared).await?;
                match self.commit(prepared.txn).await {
                    Ok(true) => return Ok(prepared.plan),
                    Ok(false) => {}
                    Err(StoreError::Rejected(KeyspaceError::TooManyOps { max })) => {
                        return Err(ApplyError::TooLarge { app: apply.app.name.clone(), max });
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            Err(ApplyError::Conflict { app: apply.app.name.clone() })
        })
    }

    /// Takes the app down: its services stop in reverse dependency order, and then its keys are
    /// deleted. Returns immediately. [`StatusWatch`] yields `None` once the app is gone.
    ///
    /// # Errors
    /// Fails if the app is not found or the store fails.
    pub async fn down(&self, app: &str) -> Result<(), AppChangeError> {
        self.update(app, |record, jobs| {
            record.state = AppState::Remove;
            for job in jobs {
                job.state = JobState::Remove;
                job.runs.cancel_all("the app was taken down");
            }
            Ok(())
        })
        .await
    }

    /// Replaces the instances of a service, or of all services that are not stopped, without
    /// backoff. Returns the names of the services.
    ///
    /// # Errors
    /// Fails if the app or service is not found, the app is being taken down, or the store fails.
    pub async fn restart(
        &self,
        app: &str,
        service: Option<&str>,
    ) -> Result<Vec<String>, AppChangeError> {
        self.restart_with_files(app, service, &AppFingerprints::default()).await
    }

    /// Like [`Jobs::restart`], but also records the current file fingerprints. Otherwise the next
    /// [`Jobs::apply`] would restart the instances again for edits that they already include.
    ///
    /// # Errors
    /// Fails like [`Jobs::restart`].
    pub async fn restart_with_files(
        &self,
        app: &str,
        service: Option<&str>,
        files: &AppFingerprints,
    ) -> Result<Vec<String>, AppChangeError> {
        let mut restarted = Vec::new();
        self.update(app, |record, jobs| {
            restarted.clear();
            ensure_not_removing(record)?;
            let named = service.map(|name| find_job(jobs, name)).transpose()?;
            for (index, job) in jobs.iter_mut().enumerate() {
                let is_selected = match named {
                    Some(named) => named == index,
                    None => job.state == JobState::Run,
                };
                if is_selected {
                    if job.stable.is_some() {
                        service_commands::restart_in_rollout(job)?;
                    } else {
                        job.restart_nonce += 1;
                        job.manual_restart_nonce = job.restart_nonce;
                        job.rollout = None;
                        refresh_fingerprints(job, record, files)?;
                    }
                    job.state = JobState::Run;
                    restarted.push(job.spec.name.clone());
                }
            }
            Ok(())
        })
        .await?;
        Ok(restarted)
    }

    /// Stops a service. It stays stopped until it is restarted or its app is applied again.
    ///
    /// # Errors
    /// Fails if the app or service is not found, the app is being taken down, or the store fails.
    pub async fn stop(&self, app: &str, service: &str) -> Result<(), AppChangeError> {
        self.update(app, |record, jobs| {
            ensure_not_removing(record)?;
            let index = find_job(jobs, service)?;
            jobs[index].state = JobState::Stop;
            jobs[index].runs.cancel_all("the task was stopped");
            Ok(())
        })
        .await
    }

    /// Lists all apps, sorted by name.
    ///
    /// # Errors
    /// Fails if the store fails or a value is unreadable.
    pub fn apps(&self) -> BoxFuture<'_, Result<Vec<AppOverview>, AppReadError>> {
        Box::pin(async move {
            let mirror = JobsMirror::load(&*self.store, MirrorScope::All).await?;
            let mut apps = Vec::new();
            for (name, state) in &mirror.apps {
                match mirror.app(name) {
                    Ok(_) => {}
                    // Ignore leftover keys without an app record.
                    Err(AppReadError::NotFound(_)) => continue,
                    Err(error) => return Err(error),
                }
                apps.extend(state.record.iter().map(|record| state.overview(&record.value)));
            }
            Ok(apps)
        })
    }

    /// Returns an app's status.
    ///
    /// # Errors
    /// Fails if the app is not found, the store fails, or a value is unreadable.
    pub fn status<'a>(&'a self, app: &'a str) -> BoxFuture<'a, Result<AppStatus, AppReadError>> {
        Box::pin(async move {
            let snapshot = self.read(app).await?;
            match &snapshot.state.record {
                Some(record) => Ok(snapshot.state.status(&record.value, snapshot.revision)),
                None => Err(self.not_found(app).await?.into()),
            }
        })
    }

    /// Returns the last applied manifest of an app.
    ///
    /// # Errors
    /// Fails if the app is not found, the store fails, or the value is unreadable.
    pub fn app<'a>(&'a self, app: &'a str) -> BoxFuture<'a, Result<App, AppReadError>> {
        Box::pin(async move {
            let range = KeyRange::key(keys::app(app));
            let listed = list(&*self.store, SYNOD, &[range]).await?;
            match listed.kvs.first() {
                Some(kv) => Ok(keys::decode::<AppRecord>(kv)?.app),
                None => Err(self.not_found(app).await?.into()),
            }
        })
    }

    /// Returns an app's record and its jobs, the last written first. Leaves out the jobs that are
    /// being removed, and returns `None` if the app is down or being taken down.
    ///
    /// # Errors
    /// Fails if the store fails or a value is unreadable.
    pub async fn running_jobs(
        &self,
        app: &str,
    ) -> Result<Option<(AppRecord, Vec<Job>)>, AppReadError> {
        let state = self.read(app).await?.state;
        let jobs = state.jobs.values().filter(|job| job.value.state != JobState::Remove);
        let mut jobs: Vec<_> = jobs.collect();
        jobs.sort_by_key(|job| std::cmp::Reverse(job.revision));
        let jobs = jobs.into_iter().map(|job| (*job.value).clone()).collect();
        let record = state.record.filter(|record| record.value.state == AppState::Run);
        Ok(record.map(|record| ((*record.value).clone(), jobs)))
    }

    /// Returns the revision at which the app's record last changed.
    ///
    /// # Errors
    /// Fails if the app is not found or the store fails.
    pub async fn app_revision(&self, app: &str) -> Result<Revision, AppReadError> {
        let mut request = RangeRequest::new(SYNOD, KeyRange::key(keys::app(app)));
        request.keys_only = true;
        let found = self.store.range(request, Consistency::Linearizable).await?;
        match found.kvs.first() {
            Some(kv) => Ok(kv.mod_revision),
            None => Err(self.not_found(app).await?.into()),
        }
    }

    /// Watches the status of an app, which need not exist yet.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub fn watch_status<'a>(
        &'a self,
        app: &'a str,
    ) -> BoxFuture<'a, Result<StatusWatch, AppReadError>> {
        Box::pin(async move { StatusWatch::open(self.store.clone(), app).await })
    }

    async fn read(&self, app: &str) -> Result<AppSnapshot, AppReadError> {
        let mut mirror = JobsMirror::load(&*self.store, MirrorScope::App(app)).await?;
        let state = mirror.apps.remove(app).unwrap_or_default();
        if let Some(corrupt) = state.corrupt.values().next() {
            return Err(corrupt.clone().into());
        }
        Ok(AppSnapshot { state, revision: mirror.revision, directories: BTreeMap::new() })
    }

    /// Like `read`, but also loads the existing data directories of services that have no job yet.
    async fn read_for_apply(&self, apply: &ApplyParams) -> Result<AppSnapshot, AppReadError> {
        let name = &apply.app.name;
        let mut snapshot = self.read(name).await?;
        let has_job = |service: &str| snapshot.state.jobs.contains_key(service);
        let new = apply.app.services.values().filter(|spec| !has_job(&spec.name));
        for spec in new.filter(|spec| spec.data.is_some()) {
            // A task works on the directory of the service that it prepares.
            let shares = |job: &&Versioned<Job>| job.value.spec.data == spec.data;
            if let Some(owner) = snapshot.state.jobs.values().find(shares) {
                let DataDirectories { current, newest, .. } = owner.value.directories;
                let shared = DataDirectories { current, newest, ..DataDirectories::default() };
                snapshot.directories.insert(spec.name.clone(), shared);
                continue;
            }
            let range = KeyRange::key(keys::directories(name, &spec.name));
            let listed = list(&*self.store, SYNOD, &[range]).await?;
            if let Some(kv) = listed.kvs.first() {
                let retained: RetainedDirectories = keys::decode(kv)?;
                snapshot.directories.insert(spec.name.clone(), retained.restore_for(spec));
            }
        }
        Ok(snapshot)
    }

    /// Builds the error for a missing app, with the closest existing name.
    async fn not_found(&self, app: &str) -> Result<NotFoundError, StoreError> {
        let mirror = JobsMirror::load(&*self.store, MirrorScope::All).await?;
        let apps = mirror.apps.iter().filter(|(_, state)| state.record.is_some());
        Ok(NotFoundError::new("app", app, apps.map(|(name, _)| name)))
    }

    /// Edits the record and the jobs of an existing app, and retries on conflicts.
    async fn update(
        &self,
        app: &str,
        mut edit: impl FnMut(&mut AppRecord, &mut [Job]) -> Result<(), AppChangeError>,
    ) -> Result<(), AppChangeError> {
        for _ in 0..MAX_ATTEMPTS {
            let snapshot = self.read(app).await?;
            let Some(old) = &snapshot.state.record else {
                return Err(self.not_found(app).await?.into());
            };
            let mut record = (*old.value).clone();
            let old_jobs = snapshot.state.jobs.values();
            let mut jobs: Vec<Job> = old_jobs.map(|job| (*job.value).clone()).collect();
            edit(&mut record, &mut jobs)?;
            let mut change = AppTxn::new(app, &snapshot);
            if record != *old.value {
                change.put(keys::app(app), &record)?;
            }
            for (job, old) in jobs.iter().zip(snapshot.state.jobs.values()) {
                if *job != *old.value {
                    change.put(keys::job(app, &job.spec.name), job)?;
                }
            }
            if self.commit(change.into()).await? {
                return Ok(());
            }
        }
        Err(AppChangeError::Conflict { app: app.to_owned() })
    }

    /// Commits the transaction. Returns false after a conflict.
    async fn commit(&self, txn: Txn) -> Result<bool, StoreError> {
        if txn.then.is_empty() {
            return Ok(true);
        }
        Ok(self.store.txn(txn).await?.succeeded)
    }
}

/// An app's stored state at one revision.
struct AppSnapshot {
    state: MirroredApp,
    revision: Revision,
    /// The data directories of services without a job, by service name.
    directories: BTreeMap<String, DataDirectories>,
}

/// A transaction that commits only if the app is unchanged since a snapshot.
#[derive(Default)]
struct AppTxn {
    compares: Vec<Compare>,
    puts: Vec<Op>,
}

impl AppTxn {
    fn new(app: &str, snapshot: &AppSnapshot) -> Self {
        let record = snapshot.state.record.as_ref().map_or(Revision::ZERO, |r| r.revision);
        let mut compares = vec![unchanged_condition(keys::app(app), record)];
        // Adding a job also changes the record, so its revision covers new jobs.
        for (service, job) in &snapshot.state.jobs {
            compares.push(unchanged_condition(keys::job(app, service), job.revision));
        }
        Self { compares, puts: Vec::new() }
    }

    fn put<T: format::StoredValue>(
        &mut self,
        key: String,
        value: &T,
    ) -> Result<(), CorruptValueError> {
        let value = keys::encode(&key, value)?;
        self.puts.push(Op::Put(Put::new(SYNOD, key, value)));
        Ok(())
    }
}

impl From<AppTxn> for Txn {
    fn from(change: AppTxn) -> Self {
        Self { compares: change.compares, then: change.puts, otherwise: Vec::new() }
    }
}

/// Returns the condition that a key was last written at `revision`. Zero means that the key is
/// absent.
#[must_use]
pub fn unchanged_condition(key: String, revision: Revision) -> Compare {
    let check = KeyCheck::ModRevision(CompareOp::Equal, revision);
    Compare { keyspace: SYNOD, range: KeyRange::key(key), check }
}

/// Refreshes the fingerprints that were already recorded for the job.
fn refresh_fingerprints(
    job: &mut Job,
    record: &mut AppRecord,
    files: &AppFingerprints,
) -> Result<(), CorruptValueError> {
    let name = &job.spec.name;
    if let (Some(recorded), Some(current)) = (record.sources.get_mut(name), files.sources.get(name))
    {
        recorded.refresh(current);
    }
    if let (Some(recorded), Some(current)) = (record.builds.get_mut(name), files.builds.get(name)) {
        recorded.clone_from(current);
        job.version = version(&job.spec, Some(current), job.values_digest.as_deref())?;
    }
    Ok(())
}

fn ensure_not_removing(record: &AppRecord) -> Result<(), AppChangeError> {
    match record.state {
        AppState::Remove => Err(AppChangeError::Removing { app: record.app.name.clone() }),
        AppState::Run => Ok(()),
    }
}

/// Returns the index of a service's job. A job that is being removed counts as missing.
fn find_job(jobs: &[Job], service: &str) -> Result<usize, NotFoundError> {
    let is_selected = |job: &Job| job.spec.name == service && job.state != JobState::Remove;
    jobs.iter().position(is_selected).ok_or_else(|| {
        let existing: BTreeSet<_> = jobs.iter().map(|job| &job.spec.name).collect();
        NotFoundError::new("service", service, existing.into_iter().filter(|name| *name != service))
    })
}

impl From<AppReadError> for ApplyError {
    fn from(error: AppReadError) -> Self {
        match error {
            AppReadError::Corrupt(error) => Self::Corrupt(error),
            AppReadError::NotFound(_) => unreachable!("apply does not require the app to exist"),
            AppReadError::Store(error) => Self::Store(error),
        }
    }
}

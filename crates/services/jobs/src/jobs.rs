//! What people and their tools do with apps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::list;
use synod_keyspace::Error as Refusal;
use synod_placement::{DataDirectories, Job, JobState};
use synod_spec::App;
use synod_store::{
    BoxFuture, Compare, CompareOp, Consistency, Error as StoreError, KeyCheck, KeyRange, Op, Put,
    RangeRequest, Revision, SYNOD, Store, Txn,
};

use crate::format;
use crate::kept_directories::KeptDirectories;
use crate::keys::{self, CorruptValueError};
use crate::mirror::{Mirror, MirroredApp, Scope, Stored};
use crate::plan::Plan;
use crate::version::version;
use crate::{
    AppOverview, AppRecord, AppState, AppStatus, Apply, ApplyError, Caller, ChangeError, Files,
    NotFound, ReadError, StatusWatch,
};

use desire::Desire;

mod desire;
mod rebuild;

/// How often an operation starts again when others change the same app meanwhile.
const ATTEMPTS: usize = 16;

/// Plans, applies, stops and shows apps. Keeps nothing but the store; cheap to clone.
///
/// Each operation is one transaction that compares what it was reckoned from. It says what should
/// be; [`Loop`](crate::Loop) and the agents make it so, and [`Jobs::watch_status`] tells when.
#[derive(Clone)]
pub struct Jobs {
    store: Arc<dyn Store>,
    caller: Option<Arc<dyn Caller>>,
    /// The node on which apps are applied, if there is no caller to name it.
    node: Option<Arc<str>>,
}

impl Jobs {
    /// Works on `store`.
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store, caller: None, node: None }
    }

    /// The same for somebody whose surroundings instances shall find, too. Without, they find those of
    /// the daemon that starts them.
    #[must_use]
    pub fn called_by(&self, caller: Arc<dyn Caller>) -> Self {
        Self { store: self.store.clone(), caller: Some(caller), node: None }
    }

    /// The same for a request without surroundings that `node` received. A new app runs on that node, with its
    /// daemon's environment; an existing app stays on its node.
    #[must_use]
    pub fn on_node(&self, node: &str) -> Self {
        Self { store: self.store.clone(), caller: None, node: Some(node.into()) }
    }

    /// What [`Jobs::apply`] would change now.
    ///
    /// # Errors
    /// When the app's name belongs to another manifest, its data is on another node, or the store fails.
    pub async fn plan(&self, apply: &Apply) -> Result<Plan, ApplyError> {
        let found = self.read_for(apply).await?;
        Ok(Desire::new(apply, &found, self.caller.as_deref(), self.node.as_deref())?.plan)
    }

    /// Makes the manifest the app's truth. Services that did not change are not touched.
    ///
    /// A service that was stopped is started, and an app that is being taken down stays.
    ///
    /// Cancel safety: when dropped, it may or may not have happened.
    ///
    /// # Errors
    /// When the app's name belongs to another manifest, its data is on another node, or the store fails.
    pub fn apply<'a>(&'a self, apply: &'a Apply) -> BoxFuture<'a, Result<Plan, ApplyError>> {
        Box::pin(async move {
            for _ in 0..ATTEMPTS {
                let found = self.read_for(apply).await?;
                let desire =
                    Desire::new(apply, &found, self.caller.as_deref(), self.node.as_deref())?;
                self.keep_surroundings(&desire).await?;
                let mut change = Change::of(&apply.app.name, &found);
                if let Some(record) = &desire.record {
                    change.put(keys::app(&apply.app.name), record)?;
                }
                for job in &desire.jobs {
                    change.put(keys::job(&job.app, &job.spec.name), job)?;
                }
                for (instance, revision) in &desire.instances {
                    let key = keys::instance(&instance.app, &instance.id);
                    change.compares.push(unchanged(key.clone(), *revision));
                    change.put(key, instance)?;
                }
                match self.commit(change).await {
                    Ok(true) => return Ok(desire.plan),
                    Ok(false) => {}
                    Err(StoreError::Rejected(Refusal::TooManyOps { max })) => {
                        return Err(ApplyError::TooLarge { app: apply.app.name.clone(), max });
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            Err(ApplyError::Conflict { app: apply.app.name.clone() })
        })
    }

    /// Takes the app down: its services stop, those that others need last, and then all that is
    /// kept of it is deleted. Returns at once; [`StatusWatch`] yields `None` when it is done.
    ///
    /// # Errors
    /// When there is no such app, or the store fails.
    pub async fn down(&self, app: &str) -> Result<(), ChangeError> {
        self.change(app, |record, jobs| {
            record.state = AppState::Remove;
            jobs.iter_mut().for_each(|job| job.state = JobState::Remove);
            Ok(())
        })
        .await
    }

    /// Replaces the instances of a service, or of all that are not stopped, by new ones, without
    /// any back-off. Returns the services.
    ///
    /// # Errors
    /// When there is no such app or service, the app is being taken down, or the store fails.
    pub async fn restart(
        &self,
        app: &str,
        service: Option<&str>,
    ) -> Result<Vec<String>, ChangeError> {
        self.restart_from(app, service, &Files::default()).await
    }

    /// The same where the files are known that the new instances run from: else the next [`Jobs::apply`] would
    /// take those that were edited before for a reason to replace them once more.
    ///
    /// # Errors
    /// As [`Jobs::restart`].
    pub async fn restart_from(
        &self,
        app: &str,
        service: Option<&str>,
        files: &Files,
    ) -> Result<Vec<String>, ChangeError> {
        let mut restarted = Vec::new();
        self.change(app, |record, jobs| {
            restarted.clear();
            stays(record)?;
            let named = service.map(|name| find(jobs, name)).transpose()?;
            for (index, job) in jobs.iter_mut().enumerate() {
                let is_meant = match named {
                    Some(named) => named == index,
                    None => job.state == JobState::Run,
                };
                if is_meant {
                    job.restart_nonce += 1;
                    job.manual_restart_nonce = job.restart_nonce;
                    job.state = JobState::Run;
                    run_from(job, record, files)?;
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
    /// When there is no such app or service, the app is being taken down, or the store fails.
    pub async fn stop(&self, app: &str, service: &str) -> Result<(), ChangeError> {
        self.change(app, |record, jobs| {
            stays(record)?;
            let index = find(jobs, service)?;
            jobs[index].state = JobState::Stop;
            Ok(())
        })
        .await
    }

    /// All apps by name.
    ///
    /// # Errors
    /// When the store fails, or a value in it cannot be read.
    pub fn apps(&self) -> BoxFuture<'_, Result<Vec<AppOverview>, ReadError>> {
        Box::pin(async move {
            let mirror = Mirror::load(&*self.store, Scope::All).await?;
            let mut apps = Vec::new();
            for (name, state) in &mirror.apps {
                match mirror.app(name) {
                    Ok(_) => {}
                    // Leftovers without a record are no app.
                    Err(ReadError::NotFound(_)) => continue,
                    Err(error) => return Err(error),
                }
                apps.extend(state.record.iter().map(|record| state.overview(&record.value)));
            }
            Ok(apps)
        })
    }

    /// How an app stands.
    ///
    /// # Errors
    /// When there is no such app, the store fails, or a value in it cannot be read.
    pub fn status<'a>(&'a self, app: &'a str) -> BoxFuture<'a, Result<AppStatus, ReadError>> {
        Box::pin(async move {
            let state = self.read(app).await?;
            match &state.found.record {
                Some(record) => Ok(state.found.status(&record.value, state.revision)),
                None => Err(self.not_found(app).await?.into()),
            }
        })
    }

    /// What an app's manifest said when it was last applied.
    ///
    /// # Errors
    /// When there is no such app, the store fails, or a value in it cannot be read.
    pub fn app<'a>(&'a self, app: &'a str) -> BoxFuture<'a, Result<App, ReadError>> {
        Box::pin(async move {
            let range = KeyRange::key(keys::app(app));
            let listed = list(&*self.store, SYNOD, &[range]).await?;
            match listed.kvs.first() {
                Some(kv) => Ok(keys::decode::<AppRecord>(kv)?.app),
                None => Err(self.not_found(app).await?.into()),
            }
        })
    }

    /// The version of what an app's manifest said when it was last applied.
    ///
    /// # Errors
    /// When there is no such app, or the store fails.
    pub async fn version(&self, app: &str) -> Result<Revision, ReadError> {
        let mut request = RangeRequest::new(SYNOD, KeyRange::key(keys::app(app)));
        request.keys_only = true;
        let found = self.store.range(request, Consistency::Linearizable).await?;
        match found.kvs.first() {
            Some(kv) => Ok(kv.mod_revision),
            None => Err(self.not_found(app).await?.into()),
        }
    }

    /// Follows how an app stands. There need not be such an app yet.
    ///
    /// # Errors
    /// When the store fails.
    pub fn watch_status<'a>(
        &'a self,
        app: &'a str,
    ) -> BoxFuture<'a, Result<StatusWatch, ReadError>> {
        Box::pin(async move { StatusWatch::open(self.store.clone(), app).await })
    }

    async fn read(&self, app: &str) -> Result<Snapshot, ReadError> {
        let mut mirror = Mirror::load(&*self.store, Scope::App(app)).await?;
        let found = mirror.apps.remove(app).unwrap_or_default();
        if let Some(corrupt) = found.corrupt.values().next() {
            return Err(corrupt.clone().into());
        }
        Ok(Snapshot { found, revision: mirror.revision, directories: BTreeMap::new() })
    }

    /// The same with the directories that services of the app had before, if it begins anew.
    async fn read_for(&self, apply: &Apply) -> Result<Snapshot, ReadError> {
        let name = &apply.app.name;
        let mut snapshot = self.read(name).await?;
        let has_job = |service: &str| snapshot.found.jobs.contains_key(service);
        let new = apply.app.services.values().filter(|spec| !has_job(&spec.name));
        for spec in new.filter(|spec| spec.data.is_some()) {
            // A task works on the directory of the service that it prepares.
            let shares = |job: &&Stored<Job>| job.value.spec.data == spec.data;
            if let Some(owner) = snapshot.found.jobs.values().find(shares) {
                let DataDirectories { current, newest, .. } = owner.value.directories;
                let shared = DataDirectories { current, newest, ..DataDirectories::default() };
                snapshot.directories.insert(spec.name.clone(), shared);
                continue;
            }
            let range = KeyRange::key(keys::directories(name, &spec.name));
            let listed = list(&*self.store, SYNOD, &[range]).await?;
            if let Some(kv) = listed.kvs.first() {
                let kept: KeptDirectories = keys::decode(kv)?;
                snapshot.directories.insert(spec.name.clone(), kept.of(spec));
            }
        }
        Ok(snapshot)
    }

    /// That there is no such app, and which one may be meant.
    async fn not_found(&self, app: &str) -> Result<NotFound, StoreError> {
        let mirror = Mirror::load(&*self.store, Scope::All).await?;
        let apps = mirror.apps.iter().filter(|(_, state)| state.record.is_some());
        Ok(NotFound::new("app", app, apps.map(|(name, _)| name)))
    }

    /// A job may refer to surroundings only once they are there.
    async fn keep_surroundings(&self, desire: &Desire) -> Result<(), ApplyError> {
        let Some(caller) = &self.caller else { return Ok(()) };
        for caller in [&**caller, caller.with_daemon_environment()] {
            let own = Some(caller.surroundings());
            if desire.jobs.iter().any(|job| job.environment.as_ref() == own) {
                let kept = caller.keep().await;
                kept.map_err(|error| ApplyError::Unkept { reason: error.to_string() })?;
            }
        }
        Ok(())
    }

    /// Changes the record and the jobs of an app that is there.
    async fn change(
        &self,
        app: &str,
        mut edit: impl FnMut(&mut AppRecord, &mut [Job]) -> Result<(), ChangeError>,
    ) -> Result<(), ChangeError> {
        for _ in 0..ATTEMPTS {
            let snapshot = self.read(app).await?;
            let Some(old) = &snapshot.found.record else {
                return Err(self.not_found(app).await?.into());
            };
            let mut record = (*old.value).clone();
            let old_jobs = snapshot.found.jobs.values();
            let mut jobs: Vec<Job> = old_jobs.map(|job| (*job.value).clone()).collect();
            edit(&mut record, &mut jobs)?;
            let mut change = Change::of(app, &snapshot);
            if record != *old.value {
                change.put(keys::app(app), &record)?;
            }
            for (job, old) in jobs.iter().zip(snapshot.found.jobs.values()) {
                if *job != *old.value {
                    change.put(keys::job(app, &job.spec.name), job)?;
                }
            }
            if self.commit(change).await? {
                return Ok(());
            }
        }
        Err(ChangeError::Conflict { app: app.to_owned() })
    }

    /// Whether the change was made; not when others were faster.
    async fn commit(&self, change: Change) -> Result<bool, StoreError> {
        if change.puts.is_empty() {
            return Ok(true);
        }
        let txn = Txn { compares: change.compares, then: change.puts, otherwise: Vec::new() };
        Ok(self.store.txn(txn).await?.succeeded)
    }
}

/// What was found of an app, at one revision.
struct Snapshot {
    found: MirroredApp,
    revision: Revision,
    /// Those of services without a job, by name.
    directories: BTreeMap<String, DataDirectories>,
}

/// A transaction in the making: all that it was reckoned from must still be so.
struct Change {
    compares: Vec<Compare>,
    puts: Vec<Op>,
}

impl Change {
    fn of(app: &str, snapshot: &Snapshot) -> Self {
        let record = snapshot.found.record.as_ref().map_or(Revision::ZERO, |r| r.revision);
        let mut compares = vec![unchanged(keys::app(app), record)];
        // Whoever adds a job changes the record too.
        for (service, job) in &snapshot.found.jobs {
            compares.push(unchanged(keys::job(app, service), job.revision));
        }
        Self { compares, puts: Vec::new() }
    }

    fn put<T: format::Stored>(&mut self, key: String, value: &T) -> Result<(), CorruptValueError> {
        let value = keys::encode(&key, value)?;
        self.puts.push(Op::Put(Put::new(SYNOD, key, value)));
        Ok(())
    }
}

/// That a key was last written at `revision`; zero means that it is not there.
pub(crate) fn unchanged(key: String, revision: Revision) -> Compare {
    let check = KeyCheck::ModRevision(CompareOp::Equal, revision);
    Compare { keyspace: SYNOD, range: KeyRange::key(key), check }
}

/// Records the files that the job's next instances run from, as far as files were recorded.
fn run_from(job: &mut Job, record: &mut AppRecord, files: &Files) -> Result<(), CorruptValueError> {
    let name = &job.spec.name;
    if let (Some(known), Some(now)) = (record.sources.get_mut(name), files.sources.get(name)) {
        known.renew(now);
    }
    if let (Some(known), Some(now)) = (record.builds.get_mut(name), files.builds.get(name)) {
        known.clone_from(now);
        job.version = version(&job.spec, Some(now))?;
    }
    Ok(())
}

fn stays(record: &AppRecord) -> Result<(), ChangeError> {
    match record.state {
        AppState::Remove => Err(ChangeError::Removing { app: record.app.name.clone() }),
        AppState::Run => Ok(()),
    }
}

/// The service's place in the list. One that is on its way out counts as gone.
fn find(jobs: &[Job], service: &str) -> Result<usize, NotFound> {
    let is_meant = |job: &Job| job.spec.name == service && job.state != JobState::Remove;
    jobs.iter().position(is_meant).ok_or_else(|| {
        let there: BTreeSet<_> = jobs.iter().map(|job| &job.spec.name).collect();
        NotFound::new("service", service, there.into_iter().filter(|name| *name != service))
    })
}

impl From<ReadError> for ApplyError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Corrupt(error) => Self::Corrupt(error),
            ReadError::NotFound(_) => unreachable!("applying looks for nothing by name"),
            ReadError::Store(error) => Self::Store(error),
        }
    }
}

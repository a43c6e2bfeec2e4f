//! Rebuilds of read models: a second data directory is filled, and then replaces the current one.

use std::path::Path;

use synod_placement::{Job, JobState};
use synod_spec::{App, Kind};
use synod_store::{Compare, Op};

use super::{AppTxn, Jobs, ensure_not_removing, find_job};
use crate::{AppChangeError, keys};

impl Jobs {
    /// Starts filling a new data directory of a service, and returns its number. `exists` checks a
    /// path on `node`, which must be the service's node.
    ///
    /// # Errors
    /// Fails if the service cannot run a second instance with its own directory, a rebuild is in
    /// progress, the app or service is not found, or the store fails.
    pub async fn start_rebuild(
        &self,
        app: &str,
        service: &str,
        node: &str,
        exists: impl Fn(&Path) -> bool,
    ) -> Result<u32, AppChangeError> {
        let mut directory = 0;
        self.update(app, |record, jobs| {
            ensure_not_removing(record)?;
            let index = find_job(jobs, service)?;
            let job = &mut jobs[index];
            let reject = |reason: String| AppChangeError::CannotRebuild {
                service: service.to_owned(),
                reason,
            };
            if let Some(reason) = rebuild_blocker(&record.app, job) {
                return Err(reject(reason));
            }
            let home = job.environment.as_ref().map(|environment| &environment.node);
            if let Some(home) = home.filter(|home| *home != node) {
                return Err(reject(format!(
                    "it runs on node {home}; run the command on that node"
                )));
            }
            let (spec, newest) = (&job.spec, job.directories.newest);
            let is_taken = |number| match spec.is_relocated() {
                // The directories may be on another node.
                true => number <= newest,
                false => spec.numbered_data_dir(0, number).is_none_or(|path| exists(&path)),
            };
            directory = job.directories.start_rebuild(is_taken).ok_or_else(|| {
                reject("a rebuild is in progress; `synod projection abort` cancels it".to_owned())
            })?;
            Ok(())
        })
        .await?;
        Ok(directory)
    }

    /// Makes a rebuild's directory the current one, atomically with `ops`. Returns false and
    /// changes nothing if `compares` fail or that rebuild is no longer in progress.
    ///
    /// # Errors
    /// Fails if the store fails or a value is unreadable.
    pub async fn finish_rebuild(
        &self,
        app: &str,
        service: &str,
        number: u32,
        (compares, ops): (Vec<Compare>, Vec<Op>),
    ) -> Result<bool, AppChangeError> {
        let snapshot = self.read(app).await?;
        let Some(old) = snapshot.state.jobs.get(service) else { return Ok(false) };
        let mut job = (*old.value).clone();
        if job.state != JobState::Run || !job.directories.finish_rebuild(number) {
            return Ok(false);
        }
        let mut change = AppTxn::new(app, &snapshot);
        change.put(keys::job(app, service), &job)?;
        change.compares.extend(compares);
        change.puts.extend(ops);
        Ok(self.commit(change.into()).await?)
    }

    /// Aborts a service's rebuild and records `reason`. Returns false if none is in progress.
    ///
    /// # Errors
    /// Fails if the app or service is not found, or the store fails.
    pub async fn abort_rebuild(
        &self,
        app: &str,
        service: &str,
        reason: &str,
    ) -> Result<bool, AppChangeError> {
        let mut was_in_progress = false;
        self.update(app, |_, jobs| {
            let index = find_job(jobs, service)?;
            was_in_progress = jobs[index].directories.abort_rebuild(reason);
            Ok(())
        })
        .await?;
        Ok(was_in_progress)
    }

    /// Marks the directory that the last rebuild replaced for deletion. Returns false if there is
    /// none.
    ///
    /// # Errors
    /// Fails if the app or service is not found, or the store fails.
    pub async fn prune_rebuild(&self, app: &str, service: &str) -> Result<bool, AppChangeError> {
        let mut was_pruned = false;
        self.update(app, |_, jobs| {
            let index = find_job(jobs, service)?;
            was_pruned = jobs[index].directories.prune().is_some();
            Ok(())
        })
        .await?;
        Ok(was_pruned)
    }
}

/// Returns the reason that the service cannot be rebuilt, with a suggested fix.
fn rebuild_blocker(app: &App, job: &Job) -> Option<String> {
    let spec = &job.spec;
    if spec.data.is_none() {
        let reason = "it has no data directory; set `data`. For rows in a shared database, see \
             docs/apps/projections.md";
        return Some(reason.to_owned());
    }
    let mut listeners =
        app.subscriptions.values().filter_map(|subscription| subscription.to.as_ref());
    if !listeners.any(|to| to.service == spec.name) {
        return Some("no subscription delivers events to it".to_owned());
    }
    if job.state != JobState::Run {
        return Some(format!("it is stopped; `synod restart {}` starts it", spec.name));
    }
    if spec.place.per_node {
        return Some("it is a daemon, and each event reaches only one of its instances".to_owned());
    }
    if spec.instances != 1 {
        let count = spec.instances;
        return Some(format!(
            "it has {count} instances, and each event reaches only one of them; set `instances = \
             1`"
        ));
    }
    if spec.owns_volume() {
        return Some(
            "two instances cannot both own its volumes; keep its files in `data`".to_owned(),
        );
    }
    if let Some(port) = spec.fixed_host_ports().next() {
        return Some(format!("two instances cannot both have port {port}; write \"auto\" for it"));
    }
    let mut tasks = app.services.values().filter(|other| other.kind == Kind::Task);
    let task = tasks.find(|task| task.data.is_some() && task.data == spec.data)?;
    let name = &task.name;
    Some(format!("task {name} prepares its directory, and runs only once; let the service do that"))
}

//! Rebuilds: another directory of a service is filled, and then takes the place of the current one.

use std::path::Path;

use synod_placement::{Job, JobState};
use synod_spec::{App, Kind};
use synod_store::{Compare, Op};

use super::{AppTxn, Jobs, ensure_not_removing, find_job};
use crate::{AppChangeError, keys};

impl Jobs {
    /// Begins to fill another directory of a service beside the current one, and returns its number. `is_there` says
    /// whether something lies at a path of `node`, which has to be the one where the service runs.
    ///
    /// # Errors
    /// When the service can't have two instances that own different directories, a rebuild is under way, there is
    /// no such app or service, or the store fails.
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
                return Err(reject(format!("it runs on node {home}; ask the daemon there")));
            }
            let spec = &job.spec;
            let is_taken =
                |number| spec.numbered_data_dir(0, number).is_none_or(|path| exists(&path));
            directory = job.directories.start_rebuild(is_taken).ok_or_else(|| {
                reject("a rebuild is under way; `synod projection abort` ends it".to_owned())
            })?;
            Ok(())
        })
        .await?;
        Ok(directory)
    }

    /// Makes the directory of a rebuild the current one, in one transaction with `ops`. `false` when `compares` do
    /// not hold, or that rebuild is not under way any more: nothing was done then.
    ///
    /// # Errors
    /// When there is no such app or service, or the store fails.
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
        Ok(self.commit(change).await?)
    }

    /// Ends the rebuild of a service, and keeps `why`. `false` when none is under way.
    ///
    /// # Errors
    /// When there is no such app or service, or the store fails.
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

    /// Has the directory deleted that was current before the last rebuild. `false` when there is none.
    ///
    /// # Errors
    /// When there is no such app or service, or the store fails.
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

/// Why no second instance of the service can fill another directory, and what to do about it.
fn rebuild_blocker(app: &App, job: &Job) -> Option<String> {
    let spec = &job.spec;
    if spec.data.is_none() {
        let reason = "it keeps nothing; name its directory in `data`. For rows in a shared database, see docs/projections.md";
        return Some(reason.to_owned());
    }
    let mut listeners =
        app.subscriptions.values().filter_map(|subscription| subscription.to.as_ref());
    if !listeners.any(|to| to.service == spec.name) {
        return Some("no subscription delivers events to it, to make anything of".to_owned());
    }
    if job.state != JobState::Run {
        return Some(format!("it is stopped; `synod restart {}` starts it", spec.name));
    }
    if spec.instances != 1 {
        let count = spec.instances;
        return Some(format!(
            "it has {count} instances, and each event reaches only one of them; give it one"
        ));
    }
    if let Some(port) = spec.ports.iter().find_map(|port| port.number) {
        return Some(format!("two instances cannot both have port {port}; write \"auto\" for it"));
    }
    let mut tasks = app.services.values().filter(|other| other.kind == Kind::Task);
    let task = tasks.find(|task| task.data.is_some() && task.data == spec.data)?;
    let name = &task.name;
    Some(format!("task {name} prepares its directory, and runs only once; let the service do that"))
}

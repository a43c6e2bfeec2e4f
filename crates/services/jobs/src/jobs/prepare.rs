//! Changes of jobs as transactions that the caller extends and commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_controller::list;
use synod_placement::{Bindings, Instance, Job, JobState};
use synod_store::{Compare, CompareOp, KeyCheck, KeyRange, Revision, SYNOD, Txn};

use super::diff::{AppDiff, reset_failed_instances};
use super::rollout_start::{ChangeKind, JobChange};
use super::{AppTxn, Jobs, daemons, unchanged_condition};
use crate::keys::{self, CorruptValueError};
use crate::version::version;
use crate::{AppRecord, AppState, ApplyError, ApplyParams, ApplyPlan, MirroredApp, ReleaseContext};

/// The configurations and secrets of one job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobValues {
    pub bindings: Bindings,
    /// A digest of the values whose change replaces instances. `None` if the job has none.
    pub digest: Option<String>,
}

/// An apply that is not committed yet. Call [`Jobs::save_environments`] before committing it.
#[derive(Debug)]
pub struct PreparedApply {
    pub plan: ApplyPlan,
    pub txn: Txn,
    /// The app's record after the apply.
    pub record: AppRecord,
    /// The app's record before the apply.
    pub previous: Option<Arc<AppRecord>>,
    /// Whether the manifest, a build or the desired instances change.
    pub changes_app: bool,
    /// The oldest stable release of the rollouts that the apply supersedes or undoes.
    pub stable_release: Option<u64>,
    /// The jobs that `txn` writes.
    pub jobs: Vec<Job>,
}

/// New values for an app's jobs, which are not committed yet.
#[derive(Debug)]
pub struct PreparedRebind {
    pub txn: Txn,
    /// The services that change.
    pub services: Vec<String>,
    /// As in [`PreparedApply`].
    pub stable_release: Option<u64>,
}

/// The apps that are not being taken down.
#[derive(Debug)]
pub struct RunningApps {
    pub records: BTreeMap<String, AppRecord>,
    /// The apps whose records cannot be read, by name.
    pub unreadable: BTreeMap<String, CorruptValueError>,
    /// Holds until any app is added, changed or taken down.
    pub unchanged: Compare,
}

impl Jobs {
    /// Prepares [`Jobs::apply`], with the `values` of each service that has any.
    ///
    /// # Errors
    /// Fails like [`Jobs::plan`].
    pub async fn prepare_apply(
        &self,
        apply: &ApplyParams,
        values: &BTreeMap<String, JobValues>,
        release: &ReleaseContext,
    ) -> Result<PreparedApply, ApplyError> {
        self.check_node_formats(&apply.app).await?;
        let snapshot = self.read_for_apply(apply).await?;
        let AppDiff { plan, record, jobs, instances } = AppDiff::new(
            apply,
            values,
            &snapshot,
            self.caller.as_deref(),
            self.node.as_deref(),
            release,
        )?;
        daemons::check_requirements(&*self.store, &snapshot.state, &jobs).await?;
        self.check_mesh_support(&snapshot.state, &jobs).await?;
        let old = snapshot.state.record.as_ref().map(|old| &*old.value);
        let mut change = AppTxn::new(&apply.app.name, &snapshot);
        if old != Some(&record) {
            change.put(keys::app(&apply.app.name), &record)?;
        }
        for job in &jobs {
            change.put(keys::job(&job.app, &job.spec.name), job)?;
        }
        change.put_instances(&instances)?;
        let is_redeployed = |job: &Job| {
            let old = snapshot.state.jobs.get(&job.spec.name).map(|old| &old.value);
            old.is_none_or(|old| {
                Job { environment: old.environment.clone(), ..job.clone() } != **old
            })
        };
        let changes_app = old.is_none_or(|old| old.app != record.app || old.state != record.state)
            || jobs.iter().any(is_redeployed);
        let stable_release = stable_release_of_replaced(&snapshot.state, &jobs);
        let previous = snapshot.state.record.map(|old| old.value);
        Ok(PreparedApply {
            plan,
            txn: change.into(),
            record,
            previous,
            changes_app,
            stable_release,
            jobs,
        })
    }

    /// Saves the environments that the changed jobs refer to. They must be on disk before the jobs
    /// are written.
    ///
    /// # Errors
    /// Fails if the write to disk fails.
    pub async fn save_environments(&self, prepared: &PreparedApply) -> Result<(), ApplyError> {
        let Some(caller) = &self.caller else { return Ok(()) };
        for caller in [&**caller, caller.with_daemon_environment()] {
            let reference = Some(caller.reference());
            if prepared.jobs.iter().any(|job| job.environment.as_ref() == reference) {
                let saved = caller.save().await;
                saved.map_err(|error| ApplyError::SaveEnvironment { reason: error.to_string() })?;
            }
        }
        Ok(())
    }

    /// Reads the records of all apps.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn running_apps(&self) -> Result<RunningApps, synod_store::Error> {
        let range = KeyRange::prefix(keys::APPS);
        let listed = list(&*self.store, SYNOD, std::slice::from_ref(&range)).await?;
        let (mut records, mut unreadable) = (BTreeMap::new(), BTreeMap::new());
        for kv in &listed.kvs {
            let name = kv.key.to_text_lossy().split_off(keys::APPS.len());
            match keys::decode::<AppRecord>(kv) {
                Ok(record) if record.state == AppState::Remove => {}
                Ok(record) => drop(records.insert(name, record)),
                Err(error) => drop(unreadable.insert(name, error)),
            }
        }
        // This check misses deletions, but `down` rewrites a record before it is deleted.
        let check = KeyCheck::ModRevision(CompareOp::Less, listed.revision.next());
        Ok(RunningApps {
            records,
            unreadable,
            unchanged: Compare { keyspace: SYNOD, range, check },
        })
    }

    /// Prepares the writes that give an app's jobs new `values`, and names the services that
    /// change. Stopped services stay stopped. The caller must add [`RunningApps::unchanged`].
    ///
    /// # Errors
    /// Fails if the store fails or a value is unreadable.
    pub async fn prepare_rebind(
        &self,
        record: &AppRecord,
        values: &BTreeMap<String, JobValues>,
        release: &ReleaseContext,
    ) -> Result<PreparedRebind, ApplyError> {
        let snapshot = &self.read(&record.app.name).await?;
        let state = &snapshot.state;
        let (mut change, mut jobs) = (AppTxn::default(), Vec::new());
        for (name, JobValues { bindings, digest }) in values {
            let old = state.jobs.get(name).filter(|old| old.value.bindings != *bindings);
            let Some(old) = old else { continue };
            let build = record.builds.get(name).map(String::as_str);
            let mut job = Job {
                version: version(&old.value.spec, build, digest.as_deref())?,
                bindings: bindings.clone(),
                values_digest: digest.clone(),
                ..(*old.value).clone()
            };
            let kind = ChangeKind::Values;
            JobChange { old: &old.value, snapshot, release, kind, changes_files: false }
                .update_rollout(&mut job);
            // The new values may be the fix for instances that keep failing.
            if job.state == JobState::Run && job.version == old.value.version {
                change.put_instances(&reset_failed_instances(state, name))?;
            }
            let key = keys::job(&job.app, name);
            change.compares.push(unchanged_condition(key.clone(), old.revision));
            change.put(key, &job)?;
            jobs.push(job);
        }
        Ok(PreparedRebind {
            txn: change.into(),
            stable_release: stable_release_of_replaced(state, &jobs),
            services: jobs.into_iter().map(|job| job.spec.name).collect(),
        })
    }
}

fn stable_release_of_replaced(state: &MirroredApp, jobs: &[Job]) -> Option<u64> {
    let replaced = jobs.iter().filter_map(|job| {
        let open = state.jobs.get(&job.spec.name)?.value.open_rollout()?;
        let continues = job.open_rollout().is_some_and(|new| new.id == open.id);
        open.stable_release.filter(|_| !continues || job.state == JobState::Remove)
    });
    replaced.min()
}

impl AppTxn {
    /// Writes each instance, provided that it is still at its revision.
    fn put_instances(
        &mut self,
        instances: &[(Instance, Revision)],
    ) -> Result<(), CorruptValueError> {
        for (instance, revision) in instances {
            let key = keys::instance(&instance.app, &instance.id);
            self.compares.push(unchanged_condition(key.clone(), *revision));
            self.put(key, instance)?;
        }
        Ok(())
    }
}

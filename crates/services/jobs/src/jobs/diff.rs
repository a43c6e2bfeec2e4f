//! Compares a manifest with the stored state of its app.

use std::collections::BTreeMap;

use synod_placement::{
    Bindings, CallerEnvRef, DataDirectories, Desired, Instance, Job, JobState, ObservedInstance,
    TaskRuns,
};
use synod_spec::{App, Need, Service};
use synod_store::Revision;

use super::rollout_start::{ChangeKind, JobChange};
use super::{AppSnapshot, JobValues};
use crate::caller_env::{choose_environment, ignored_variables, refresh_environment};
use crate::keys::CorruptValueError;
use crate::mirror::MirroredApp;
use crate::plan::{ApplyPlan, PlanChange, PlanRow, PlanTarget};
use crate::retained_directories::inherit_directories;
use crate::version::{changed_fields, version};
use crate::{
    AppRecord, AppState, ApplyError, ApplyParams, CallerEnvironment, ReleaseContext, Sources,
};

mod access;
mod events;
mod live_state;
mod mesh;
mod route;

/// The writes that apply a manifest, and the plan that describes them to the user.
#[derive(Debug)]
pub(super) struct AppDiff {
    pub(super) plan: ApplyPlan,
    /// The app's record after the apply.
    pub(super) record: AppRecord,
    /// The jobs that change.
    pub(super) jobs: Vec<Job>,
    /// The failed instances to retry, each with its current revision.
    pub(super) instances: Vec<(Instance, Revision)>,
}

impl AppDiff {
    pub(super) fn new(
        apply: &ApplyParams,
        values: &BTreeMap<String, JobValues>,
        snapshot: &AppSnapshot,
        caller: Option<&dyn CallerEnvironment>,
        node: Option<&str>,
        release: &ReleaseContext,
    ) -> Result<Self, ApplyError> {
        let default = node.map(|node| snapshot.state.default_environment(node));
        let target = caller.map(CallerEnvironment::reference).or(default.as_ref());
        // Check the move before the path, because the command line retries a path conflict with
        // `force`, which would skip this check.
        if let Some(target) = target.filter(|_| !apply.force) {
            snapshot.state.check_move(&apply.app, &target.node)?;
        }
        let old = snapshot.state.record.as_ref().map(|record| &*record.value);
        let checks_path = !apply.force && !apply.app.is_relocated();
        let located = old.filter(|old| checks_path && !old.app.is_relocated());
        if let Some(old) = located.filter(|old| old.app.path != apply.app.path) {
            return Err(ApplyError::PathConflict {
                app: apply.app.name.clone(),
                existing: old.app.path.clone(),
                requested: apply.app.path.clone(),
            });
        }
        if apply.on_save && old.is_none_or(|old| old.state == AppState::Remove) {
            return Err(ApplyError::TakenDown { app: apply.app.name.clone() });
        }
        let events = events::rows(&apply.app, old.map(|old| &old.app));
        let plan = ApplyPlan { app: apply.app.name.clone(), events, ..ApplyPlan::default() };
        let record = AppRecord {
            app: apply.app.clone(),
            builds: merge_builds(apply, old),
            sources: merge_sources(apply, old),
            orphan_after_ms: apply.orphan_after_ms,
            generation: old.map_or(0, |old| old.generation),
            state: AppState::Run,
            retired_rules: mesh::retired_rules(&snapshot.state, &apply.app),
        };
        let mut diff = Self { plan, record, jobs: Vec::new(), instances: Vec::new() };
        diff.diff_services(apply, values, snapshot, caller, target, release)?;
        diff.diff_routes(apply, old);
        diff.plan.notes.extend(access::notes(old.map(|old| &old.app), &apply.app));
        old.inspect(|old| mesh::add_changes(&mut diff.plan, &old.app, &apply.app));
        diff.plan.notes.extend(mesh::lockout_notes(&apply.app));
        diff.plan.notes.extend(mesh::closed_urls_note(&apply.app).filter(|_| !apply.on_save));
        // Write the record even if only jobs change, because concurrent writers detect new jobs by
        // its revision.
        if old != Some(&diff.record) || !diff.jobs.is_empty() {
            diff.record.generation += 1;
        }
        Ok(diff)
    }

    fn diff_services(
        &mut self,
        apply: &ApplyParams,
        values: &BTreeMap<String, JobValues>,
        snapshot: &AppSnapshot,
        caller: Option<&dyn CallerEnvironment>,
        target: Option<&CallerEnvRef>,
        release: &ReleaseContext,
    ) -> Result<(), CorruptValueError> {
        let existing = &snapshot.state.jobs;
        for (name, spec) in &apply.app.services {
            let build = self.record.builds.get(name).map(String::as_str);
            let values = values.get(name).cloned().unwrap_or_default();
            let old = existing.get(name);
            // A revert has no caller, so each job keeps its environment or gets another job's.
            let target = target.or_else(|| {
                release.failed_service.as_ref()?;
                old.into_iter()
                    .chain(existing.values())
                    .find_map(|job| job.value.environment.as_ref())
            });
            let (caller, target) =
                if spec.is_relocated() { (None, None) } else { (caller, target) };
            let (mut change, mut job) =
                diff_service(apply, spec, build, values, &snapshot.state, caller, target)?;
            if let (None, Some(job), Some(directories)) =
                (old, &mut job, snapshot.directories.get(name))
            {
                job.directories.clone_from(directories);
            }
            let keeps_instances = old.is_some_and(|old| {
                let new = job.as_ref().unwrap_or(&old.value);
                let identity = |job: &Job| (job.version.clone(), job.restart_nonce);
                old.value.state == JobState::Run && identity(&old.value) == identity(new)
            });
            let retried = if keeps_instances {
                reset_failed_instances(&snapshot.state, name)
            } else {
                Vec::new()
            };
            if change == PlanChange::Unchanged && !retried.is_empty() {
                change = PlanChange::Restart { reason: "retrying after a failure".to_owned() };
            }
            if let Some(old) = old.filter(|_| !retried.is_empty()) {
                job = refresh_environment(job, &old.value, caller);
                // Only new Pods end the backoff of Kubernetes.
                let status = |instance: &Instance| snapshot.state.statuses.get(&instance.id);
                if retried.iter().any(|(failed, _)| status(failed).is_some_and(|s| s.pod.is_some()))
                {
                    job.get_or_insert_with(|| (*old.value).clone()).restart_nonce += 1;
                }
            }
            if let Some(old) = old.filter(|old| keeps_instances && old.value.runs.has_last_failed())
            {
                job = refresh_environment(job, &old.value, caller).filter(|new| *new != *old.value);
            }
            if let Some(old) = old.map(|old| &*old.value) {
                let record = snapshot.state.record.as_ref().map(|record| &*record.value);
                let changes_files = changed_file(apply, record, name).is_some()
                    || record.is_some_and(|it| it.builds.get(name).map(String::as_str) != build);
                let kind = change_kind(apply, release);
                let update = JobChange { old, snapshot, release, kind, changes_files };
                let mut new = job.clone().unwrap_or_else(|| old.clone());
                live_state::plan_rollout(&update, &mut new, &mut self.plan, &mut change);
                self.plan
                    .notes
                    .extend(live_state::scaling_note(&new, spec).filter(|_| !apply.on_save));
                job = Some(new).filter(|new| job.is_some() || new != old);
            }
            if change == PlanChange::Unchanged
                && let Some(started_ms) = earliest_restart_ms(&snapshot.state, name)
            {
                self.plan.restarted_at_ms.insert(name.clone(), started_ms);
            }
            self.instances.extend(retried);
            self.push_row(PlanTarget::Service, name, change);
            self.jobs.extend(job);
        }
        for (name, old) in
            existing.iter().filter(|(name, _)| !apply.app.services.contains_key(*name))
        {
            // Skip jobs that are already being removed.
            if old.value.state != JobState::Remove {
                self.push_row(PlanTarget::Service, name, PlanChange::Remove);
                let mut job = Job { state: JobState::Remove, ..(*old.value).clone() };
                job.runs.cancel_all("the task was removed");
                self.jobs.push(job);
            }
        }
        self.plan.ignored_variables = ignored_variables(&self.jobs, existing, caller);
        self.plan.rows.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(())
    }

    fn diff_routes(&mut self, apply: &ApplyParams, old: Option<&AppRecord>) {
        let mut rows = Vec::new();
        for (name, route) in &apply.app.routes {
            rows.push((
                name,
                match old.and_then(|old| old.app.routes.get(name)) {
                    None => PlanChange::Create,
                    Some(old) if old == route => PlanChange::Unchanged,
                    Some(old) => {
                        let fields = route::changed_fields(old, route);
                        PlanChange::Update { fields, restarts: false }
                    }
                },
            ));
        }
        let old = old.iter().flat_map(|old| old.app.routes.keys());
        let removed = old.filter(|name| !apply.app.routes.contains_key(*name));
        rows.extend(removed.map(|name| (name, PlanChange::Remove)));
        rows.sort_by_key(|(name, _)| *name);
        for (name, change) in rows {
            self.push_row(PlanTarget::Route, name, change);
        }
    }

    fn push_row(&mut self, target: PlanTarget, name: &str, change: PlanChange) {
        self.plan.rows.push(PlanRow { target, name: name.to_owned(), change });
    }
}

fn change_kind(apply: &ApplyParams, release: &ReleaseContext) -> ChangeKind {
    match release.restores {
        Some(number) => ChangeKind::Restore(number),
        None if apply.on_save => ChangeKind::Save,
        None if apply.skip_canary => ChangeKind::ApplyWithoutCanary,
        None => ChangeKind::Apply,
    }
}

/// Returns the fingerprint of each service that has a build, from the request or else from the old
/// record.
fn merge_builds(apply: &ApplyParams, old: Option<&AppRecord>) -> BTreeMap<String, String> {
    let built = apply.app.services.iter().filter(|(_, spec)| spec.build.is_some());
    let fingerprint =
        |name| apply.builds.get(name).or_else(|| old.and_then(|old| old.builds.get(name))).cloned();
    built.filter_map(|(name, _)| Some((name.clone(), fingerprint(name)?))).collect()
}

/// Returns the source files of each service, from the request or else from the old record.
fn merge_sources(apply: &ApplyParams, old: Option<&AppRecord>) -> BTreeMap<String, Sources> {
    let known =
        |name| apply.sources.get(name).or_else(|| old.and_then(|old| old.sources.get(name)));
    let names = apply.app.services.keys();
    names.filter_map(|name| Some((name.clone(), known(name)?.clone()))).collect()
}

/// Returns the change to one service, and its new job if the job changes.
fn diff_service(
    apply: &ApplyParams,
    spec: &Service,
    build: Option<&str>,
    values: JobValues,
    state: &MirroredApp,
    caller: Option<&dyn CallerEnvironment>,
    target: Option<&CallerEnvRef>,
) -> Result<(PlanChange, Option<Job>), CorruptValueError> {
    let record = state.record.as_ref().map(|record| &*record.value);
    let old = state.jobs.get(&spec.name);
    let mut job = Job {
        app: apply.app.name.clone(),
        spec: spec.clone(),
        version: version(spec, build, values.digest.as_deref())?,
        restart_nonce: old.map_or(0, |old| old.value.restart_nonce),
        manual_restart_nonce: old.map_or(0, |old| old.value.manual_restart_nonce),
        state: JobState::Run,
        environment: target.cloned(),
        directories: DataDirectories::default(),
        bindings: values.bindings,
        values_digest: values.digest,
        stable: None,
        rollout: None,
        scaling: None,
        runs: TaskRuns::default(),
    };
    let Some(old) = old.map(|old| &*old.value) else {
        return Ok((PlanChange::Create, Some(job)));
    };
    live_state::inherit(&mut job, old, record.and_then(|it| it.app.services.get(&spec.name)));
    if apply.on_save && old.state == JobState::Stop {
        job.directories = inherit_directories(&job, old);
        // The user may be running the stopped service in a debugger. Keep it stopped, and store the
        // new spec for its next start.
        let is_same = old.spec == job.spec;
        job.state = JobState::Stop;
        job.environment = if is_same { old.environment.clone() } else { job.environment };
        return Ok((PlanChange::Unchanged, Some(job).filter(|job| job != old)));
    }
    let file = changed_file(apply, record, &spec.name);
    let version_changed = old.version != job.version;
    // The version covers neither source files nor other services' addresses; see `Sources`.
    let address = dependency_with_new_address(apply, record, &old.spec, spec);
    let is_outdated = file.is_some() || address.is_some();
    job.restart_nonce += u64::from(is_outdated && !version_changed);
    let changes_node = target.is_some_and(|target| state.other_node(old, &target.node).is_some());
    let env_changes = choose_environment(&mut job, old, caller, changes_node);
    job.directories = inherit_directories(&job, old);
    if *old == job {
        return Ok((PlanChange::Unchanged, None));
    }
    if *old
        == (Job {
            environment: old.environment.clone(),
            scaling: old.scaling.clone(),
            ..job.clone()
        })
    {
        // The new environment only affects future instances.
        return Ok((PlanChange::Unchanged, Some(job)));
    }
    let is_outdated = is_outdated || !env_changes.is_empty();
    let mut other_changes: Vec<String> = file.into_iter().chain(env_changes).collect();
    let mut fields = changed_fields(&old.spec, &job.spec);
    let rebound = changed_bindings(&old.bindings, &job.bindings);
    if old.values_digest != job.values_digest {
        other_changes.extend(rebound);
    } else if !version_changed && !is_outdated {
        fields.extend(rebound);
    }
    let change = match old.state {
        JobState::Remove => PlanChange::Create,
        JobState::Run if fields.is_empty() => {
            let address = address.map(|needed| format!("the address of {needed}"));
            let other_changes: Vec<String> = other_changes.into_iter().chain(address).collect();
            let is_rebuilt = other_changes.is_empty();
            let reason = format!("{} changed", other_changes.join(", "));
            PlanChange::Restart {
                reason: if is_rebuilt { "its build changed".to_owned() } else { reason },
            }
        }
        JobState::Run => {
            fields.extend(other_changes);
            // An update replaces no run of a scheduled task.
            let restarts = (version_changed || is_outdated) && spec.schedule.is_none();
            PlanChange::Update { fields, restarts }
        }
        JobState::Stop => {
            fields.extend(other_changes);
            PlanChange::Start { fields }
        }
    };
    Ok((change, Some(job)))
}

/// Names the configurations and secrets that the job keeps using, but in another version.
fn changed_bindings(old: &Bindings, new: &Bindings) -> Vec<String> {
    fn changed<T: PartialEq>(
        kind: &str,
        old: &BTreeMap<String, T>,
        new: &BTreeMap<String, T>,
    ) -> Vec<String> {
        let changed =
            new.iter().filter(|(name, new)| old.get(*name).is_some_and(|old| old != *new));
        changed.map(|(name, _)| format!("{kind} {name}")).collect()
    }
    [changed("config", &old.configs, &new.configs), changed("secret", &old.secrets, &new.secrets)]
        .concat()
}

/// Describes the source files of a service that have changed since the last apply.
fn changed_file(apply: &ApplyParams, record: Option<&AppRecord>, name: &str) -> Option<String> {
    apply.sources.get(name)?.changed_since(record?.sources.get(name)?)
}

/// Returns the first dependency whose address the running instances may lack, because they receive
/// addresses only at startup.
fn dependency_with_new_address<'a>(
    apply: &ApplyParams,
    record: Option<&AppRecord>,
    old: &Service,
    new: &'a Service,
) -> Option<&'a str> {
    let port = |app: &App, name: &str| {
        let port = app.services.get(name)?.ports.first()?;
        Some((port.name.clone(), port.protocol))
    };
    let is_new = |need: &&Need| {
        let current = port(&apply.app, &need.service);
        let was_needed = old.needs.iter().any(|old| old.service == need.service);
        let before = record.filter(|_| was_needed);
        current.is_some() && current != before.and_then(|record| port(&record.app, &need.service))
    };
    new.needs.iter().find(is_new).map(|need| need.service.as_str())
}

/// Returns the failed instances of a service with their backoff reset, so that they start
/// immediately.
pub(super) fn reset_failed_instances(
    state: &MirroredApp,
    service: &str,
) -> Vec<(Instance, Revision)> {
    let is_failing = |observed: &ObservedInstance<'_>| {
        let ObservedInstance { instance, .. } = observed;
        let has_failed = instance.failures > 0 || instance.not_before_ms > 0;
        has_failed
            && instance.run.is_none()
            && !instance.on_standby
            && !observed.is_ready()
            && !observed.is_done()
            && instance.desired != Desired::Stop
    };
    let failing = state.instances_of(service).into_iter().filter(is_failing);
    let retried = failing.filter_map(|observed| {
        let instance = observed.instance.clone();
        let revision = state.instances.get(&instance.id)?.revision;
        Some((Instance { failures: 0, not_before_ms: 0, ..instance }, revision))
    });
    retried.collect()
}

/// Returns the earliest start time of a service's automatically restarted instances that may run
/// other files than were applied.
fn earliest_restart_ms(state: &MirroredApp, service: &str) -> Option<u64> {
    let is_restarted = |observed: &ObservedInstance<'_>| {
        observed.instance.restarts > 0 && observed.instance.desired == Desired::Run
    };
    let restarted = state.instances_of(service).into_iter().filter(is_restarted);
    let statuses = restarted.filter_map(|observed| observed.status);
    statuses.filter(|status| !status.files_unchanged).filter_map(|status| status.started_ms).min()
}

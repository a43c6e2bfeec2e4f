//! What a manifest wants of an app, beside what is there.

use std::collections::BTreeMap;

use synod_placement::{
    DataDirectories, Desired, Instance, Job, JobState, ObservedInstance, Surroundings,
};
use synod_spec::{App, Need, Service};
use synod_store::Revision;

use super::Snapshot;
use crate::caller::{passed_over, surround, surround_anew};
use crate::kept_directories::succeed;
use crate::keys::CorruptValueError;
use crate::mirror::MirroredApp;
use crate::plan::{Change, Plan, Row, Target};
use crate::version::{changed, version};
use crate::{AppRecord, AppState, Apply, ApplyError, Caller, Sources};

mod events;

/// What must be written to make a manifest true, and the same for people.
#[derive(Debug)]
pub(super) struct Desire {
    pub(super) plan: Plan,
    /// The app's new record, unless it stays as it is.
    pub(super) record: Option<AppRecord>,
    /// The jobs that change.
    pub(super) jobs: Vec<Job>,
    /// The instances that are tried anew, each with the revision that it was found at.
    pub(super) instances: Vec<(Instance, Revision)>,
}

impl Desire {
    pub(super) fn new(
        apply: &Apply,
        snapshot: &Snapshot,
        caller: Option<&dyn Caller>,
        node: Option<&str>,
    ) -> Result<Self, ApplyError> {
        let default = node.map(|node| snapshot.found.default_surroundings(node));
        let target = caller.map(Caller::surroundings).or(default.as_ref());
        // Before the path is compared: the command line retries a path conflict with `force`.
        if let Some(target) = target.filter(|_| !apply.force) {
            snapshot.found.check_move(&apply.app, &target.node)?;
        }
        let old = snapshot.found.record.as_ref().map(|record| &*record.value);
        if let Some(old) = old.filter(|old| !apply.force && old.app.path != apply.app.path) {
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
        let plan = Plan {
            app: apply.app.name.clone(),
            rows: Vec::new(),
            events,
            passed_over: Vec::new(),
            started_anew: BTreeMap::new(),
            notes: Vec::new(),
        };
        let mut desire = Self { plan, record: None, jobs: Vec::new(), instances: Vec::new() };
        let builds = builds(apply, old);
        desire.services(apply, &builds, snapshot, caller, target)?;
        desire.routes(apply, old);
        desire.record(apply, builds, old);
        Ok(desire)
    }

    fn services(
        &mut self,
        apply: &Apply,
        builds: &BTreeMap<String, String>,
        snapshot: &Snapshot,
        caller: Option<&dyn Caller>,
        target: Option<&Surroundings>,
    ) -> Result<(), CorruptValueError> {
        let there = &snapshot.found.jobs;
        for (name, spec) in &apply.app.services {
            let build = builds.get(name).map(String::as_str);
            let old = there.get(name);
            let (mut change, mut job) =
                service(apply, spec, build, &snapshot.found, caller, target)?;
            if let (None, Some(job), Some(directories)) =
                (old, &mut job, snapshot.directories.get(name))
            {
                job.directories.clone_from(directories);
            }
            let stays = old.is_some_and(|old| {
                let new = job.as_ref().unwrap_or(&old.value);
                let made = |job: &Job| (job.version.clone(), job.restart_nonce);
                old.value.state == JobState::Run && made(&old.value) == made(new)
            });
            let anew = if stays { tried_anew(&snapshot.found, name) } else { Vec::new() };
            if change == Change::Unchanged && !anew.is_empty() {
                change = Change::Restart { why: "it failed, and is tried again".to_owned() };
            }
            if let Some(old) = old.filter(|_| !anew.is_empty()) {
                job = surround_anew(job, &old.value, caller);
            }
            if change == Change::Unchanged
                && let Some(started_ms) = started_anew(&snapshot.found, name)
            {
                self.plan.started_anew.insert(name.clone(), started_ms);
            }
            self.instances.extend(anew);
            self.row(Target::Service, name, change);
            self.jobs.extend(job);
        }
        for (name, old) in there.iter().filter(|(name, _)| !apply.app.services.contains_key(*name))
        {
            // On its way out already: nothing new.
            if old.value.state != JobState::Remove {
                self.row(Target::Service, name, Change::Remove);
                self.jobs.push(Job { state: JobState::Remove, ..(*old.value).clone() });
            }
        }
        self.plan.passed_over = passed_over(&self.jobs, there, caller);
        self.plan.rows.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(())
    }

    fn routes(&mut self, apply: &Apply, old: Option<&AppRecord>) {
        let mut rows = Vec::new();
        for (name, route) in &apply.app.routes {
            rows.push((
                name,
                match old.and_then(|old| old.app.routes.get(name)) {
                    None => Change::Create,
                    Some(old) if old == route => Change::Unchanged,
                    Some(old) => {
                        let fields = [
                            ("host", old.host != route.host),
                            ("path", old.path != route.path),
                            ("to", old.to != route.to),
                            ("timeout", old.timeout != route.timeout),
                        ];
                        let fields = fields.iter().filter(|(_, changed)| *changed);
                        let fields = fields.map(|(field, _)| (*field).to_owned()).collect();
                        Change::Update { fields, restarts: false }
                    }
                },
            ));
        }
        let old = old.iter().flat_map(|old| old.app.routes.keys());
        let gone = old.filter(|name| !apply.app.routes.contains_key(*name));
        rows.extend(gone.map(|name| (name, Change::Remove)));
        rows.sort_by_key(|(name, _)| *name);
        for (name, change) in rows {
            self.row(Target::Route, name, change);
        }
    }

    fn record(&mut self, apply: &Apply, builds: BTreeMap<String, String>, old: Option<&AppRecord>) {
        let mut record = AppRecord {
            app: apply.app.clone(),
            builds,
            sources: sources(apply, old),
            orphan_after_ms: apply.orphan_after_ms,
            generation: old.map_or(0, |old| old.generation),
            state: AppState::Run,
        };
        // Also when only jobs change: who adds a job must be seen to have changed the record.
        if old != Some(&record) || !self.jobs.is_empty() {
            record.generation += 1;
            self.record = Some(record);
        }
    }

    fn row(&mut self, target: Target, name: &str, change: Change) {
        self.plan.rows.push(Row { target, name: name.to_owned(), change });
    }
}

/// What is built for each service that asks for it: as said now, else as it was.
fn builds(apply: &Apply, old: Option<&AppRecord>) -> BTreeMap<String, String> {
    let built = apply.app.services.iter().filter(|(_, spec)| spec.build.is_some());
    let fingerprint =
        |name| apply.builds.get(name).or_else(|| old.and_then(|old| old.builds.get(name))).cloned();
    built.filter_map(|(name, _)| Some((name.clone(), fingerprint(name)?))).collect()
}

/// The files that each service runs from: as said now, else as they were.
fn sources(apply: &Apply, old: Option<&AppRecord>) -> BTreeMap<String, Sources> {
    let known =
        |name| apply.sources.get(name).or_else(|| old.and_then(|old| old.sources.get(name)));
    let names = apply.app.services.keys();
    names.filter_map(|name| Some((name.clone(), known(name)?.clone()))).collect()
}

/// What becomes of one service, and its job if that changes.
fn service(
    apply: &Apply,
    spec: &Service,
    build: Option<&str>,
    found: &MirroredApp,
    caller: Option<&dyn Caller>,
    target: Option<&Surroundings>,
) -> Result<(Change, Option<Job>), CorruptValueError> {
    let record = found.record.as_ref().map(|record| &*record.value);
    let old = found.jobs.get(&spec.name);
    let mut job = Job {
        app: apply.app.name.clone(),
        spec: spec.clone(),
        version: version(spec, build)?,
        restart_nonce: old.map_or(0, |old| old.value.restart_nonce),
        manual_restart_nonce: old.map_or(0, |old| old.value.manual_restart_nonce),
        state: JobState::Run,
        environment: target.cloned(),
        directories: DataDirectories::default(),
    };
    let Some(old) = old.map(|old| &*old.value) else {
        return Ok((Change::Create, Some(job)));
    };
    if apply.on_save && old.state == JobState::Stop {
        job.directories = succeed(&job, old);
        // Who stopped it may run it in a debugger. It starts later as it is known from now on.
        let is_same = old.spec == *spec;
        job.state = JobState::Stop;
        job.environment = if is_same { old.environment.clone() } else { job.environment };
        return Ok((Change::Unchanged, Some(job).filter(|job| job != old)));
    }
    let file = changed_file(apply, record, &spec.name);
    let replaces = old.version != job.version;
    // A file is no part of the version, nor is what other services are; see `Sources`.
    let address = new_address(apply, record, &old.spec, spec);
    let is_outdated = file.is_some() || address.is_some();
    job.restart_nonce += u64::from(is_outdated && !replaces);
    let moves = target.is_some_and(|target| found.other_node(old, &target.node).is_some());
    let around = surround(&mut job, old, caller, moves);
    job.directories = succeed(&job, old);
    if *old == job {
        return Ok((Change::Unchanged, None));
    }
    if *old == (Job { environment: old.environment.clone(), ..job.clone() }) {
        // Only for instances that are yet to come.
        return Ok((Change::Unchanged, Some(job)));
    }
    let is_outdated = is_outdated || !around.is_empty();
    let others: Vec<String> = file.into_iter().chain(around).collect();
    let mut fields = changed(&old.spec, spec);
    let change = match old.state {
        JobState::Remove => Change::Create,
        JobState::Run if fields.is_empty() => {
            let address = address.map(|needed| format!("the address of {needed}"));
            let others: Vec<String> = others.into_iter().chain(address).collect();
            let is_built = others.is_empty();
            let why = format!("{} changed", others.join(", "));
            Change::Restart { why: if is_built { "it was built anew".to_owned() } else { why } }
        }
        JobState::Run => {
            fields.extend(others);
            Change::Update { fields, restarts: replaces || is_outdated }
        }
        JobState::Stop => {
            fields.extend(others);
            Change::Start { fields }
        }
    };
    Ok((change, Some(job)))
}

/// The file that a service runs from and that changed since it was last applied.
fn changed_file(apply: &Apply, record: Option<&AppRecord>, name: &str) -> Option<String> {
    apply.sources.get(name)?.changed_since(record?.sources.get(name)?)
}

/// The first service that this one needs whose address its instances may not have been told, since they are
/// told those that the app had when they started.
fn new_address<'a>(
    apply: &Apply,
    record: Option<&AppRecord>,
    old: &Service,
    new: &'a Service,
) -> Option<&'a str> {
    let port = |app: &App, name: &str| {
        let port = app.services.get(name)?.ports.first()?;
        Some((port.name.clone(), port.protocol))
    };
    let is_new = |need: &&Need| {
        let now = port(&apply.app, &need.service);
        let was_needed = old.needs.iter().any(|old| old.service == need.service);
        let before = record.filter(|_| was_needed);
        now.is_some() && now != before.and_then(|record| port(&record.app, &need.service))
    };
    new.needs.iter().find(is_new).map(|need| need.service.as_str())
}

/// The instances of a service that failed and wait, as if they never had: so they start at once.
fn tried_anew(found: &MirroredApp, service: &str) -> Vec<(Instance, Revision)> {
    let is_failing = |observed: &ObservedInstance<'_>| {
        let ObservedInstance { instance, .. } = observed;
        let has_failed = instance.failures > 0 || instance.not_before_ms > 0;
        has_failed
            && !instance.on_standby
            && !observed.is_ready()
            && !observed.is_done()
            && instance.desired != Desired::Stop
    };
    let failing = found.instances_of(service).into_iter().filter(is_failing);
    let anew = failing.filter_map(|observed| {
        let instance = observed.instance.clone();
        let revision = found.instances.get(&instance.id)?.revision;
        Some((Instance { failures: 0, not_before_ms: 0, ..instance }, revision))
    });
    anew.collect()
}

/// When the first instance of a service was started of those that follow one that ended by itself, and may run from
/// other files than were applied.
fn started_anew(found: &MirroredApp, service: &str) -> Option<u64> {
    let is_anew = |observed: &ObservedInstance<'_>| {
        observed.instance.restarts > 0 && observed.instance.desired == Desired::Run
    };
    let anew = found.instances_of(service).into_iter().filter(is_anew);
    let statuses = anew.filter_map(|observed| observed.status);
    statuses.filter(|status| !status.files_unchanged).filter_map(|status| status.started_ms).min()
}

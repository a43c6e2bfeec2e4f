//! Lists and watches the instances that are assigned to a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::RangeWatcher;
use synod_placement::{Bindings, Instance, InstanceStatus, Job, JobState, ObservedInstance};
use synod_spec::Kind;
use synod_store::{Error as StoreError, KeyRange, SYNOD, Store};

use crate::mirror::JobsMirror;
use crate::{AppRecord, StatusWriter, node_filter};

/// An instance that is assigned to a node, with its job and app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub instance: Arc<Instance>,
    /// The current job, which may be newer than the instance. For a run, or a rollout's stable
    /// instance, it is that [variant](Job::variant_for).
    pub job: Arc<Job>,
    pub app: Arc<AppRecord>,
    /// The instance's stored status when the watch was opened or the assignment last changed.
    pub status: Option<InstanceStatus>,
}

impl Assignment {
    /// Whether the instance was created for the current job. If not, it is about to be replaced,
    /// and need not be started.
    #[must_use]
    pub fn is_current(&self) -> bool {
        let observed = ObservedInstance { instance: &self.instance, status: None };
        // No update replaces a run.
        observed.is_current(&self.job) || self.is_rebuilding() || self.instance.run.is_some()
    }

    /// Whether the instance is a task that is being stopped only to run its next version. The
    /// control loop stops tasks that it has not seen running, but one that has started in the
    /// meantime may finish.
    #[must_use]
    pub fn may_finish(&self) -> bool {
        let job = &self.job;
        job.spec.kind == Kind::Task
            && job.state == JobState::Run
            && job.spec.has_slot(self.instance.slot)
            && self.instance.restart_nonce >= job.manual_restart_nonce
            && !self.is_current()
    }

    /// Whether the instance fills the directory of a rebuild. It gets no requests until that
    /// directory is current.
    #[must_use]
    pub fn is_rebuilding(&self) -> bool {
        let matches_job = self.instance.version == self.job.version
            && self.instance.restart_nonce == self.job.restart_nonce;
        matches_job && self.job.directories.next == Some(self.instance.directory)
    }

    fn eq_ignoring_status(&self, other: &Self) -> bool {
        self.instance == other.instance && self.job == other.job && self.app == other.app
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "most changes are `Set`")]
pub enum AssignmentChange {
    /// The instance was deleted, and must stop if it is running.
    Removed { app: String, id: String },
    /// The instance was assigned to the node, or the instance, its job or its app changed.
    Set(Assignment),
    /// No job refers to this saved environment any more, and none ever will.
    EnvironmentUnused { environment_id: String },
    /// An unreadable app is readable again. Its processes on this node that have no assignment must
    /// stop.
    AppReadable { app: String },
    /// A job with configurations or secrets was removed, or has other secrets now.
    ValuesOutdated { app: String, service: String },
}

/// Watches the instances that are assigned to a node. Instances that still wait to start
/// (`Desired::Hold`) have no node yet.
///
/// The agent must report [`Exited`](synod_placement::Phase::Exited) for every instance that should
/// stop, even if it never started, because the control loop waits for that status.
pub struct AssignmentWatch {
    store: Arc<dyn Store>,
    node: String,
    mirror: JobsMirror,
    watcher: RangeWatcher,
    known_assignments: BTreeMap<(String, String), Assignment>,
    /// The apps that contain an unreadable value.
    unreadable_apps: BTreeSet<String>,
    /// The ids of the node's saved environments that jobs refer to.
    environment_ids: BTreeSet<String>,
    /// The bindings of the jobs that have any, by app and service.
    bindings: BTreeMap<(String, String), Bindings>,
}

impl AssignmentWatch {
    /// Returns the current assignments of `node`, and a watch for later changes.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn open(
        store: Arc<dyn Store>,
        node: &str,
    ) -> Result<(Vec<Assignment>, Self), StoreError> {
        let mut watcher = RangeWatcher::new(store.clone(), SYNOD, [KeyRange::all()]);
        let mut mirror = JobsMirror::default();
        node_filter::apply(&mut mirror, node, &watcher.try_next().await?);
        let (known, unreadable, environment_ids) = Default::default();
        let node = node.to_owned();
        let mut assignments = Self {
            store,
            node,
            mirror,
            watcher,
            known_assignments: known,
            unreadable_apps: unreadable,
            environment_ids,
            bindings: BTreeMap::new(),
        };
        assignments.bindings = assignments.read_bindings();
        assignments.known_assignments = assignments.read_assignments();
        assignments.unreadable_apps = assignments.read_unreadable();
        assignments.environment_ids = assignments.read_environment_ids();
        Ok((assignments.known_assignments.values().cloned().collect(), assignments))
    }

    /// Returns the statuses of an app's instances if the app has a value that is corrupt or from a
    /// later release. Its desired state is then unknown, and its instances must keep running.
    #[must_use]
    pub fn statuses_if_unreadable(&self, app: &str) -> Option<&BTreeMap<String, InstanceStatus>> {
        let state = self.mirror.apps.get(app).filter(|state| !state.corrupt.is_empty())?;
        Some(&state.statuses)
    }

    /// Whether a job refers to this saved environment, or an unreadable job might.
    #[must_use]
    pub fn may_need_environment(&self, environment_id: &str) -> bool {
        !self.unreadable_apps.is_empty() || self.environment_ids.contains(environment_id)
    }

    /// Waits for at least one change. After a compaction or a store outage, rereads everything and
    /// returns the difference.
    ///
    /// Changes between two calls are coalesced, and status-only changes are not reported. An app
    /// with an unreadable value keeps its assignments until it is readable again.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// Fails if the store has stopped.
    pub async fn next(&mut self) -> Result<Vec<AssignmentChange>, StoreError> {
        loop {
            match self.watcher.try_next().await {
                Ok(update) if node_filter::apply(&mut self.mirror, &self.node, &update) => {}
                Err(error @ StoreError::Stopped { .. }) => return Err(error),
                // The watcher retries after an error.
                Ok(_) | Err(_) => continue,
            }
            let changes = self.changes();
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    #[must_use]
    pub fn writer(&self) -> StatusWriter {
        StatusWriter::new(self.store.clone())
    }

    fn changes(&mut self) -> Vec<AssignmentChange> {
        let current = self.read_assignments();
        let mut changes = Vec::new();
        for (app, id) in self.known_assignments.keys().filter(|key| !current.contains_key(key)) {
            changes.push(AssignmentChange::Removed { app: app.clone(), id: id.clone() });
        }
        for (key, assignment) in &current {
            if !self
                .known_assignments
                .get(key)
                .is_some_and(|known| known.eq_ignoring_status(assignment))
            {
                changes.push(AssignmentChange::Set(assignment.clone()));
            }
        }
        self.known_assignments = current;
        let unreadable = self.read_unreadable();
        let readable = self.unreadable_apps.difference(&unreadable).cloned();
        changes.extend(readable.map(|app| AssignmentChange::AppReadable { app }));
        self.unreadable_apps = unreadable;
        if self.unreadable_apps.is_empty() {
            let needed = self.read_environment_ids();
            let unused = self.environment_ids.difference(&needed).cloned();
            changes.extend(
                unused.map(|id| AssignmentChange::EnvironmentUnused { environment_id: id }),
            );
            self.environment_ids = needed;
        }
        let bindings = self.read_bindings();
        for (key, old) in std::mem::replace(&mut self.bindings, bindings) {
            if self.bindings.get(&key).is_none_or(|new| new.secrets != old.secrets) {
                changes.push(AssignmentChange::ValuesOutdated { app: key.0, service: key.1 });
            }
        }
        changes
    }

    fn read_bindings(&self) -> BTreeMap<(String, String), Bindings> {
        let jobs = self.mirror.apps.values().flat_map(|state| state.jobs.values());
        jobs.map(|job| &job.value)
            .filter(|job| !job.bindings.is_empty())
            .map(|job| ((job.app.clone(), job.spec.name.clone()), job.bindings.clone()))
            .collect()
    }

    fn read_environment_ids(&self) -> BTreeSet<String> {
        let jobs = self.mirror.apps.values().flat_map(|state| state.jobs.values());
        let all =
            jobs.flat_map(|job| job.value.versions()).filter_map(|job| job.environment.as_ref());
        all.filter(|environment| environment.node == self.node)
            .map(|environment| environment.id.clone())
            .collect()
    }

    fn read_unreadable(&self) -> BTreeSet<String> {
        let apps = self.mirror.apps.iter().filter(|(_, state)| !state.corrupt.is_empty());
        apps.map(|(app, _)| app.clone()).collect()
    }

    fn read_assignments(&self) -> BTreeMap<(String, String), Assignment> {
        let mut current = BTreeMap::new();
        for (app, state) in &self.mirror.apps {
            if !state.corrupt.is_empty() {
                let previous = self.known_assignments.iter().filter(|((known, _), _)| known == app);
                current.extend(previous.map(|(key, assignment)| (key.clone(), assignment.clone())));
                continue;
            }
            let instances = state.instances.values().map(|instance| &instance.value);
            for instance in instances.filter(|instance| instance.node.as_ref() == Some(&self.node))
            {
                // The job and the app are written no later than the instance.
                let Some(job) = state.jobs.get(&instance.service) else { continue };
                let Some(record) = &state.record else { continue };
                let assignment = Assignment {
                    instance: instance.clone(),
                    job: job
                        .value
                        .variant_for(instance)
                        .map_or_else(|| job.value.clone(), Arc::new),
                    app: record.value.clone(),
                    status: state.statuses.get(&instance.id).cloned(),
                };
                current.insert((app.clone(), instance.id.clone()), assignment);
            }
        }
        current
    }
}

//! What should run on a node: at first all of it, then each change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_controller::RangeWatcher;
use synod_placement::{Instance, InstanceStatus, Job, JobState, ObservedInstance};
use synod_spec::Kind;
use synod_store::{Error as StoreError, Store};

use crate::mirror::{JobsMirror, MirrorScope};
use crate::{AppRecord, StatusWriter};

/// An instance that is assigned to a node, with all that is needed to run it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The instance. Its `desired` says what to do.
    pub instance: Arc<Instance>,
    /// The job, as it is now.
    pub job: Arc<Job>,
    /// The app, as it is now.
    pub app: Arc<AppRecord>,
    /// The last status written of it, as it was when the assignments were opened or last changed.
    pub status: Option<InstanceStatus>,
}

impl Assignment {
    /// Whether `job` is what the instance was made to run. When not, the instance is about to be
    /// replaced: one that does not run yet need not be started.
    #[must_use]
    pub fn is_current(&self) -> bool {
        let observed = ObservedInstance { instance: &self.instance, status: None };
        observed.is_current(&self.job) || self.is_filling()
    }

    /// Whether the instance is a task that is only stopped for its next version. The control loop stops one that it
    /// has not seen running, but the program may have started meanwhile, and is then not cut off.
    #[must_use]
    pub fn may_finish(&self) -> bool {
        let job = &self.job;
        job.spec.kind == Kind::Task
            && job.state == JobState::Run
            && self.instance.slot < job.spec.instances
            && self.instance.restart_nonce >= job.manual_restart_nonce
            && !self.is_current()
    }

    /// Whether the instance fills the directory of a rebuild, and gets no requests until that is the current one.
    #[must_use]
    pub fn is_filling(&self) -> bool {
        let matches_job = self.instance.version == self.job.version
            && self.instance.restart_nonce == self.job.restart_nonce;
        matches_job && self.job.directories.next == Some(self.instance.directory)
    }

    fn eq_ignoring_status(&self, other: &Self) -> bool {
        self.instance == other.instance && self.job == other.job && self.app == other.app
    }
}

/// A change of what should run on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AssignmentChange {
    /// The instance's record is gone: if it runs, it should stop.
    Removed {
        app: String,
        /// The instance.
        id: String,
    },
    /// The instance is new here, or it, its job or its app changed.
    Set(Assignment),
    /// No job refers to these surroundings of the node any more, and none ever will again.
    EnvironmentUnused {
        /// Their id.
        environment_id: String,
    },
    /// An app could not be read whole, and can be again: what runs of it here and is not assigned should
    /// stop.
    Readable { app: String },
}

/// Follows what should run on a node. Instances that are held are assigned to no node yet.
///
/// What the agent owes in return: an instance that should stop is waited for until its status says
/// [`Exited`](synod_placement::Phase::Exited), also if it was never started here.
pub struct AssignmentWatch {
    store: Arc<dyn Store>,
    node: String,
    mirror: JobsMirror,
    watcher: RangeWatcher,
    known: BTreeMap<(String, String), Assignment>,
    /// The apps that can't be read whole.
    unreadable: BTreeSet<String>,
    /// Those of the node's surroundings that jobs refer to.
    environment_ids: BTreeSet<String>,
}

impl AssignmentWatch {
    /// All that is assigned to `node` now, and what follows the changes from there on.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn open(
        store: Arc<dyn Store>,
        node: &str,
    ) -> Result<(Vec<Assignment>, Self), StoreError> {
        let (mirror, watcher) = JobsMirror::load_and_watch(store.clone(), MirrorScope::All).await?;
        let (known, unreadable, environment_ids) = Default::default();
        let node = node.to_owned();
        let mut assignments =
            Self { store, node, mirror, watcher, known, unreadable, environment_ids };
        assignments.known = assignments.read();
        assignments.unreadable = assignments.read_unreadable();
        assignments.environment_ids = assignments.read_environment_ids();
        Ok((assignments.known.values().cloned().collect(), assignments))
    }

    /// The statuses of an app's instances, if there is a value in the app that can't be read: a damaged
    /// one, or one that a later release wrote. What is wanted of it is not known then, and what runs of
    /// it should go on.
    #[must_use]
    pub fn statuses_if_unreadable(&self, app: &str) -> Option<&BTreeMap<String, InstanceStatus>> {
        let state = self.mirror.apps.get(app).filter(|state| !state.corrupt.is_empty())?;
        Some(&state.statuses)
    }

    /// Whether these surroundings of the node may still be of use: some job refers to them, or one may
    /// that can't be read.
    #[must_use]
    pub fn may_need_environment(&self, environment_id: &str) -> bool {
        !self.unreadable.is_empty() || self.environment_ids.contains(environment_id)
    }

    /// The next changes, never none. When the watch was overtaken by compaction, or the store was away,
    /// everything is read again and what differs is returned.
    ///
    /// Changes that come faster than this is called are seen as one, and those of statuses alone are
    /// not reported. An app in which a value cannot be read stays as it was until it can.
    ///
    /// Cancel safety: nothing is lost when the future is dropped.
    ///
    /// # Errors
    /// When the store stopped.
    pub async fn next(&mut self) -> Result<Vec<AssignmentChange>, StoreError> {
        loop {
            let changes = self.changes();
            if !changes.is_empty() {
                return Ok(changes);
            }
            match self.watcher.try_next().await {
                Ok(update) => drop(self.mirror.apply(&update)),
                Err(error @ StoreError::Stopped { .. }) => return Err(error),
                // It tries again.
                Err(_) => {}
            }
        }
    }

    /// Writes what the agent knows back.
    #[must_use]
    pub fn writer(&self) -> StatusWriter {
        StatusWriter::new(self.store.clone())
    }

    fn changes(&mut self) -> Vec<AssignmentChange> {
        let current = self.read();
        let mut changes = Vec::new();
        for (app, id) in self.known.keys().filter(|key| !current.contains_key(key)) {
            changes.push(AssignmentChange::Removed { app: app.clone(), id: id.clone() });
        }
        for (key, assignment) in &current {
            if !self.known.get(key).is_some_and(|known| known.eq_ignoring_status(assignment)) {
                changes.push(AssignmentChange::Set(assignment.clone()));
            }
        }
        self.known = current;
        let unreadable = self.read_unreadable();
        let readable = self.unreadable.difference(&unreadable).cloned();
        changes.extend(readable.map(|app| AssignmentChange::Readable { app }));
        self.unreadable = unreadable;
        if self.unreadable.is_empty() {
            let needed = self.read_environment_ids();
            let unused = self.environment_ids.difference(&needed).cloned();
            changes.extend(
                unused.map(|id| AssignmentChange::EnvironmentUnused { environment_id: id }),
            );
            self.environment_ids = needed;
        }
        changes
    }

    fn read_environment_ids(&self) -> BTreeSet<String> {
        let jobs = self.mirror.apps.values().flat_map(|state| state.jobs.values());
        let all = jobs.filter_map(|job| job.value.environment.as_ref());
        all.filter(|environment| environment.node == self.node)
            .map(|environment| environment.id.clone())
            .collect()
    }

    fn read_unreadable(&self) -> BTreeSet<String> {
        let apps = self.mirror.apps.iter().filter(|(_, state)| !state.corrupt.is_empty());
        apps.map(|(app, _)| app.clone()).collect()
    }

    fn read(&self) -> BTreeMap<(String, String), Assignment> {
        let mut current = BTreeMap::new();
        for (app, state) in &self.mirror.apps {
            if !state.corrupt.is_empty() {
                let previous = self.known.iter().filter(|((known, _), _)| known == app);
                current.extend(previous.map(|(key, assignment)| (key.clone(), assignment.clone())));
                continue;
            }
            let instances = state.instances.values().map(|instance| &instance.value);
            for instance in instances.filter(|instance| instance.node.as_ref() == Some(&self.node))
            {
                // Written in one transaction with the instance, or before it.
                let Some(job) = state.jobs.get(&instance.service) else { continue };
                let Some(record) = &state.record else { continue };
                let assignment = Assignment {
                    instance: instance.clone(),
                    job: job.value.clone(),
                    app: record.value.clone(),
                    status: state.statuses.get(&instance.id).cloned(),
                };
                current.insert((app.clone(), instance.id.clone()), assignment);
            }
        }
        current
    }
}

//! Orders the starts, updates and stops of an app's services by their `needs`.

use synod_jobs::MirroredApp;
use synod_placement::{
    Job, JobState, JobSummary, ServiceState, VersionRequirement, summary, unmet_reason,
};
use synod_spec::{Kind, Service};

use crate::cache::{ObjectCache, OwnedObjects};
use crate::meta::Owner;
use crate::plan::Goal;

#[derive(Clone, Copy)]
pub(crate) struct AppView<'a> {
    pub(crate) name: &'a str,
    pub(crate) state: &'a MirroredApp,
    pub(crate) cache: &'a ObjectCache,
}

impl<'a> AppView<'a> {
    pub(crate) fn job(self, service: &str) -> Option<&'a Job> {
        self.state.jobs.get(service).map(|job| &*job.value)
    }

    pub(crate) fn owned(self, service: &str) -> &'a OwnedObjects {
        self.cache.get(&Owner::new(self.name, service))
    }

    pub(crate) fn parts(self, service: &str) -> impl Iterator<Item = &'a OwnedObjects> {
        self.cache.parts(Owner::new(self.name, service))
    }

    /// Returns the goal of the main workload outside a rollout.
    pub(crate) fn goal(self, job: &Job) -> Goal {
        let is_stopping = |name: &&str| {
            self.job(name).is_some_and(|job| job.state != JobState::Run) && self.is_active(name)
        };
        let is_done = || self.summary(job).state == ServiceState::Done;
        let is_applied = self.owned(&job.spec.name).workload_of(job).is_some();
        match job.state {
            JobState::Run if job.spec.can_finish() && is_done() => Goal::Done,
            JobState::Run if self.must_release_data(job) => Goal::Stop,
            JobState::Run if is_applied || self.start_blockers(job).is_empty() => Goal::Run,
            JobState::Run => Goal::Wait,
            _ if self.state.dependents(&job.spec.name).iter().any(is_stopping) => Goal::Wait,
            JobState::Stop => Goal::Stop,
            JobState::Remove => Goal::Remove,
        }
    }

    /// Returns the reasons not to apply the job's version yet. Once it is applied, Kubernetes
    /// restarts its Pods regardless of `needs`.
    pub(crate) fn start_blockers(self, job: &Job) -> Vec<String> {
        [self.unmet_needs(job), self.data_blockers(job)].concat()
    }

    pub(crate) fn data_blockers(self, job: &Job) -> Vec<String> {
        let mut reasons = Vec::new();
        let holders = self.state.jobs.iter().filter(|(name, other)| {
            (prepares_data(job, &other.value) || inherits_volume(job, &other.value))
                && self.is_active(name)
        });
        reasons.extend(holders.map(|(name, _)| format!("{name} still uses its data")));
        let started =
            job.runs.active().filter(|run| run.instance.is_some() && has_exclusive_data(&job.spec));
        reasons.extend(started.map(|run| format!("run {} still uses its data", run.number)));
        reasons
    }

    fn unmet_needs(self, job: &Job) -> Vec<String> {
        let mut pods = self.parts(&job.spec.name).flat_map(|part| part.pods.values());
        let is_restart = pods.any(|pod| pod.stamp.version == job.version);
        let version =
            if is_restart { VersionRequirement::Any } else { VersionRequirement::Current };
        self.unmet_needs_of(job, version)
    }

    pub(crate) fn unmet_needs_of(self, job: &Job, version: VersionRequirement) -> Vec<String> {
        let needs = job.spec.needs.iter().filter_map(|need| {
            let summary = self.job(&need.service).map(|needed| self.summary(needed));
            unmet_reason(need, summary.as_ref(), version)
        });
        needs.collect()
    }

    /// Returns whether a task waits only for the volume of this job's Pods.
    fn must_release_data(self, job: &Job) -> bool {
        job.spec.needs.iter().filter_map(|need| self.job(&need.service)).any(|task| {
            prepares_data(task, job)
                && self.summary(task).state == ServiceState::Pending
                && self.unmet_needs(task).is_empty()
        })
    }

    fn summary(self, job: &Job) -> JobSummary {
        summary(job, &self.state.instances_of(&job.spec.name))
    }

    fn is_active(self, service: &str) -> bool {
        self.parts(service).any(OwnedObjects::is_active)
    }
}

pub(crate) fn has_exclusive_data(service: &Service) -> bool {
    service.data.is_some() || service.exclusive_volumes().next().is_some()
}

/// Returns whether `new` takes a volume over from `old`, as after a rename. `ReadWriteOnce` does
/// not keep two Pods on one node apart.
fn inherits_volume(new: &Job, old: &Job) -> bool {
    old.state == JobState::Remove
        && new.spec.exclusive_volumes().any(|v| old.spec.exclusive_volumes().any(|own| own == v))
}

/// Returns whether `task` runs before `service`, on the same data.
fn prepares_data(task: &Job, service: &Job) -> bool {
    let (task, service) = (&task.spec, &service.spec);
    (task.kind, service.kind) == (Kind::Task, Kind::Service)
        && service.needs.iter().any(|need| need.service == task.name)
        && (task.directories().any(|dir| service.directories().any(|own| own == dir))
            || task.exclusive_volumes().any(|v| service.exclusive_volumes().any(|own| own == v)))
}

//! Divides a job into its main workload, its canary and its runs, and chooses the goal of each.

use std::borrow::Cow;

use synod_k8s::ServicePart;
use synod_placement::{Job, JobState, VersionRequirement};

use crate::cache::OwnedObjects;
use crate::meta::Owner;
use crate::order::AppView;
use crate::plan::Goal;
use crate::pod::PodState;

/// Returns the parts of `job` whose objects may have to be created.
pub(crate) fn wanted_parts(job: &Job) -> Vec<ServicePart> {
    if job.state != JobState::Run {
        return vec![ServicePart::Main];
    }
    let canary = job.open_rollout().filter(|rollout| rollout.phase.is_running());
    let runs = job.runs.list.iter().filter(|run| run.should_run() && run.instance.is_none());
    let mut parts = vec![ServicePart::Main];
    parts.extend(canary.map(|_| ServicePart::Canary));
    parts.extend(runs.map(|run| ServicePart::Run(run.number)));
    parts
}

/// Returns the plain job that `part` runs.
pub(crate) fn part_job(job: &Job, part: ServicePart) -> Cow<'_, Job> {
    let variant = match part {
        ServicePart::Main => job.stable_job(),
        ServicePart::Canary => job.canary_job(),
        ServicePart::Run(number) => job.runs.get(number).map(|run| job.run_job(run)),
    };
    variant.map_or(Cow::Borrowed(job), Cow::Owned)
}

#[derive(Clone, Copy)]
pub(crate) struct PartView<'a> {
    pub(crate) app: AppView<'a>,
    /// The whole job.
    pub(crate) job: &'a Job,
    pub(crate) part: ServicePart,
    pub(crate) owned: &'a OwnedObjects,
}

impl<'a> PartView<'a> {
    pub(crate) fn new(app: AppView<'a>, owner: &Owner) -> Option<Self> {
        Some(Self {
            app,
            job: app.job(&owner.service)?,
            part: owner.part,
            owned: app.cache.get(owner),
        })
    }

    pub(crate) fn goal(self) -> Goal {
        let Self { app, job, part, .. } = self;
        let is_running = job.state == JobState::Run;
        match part {
            ServicePart::Main if !is_running => app.goal(job),
            ServicePart::Main if job.spec.schedule.is_some() => Goal::Run,
            ServicePart::Main if job.stable.is_none() => app.goal(job),
            ServicePart::Main if self.is_applied() => Goal::KeepPods,
            ServicePart::Main => self.start_or(Goal::Wait),
            _ if !is_running && app.goal(job) == Goal::Wait => Goal::Wait,
            _ if !is_running => Goal::Remove,
            ServicePart::Canary if self.is_wanted() => self.start_or(Goal::Remove),
            // A promoted canary serves until the main workload has its version.
            ServicePart::Canary
                if job.stable.is_none() && self.is_applied() && !self.has_main_rolled() =>
            {
                Goal::Wait
            }
            ServicePart::Canary => Goal::Remove,
            ServicePart::Run(number) => self.run_goal(number),
        }
    }

    pub(crate) fn start_or(self, otherwise: Goal) -> Goal {
        if self.wait_reasons().is_empty() { Goal::Run } else { otherwise }
    }

    /// Returns the reasons not to apply the part's version yet.
    pub(crate) fn wait_reasons(self) -> Vec<String> {
        let Self { app, job, part, .. } = self;
        match part {
            _ if self.is_applied() => Vec::new(),
            ServicePart::Main if job.stable.is_some() => {
                app.unmet_needs_of(&part_job(job, part), VersionRequirement::Any)
            }
            ServicePart::Main | ServicePart::Canary => app.start_blockers(job),
            ServicePart::Run(number) => {
                let mut reasons = app.unmet_needs_of(job, VersionRequirement::Any);
                reasons.extend(app.data_blockers(job));
                reasons.extend(self.data_wait_reason(number));
                reasons
            }
        }
    }

    /// Returns the number of Pods that the part should have.
    pub(crate) fn slot_count(self) -> u32 {
        if !self.is_wanted() || self.job.spec.schedule.is_some() {
            return 0;
        }
        let job = part_job(self.job, self.part);
        let node_count = self.owned.workload_of(&job).and_then(|workload| workload.node_count);
        node_count.map_or(job.spec.instances, |count| count.max(1))
    }

    pub(crate) fn is_wanted(self) -> bool {
        wanted_parts(self.job).contains(&self.part)
    }

    fn is_applied(self) -> bool {
        self.owned.workload_of(&part_job(self.job, self.part)).is_some()
    }

    fn has_main_rolled(self) -> bool {
        let pods = self.app.owned(&self.job.spec.name).pods.values();
        let ready = pods.filter(|pod| pod.state == PodState::Ready && !pod.meta.is_terminating);
        let (new, old): (Vec<_>, Vec<_>) = ready.partition(|pod| pod.stamp.is_current(self.job));
        old.is_empty() && new.len() >= self.job.spec.instances as usize
    }
}

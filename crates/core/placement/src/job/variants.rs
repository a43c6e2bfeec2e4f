//! The plain jobs that a job with a rollout or with runs consists of.

use synod_spec::Template;

use crate::{Instance, Job, Rollout, RolloutPhase, RolloutTrack, TaskRun, TaskRuns, VersionId};

impl Job {
    #[must_use]
    pub fn version_id(&self) -> VersionId {
        VersionId { version: self.version.clone(), restart_nonce: self.restart_nonce }
    }

    /// Returns the rollout, unless it was promoted or reverted.
    #[must_use]
    pub fn open_rollout(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|_| self.stable.is_some())
    }

    /// Stores the next state of the rollout, and drops the stable version after a promotion.
    pub fn set_rollout(&mut self, rollout: Rollout) {
        if rollout.phase == RolloutPhase::Promoted {
            self.stable = None;
        }
        self.rollout = Some(rollout);
    }

    /// Returns this job, and during a rollout the stable one. Nodes need the programs and values of
    /// both.
    pub fn versions(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.stable.as_deref())
    }

    /// Returns `None` outside a rollout.
    #[must_use]
    pub fn track(&self, instance: &Instance) -> Option<RolloutTrack> {
        self.open_rollout()?;
        Some(if self.version_id().matches(instance) {
            RolloutTrack::Canary
        } else if self.is_superseded(instance) {
            RolloutTrack::Superseded
        } else {
            RolloutTrack::Stable
        })
    }

    /// Returns whether `instance` has a version that a rollout tried and gave up.
    #[must_use]
    pub fn is_superseded(&self, instance: &Instance) -> bool {
        self.rollout.iter().flat_map(|it| &it.superseded).any(|version| version.matches(instance))
    }

    /// Returns the reason that the stable version of the open rollout must not grow.
    #[must_use]
    pub fn stable_start_obstacle(&self) -> Option<&'static str> {
        self.open_rollout()?.stable_start_obstacle()
    }

    /// Returns the number of stable instances, which outside a rollout are all instances.
    #[must_use]
    pub fn stable_count(&self) -> u32 {
        let limited = self.stable.as_ref().filter(|_| self.stable_start_obstacle().is_some());
        self.spec.instances.min(limited.map_or(u32::MAX, |stable| stable.spec.instances))
    }

    /// Sets the count of both versions, so that it survives a revert.
    pub fn scale_to(&mut self, count: u32) {
        self.spec.instances = count;
        if let Some(stable) = &mut self.stable {
            stable.spec.instances = count;
        }
    }

    /// Returns a copy without rollout, scaling and runs.
    #[must_use]
    pub fn plain(&self) -> Self {
        Self {
            stable: None,
            rollout: None,
            scaling: None,
            runs: TaskRuns::default(),
            ..self.clone()
        }
    }

    /// Returns the job of a rollout's stable instances, which follows this job's state and size.
    #[must_use]
    pub fn stable_job(&self) -> Option<Self> {
        let mut stable = self.stable.as_deref()?.clone();
        stable.state = self.state;
        stable.spec.instances = self.stable_count();
        // The new release may have removed a service that only the stable version needs.
        stable.spec.needs.retain(|need| self.spec.needs.contains(need));
        Some(stable)
    }

    /// Returns the job of a rollout's new instances. After a failure it has none.
    #[must_use]
    pub fn canary_job(&self) -> Option<Self> {
        let count = self.open_rollout()?.canary_count(self.spec.instances);
        let mut canary = self.plain();
        canary.spec.instances = count;
        Some(canary)
    }

    /// Returns the job of one run of this task.
    #[must_use]
    pub fn run_job(&self, run: &TaskRun) -> Self {
        let mut job = self.plain();
        job.spec.instances = 1;
        job.spec.schedule = None;
        job.spec.run.extend(run.args.iter().map(|arg| Template::literal(arg)));
        job
    }

    /// Returns the job that `instance` runs, if that is not this job itself.
    #[must_use]
    pub fn variant_for(&self, instance: &Instance) -> Option<Self> {
        if let Some(number) = instance.run {
            return self.runs.get(number).map(|run| self.run_job(run));
        }
        (self.track(instance)? == RolloutTrack::Stable).then(|| self.stable_job())?
    }
}

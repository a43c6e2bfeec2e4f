//! The work of the loop while it holds the epoch.
//!
//! Each write is conditional on the job that it was decided from. After a conflict, the next pass
//! decides again.

use std::convert::Infallible;
use std::time::Duration;

use synod_controller::{Epoch, RangeWatcher, RoundError};
use synod_deploy::RevertOutcome;
use synod_jobs::format::StoredValue;
use synod_jobs::{JobsMirror, MirroredApp, Versioned, keys, unchanged_condition};
use synod_placement::{Job, Rollout, RolloutPhase, TaskRuns};
use synod_rollout::{
    StepDecision, StepId, StepView, decide_step, follow_instances, follow_schedule,
};
use synod_spec::Kind;
use synod_store::{DeleteRange, KeyRange, Op, Put, Revision, SYNOD};
use tokio::time::{Instant, sleep_until};

use crate::scaling::LoadTracker;
use crate::{AutomationLoop, RolloutReading};

/// Data planes report their counters once a second.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// A longer gap between passes is an outage, in which the loop observed nothing.
const COUNTED_INTERVAL_MAX: Duration = Duration::from_secs(5);

pub(crate) async fn run(automation: &AutomationLoop, epoch: Epoch) -> RoundError {
    let Err(error) = AutomationLeader { automation, epoch, written: Revision::ZERO }.run().await;
    error
}

struct AutomationLeader<'a> {
    automation: &'a AutomationLoop,
    epoch: Epoch,
    /// The revision of the last write, which the mirror must reach before the next decision.
    written: Revision,
}

impl AutomationLeader<'_> {
    async fn run(&mut self) -> Result<Infallible, RoundError> {
        let store = self.automation.deployer.control().store().clone();
        let mut watcher = RangeWatcher::new(store, SYNOD, [KeyRange::all()]);
        let (mut mirror, mut load) = (JobsMirror::default(), LoadTracker::new());
        mirror.apply(&watcher.try_next().await?);
        let (mut last_pass, mut next_pass) = (Instant::now(), Instant::now());
        loop {
            // Biased, so that a stream of updates cannot delay a pass.
            tokio::select! {
                biased;
                () = sleep_until(next_pass) => {
                    let interval = std::mem::replace(&mut last_pass, Instant::now()).elapsed();
                    self.pass(&mirror, &mut load, interval.min(COUNTED_INTERVAL_MAX)).await?;
                    next_pass = Instant::now() + self.time_to_next_pass(&mirror);
                }
                update = watcher.try_next() => drop(mirror.apply(&update?)),
            }
            loop {
                while mirror.revision < self.written {
                    mirror.apply(&watcher.try_next().await?);
                }
                self.update_runs(&mirror, |state, job, now_ms| {
                    follow_instances(job, &state.instances_of(&job.spec.name), now_ms)
                })
                .await?;
                if mirror.revision >= self.written {
                    break;
                }
            }
        }
    }

    /// Passes start on the wall clock's seconds if there is a schedule, so that none is missed.
    fn time_to_next_pass(&self, mirror: &JobsMirror) -> Duration {
        if mirror.readable_jobs().all(|(_, job)| job.value.runs.next_ms.is_none()) {
            return PASS_INTERVAL;
        }
        PASS_INTERVAL - Duration::from_millis((self.automation.options.now_ms)() % 1000)
    }

    async fn pass(
        &mut self,
        mirror: &JobsMirror,
        load: &mut LoadTracker,
        interval: Duration,
    ) -> Result<(), RoundError> {
        self.update_runs(mirror, |_, job, now_ms| follow_schedule(job, now_ms)).await?;
        self.advance_rollouts(mirror, interval).await?;
        self.delete_old_progress(mirror).await?;
        for (stored, decision) in load.sample(self.automation, mirror).await {
            self.edit_job(stored, |job| {
                if let Some(change) = decision.as_ref().filter(|it| it.from != it.to) {
                    job.scale_to(change.to);
                }
                job.scaling = decision;
            })
            .await?;
        }
        Ok(())
    }

    async fn update_runs(
        &mut self,
        mirror: &JobsMirror,
        decide: fn(&MirroredApp, &Job, u64) -> TaskRuns,
    ) -> Result<(), RoundError> {
        let tasks: Vec<_> =
            mirror.readable_jobs().filter(|(_, job)| job.value.spec.kind == Kind::Task).collect();
        for (state, stored) in tasks {
            let runs = decide(state, &stored.value, (self.automation.options.now_ms)());
            if runs != stored.value.runs {
                self.edit_job(stored, |job| job.runs = runs).await?;
            }
        }
        Ok(())
    }

    async fn advance_rollouts(
        &mut self,
        mirror: &JobsMirror,
        interval: Duration,
    ) -> Result<(), RoundError> {
        let jobs = mirror.readable_jobs();
        let open: Vec<_> =
            jobs.filter_map(|(state, job)| Some((state, job, job.value.open_rollout()?))).collect();
        let mut reading = RolloutReading::default();
        if open.iter().any(|(.., rollout)| rollout.phase.is_running()) {
            reading = self.automation.measurements.rollouts().await;
        }
        let silent_node = reading.missing.iter().find(|node| mirror.nodes.contains_key(*node));
        for (state, stored, rollout) in open {
            let (app, name) = (&stored.value.app, &stored.value.spec.name);
            let id = StepId {
                service: format!("{app}/{name}"),
                rollout: rollout.id,
                step: rollout.step,
            };
            let decision = decide_step(&StepView {
                job: &stored.value,
                instances: &state.instances_of(name),
                progress: state.progress.get(name),
                sample: &reading.samples.remove(&id).unwrap_or_default(),
                silent_node: silent_node.map(String::as_str),
                dependency: state.rollout_dependency(name),
                interval_ms: u64::try_from(interval.as_millis()).unwrap_or(0),
            });
            match decision {
                StepDecision::Change(next) => {
                    self.edit_job(stored, |job| job.set_rollout(*next)).await?;
                }
                StepDecision::Continue(progress) if state.progress.get(name) != Some(&progress) => {
                    self.put(stored, keys::rollout(app, name), &progress).await?;
                }
                StepDecision::Continue(_) | StepDecision::Idle => {}
                StepDecision::Revert => self.revert(stored, rollout).await?,
            }
        }
        Ok(())
    }

    /// A revert does not check the epoch: it is right for a failed rollout, whichever server makes it.
    async fn revert(
        &mut self,
        stored: &Versioned<Job>,
        rollout: &Rollout,
    ) -> Result<(), RoundError> {
        let (job, now_ms) = (&*stored.value, (self.automation.options.now_ms)());
        match self.automation.deployer.revert(job, now_ms).await {
            Ok(RevertOutcome::Conflict | RevertOutcome::Reverted) => {}
            Ok(RevertOutcome::Impossible(reason)) => {
                let (phase, halt_reason) = (RolloutPhase::Halted, Some(reason));
                let halted = Rollout { phase, halt_reason, ..rollout.clone() };
                self.edit_job(stored, |job| job.set_rollout(halted)).await?;
            }
            Err(error) => {
                tracing::warn!(app = job.app, service = job.spec.name, %error, "failed to revert a rollout; retrying");
            }
        }
        Ok(())
    }

    async fn delete_old_progress(&mut self, mirror: &JobsMirror) -> Result<(), RoundError> {
        for (app, state) in &mirror.apps {
            for name in state.progress.keys() {
                if state.jobs.get(name).is_none_or(|job| job.value.stable.is_none()) {
                    let delete = DeleteRange::new(SYNOD, KeyRange::key(keys::rollout(app, name)));
                    // The mirror need not catch up: if the key is gone already, no event follows.
                    self.epoch.write(Vec::new(), vec![Op::Delete(delete)]).await?;
                }
            }
        }
        Ok(())
    }

    async fn edit_job(
        &mut self,
        stored: &Versioned<Job>,
        edit: impl FnOnce(&mut Job),
    ) -> Result<(), RoundError> {
        let mut job = (*stored.value).clone();
        edit(&mut job);
        self.put(stored, keys::job(&job.app, &job.spec.name), &job).await
    }

    /// Writes a value, unless the job has changed.
    async fn put(
        &mut self,
        job: &Versioned<Job>,
        key: String,
        value: &impl StoredValue,
    ) -> Result<(), RoundError> {
        let value =
            keys::encode(&key, value).expect("a decoded job and its progress are valid JSON");
        let guard =
            unchanged_condition(keys::job(&job.value.app, &job.value.spec.name), job.revision);
        match self.epoch.write(vec![guard], vec![Op::Put(Put::new(SYNOD, key, value))]).await {
            Ok(revision) => self.written = revision,
            Err(RoundError::Stale) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

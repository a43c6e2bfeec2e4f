//! The commands that scale a service, steer its rollout, or run a task.
//!
//! Each fails with [`AppChangeError::Refused`] if the service's settings or state do not allow it.

use synod_placement::{Job, JobState, Rollout, RolloutPhase, ScalingDecision, TaskRuns};
use synod_spec::Kind;

use super::{Jobs, ensure_not_removing, find_job};
use crate::AppChangeError;
use crate::format::ROLLOUT_FORMAT;

/// The manifest has the same limit.
const INSTANCES_MAX: u32 = 1000;
/// A job holds the arguments of all runs in its history.
const ARGS_BYTES_MAX: usize = 4096;
const END_ROLLOUT: &str = "wait for its promotion, or end it with `synod up --no-canary`";

impl Jobs {
    /// Sets the number of instances, and returns the previous one. The number stays until the
    /// manifest's `instances` changes, or the autoscaler decides otherwise.
    pub async fn scale(
        &self,
        app: &str,
        service: &str,
        to: u32,
        now_ms: u64,
    ) -> Result<u32, AppChangeError> {
        self.edit_job(app, service, "scale", |job| {
            if let Some(obstacle) = job.spec.scaling_obstacle() {
                return Err(obstacle.to_owned());
            }
            if to == 0 {
                return Err(format!("it needs one instance; `synod stop {service}` stops all"));
            }
            let (min, max) = job.spec.autoscale.map_or((1, INSTANCES_MAX), |it| (it.min, it.max));
            if !(min..=max).contains(&to) {
                return Err(format!("its `instances` must be from {min} to {max}"));
            }
            ensure_running(job)?;
            if let Some(obstacle) = job.stable_start_obstacle().filter(|_| to > job.stable_count())
            {
                return Err(format!("{obstacle}; {END_ROLLOUT}"));
            }
            let from = job.spec.instances;
            job.scale_to(to);
            if from != to {
                let reason = "requested with `synod scale`".to_owned();
                job.scaling = Some(ScalingDecision { from, to, reason, at_ms: now_ms });
            }
            Ok(from)
        })
        .await
    }

    /// Ends the current step of a rollout regardless of its gate, or with `full` all steps.
    pub async fn promote_rollout(
        &self,
        app: &str,
        service: &str,
        full: bool,
    ) -> Result<Rollout, AppChangeError> {
        self.edit_job(app, service, "promote", |job| {
            let mut rollout = open_rollout(job)?;
            match rollout.phase {
                _ if full => rollout.promote(),
                RolloutPhase::Observing | RolloutPhase::Paused => rollout.next_step(),
                _ => return Err(format!("{}. `--full` promotes it anyway", rollout.describe())),
            }
            job.set_rollout(rollout.clone());
            Ok(rollout)
        })
        .await
    }

    /// Fails a rollout, which is then reverted or halted. Does nothing if it has already failed.
    pub async fn abort_rollout(&self, app: &str, service: &str) -> Result<Rollout, AppChangeError> {
        let progress = self.read(app).await?.state.progress.remove(service);
        self.edit_job(app, service, "abort the rollout of", |job| {
            let mut rollout = open_rollout(job)?;
            if rollout.phase.is_running() {
                let current = progress.as_ref().filter(|progress| progress.belongs_to(&rollout));
                rollout.reading = current.map(|progress| progress.reading.clone());
                rollout.fail(Rollout::ABORTED.to_owned());
                job.set_rollout(rollout.clone());
            }
            Ok(rollout)
        })
        .await
    }

    /// Adds a one-off run to a task, and returns its number.
    pub async fn start_run(
        &self,
        app: &str,
        task: &str,
        args: &[String],
        now_ms: u64,
    ) -> Result<u64, AppChangeError> {
        let outdated = self.nodes_below_format(ROLLOUT_FORMAT).await?.join(", ");
        self.edit_job(app, task, "run", |job| {
            if job.spec.kind != Kind::Task {
                return Err(format!("it is not a task; `synod exec {task}` runs a command in it"));
            }
            if !outdated.is_empty() {
                return Err(format!("install a newer release on these nodes first: {outdated}"));
            }
            if !args.is_empty() && drops_first_argument(&job.spec.run_words()) {
                let example = r#"run = ["sh", "-c", './program "$@"', "sh"]"#;
                return Err(format!("its shell would not pass the arguments on; write {example}"));
            }
            let size: usize = args.iter().map(|arg| arg.len() + 1).sum();
            if size > ARGS_BYTES_MAX || args.iter().any(|arg| arg.contains('\0')) {
                return Err(format!("the arguments may have {ARGS_BYTES_MAX} bytes, and no NUL"));
            }
            ensure_running(job)?;
            if job.runs.active().count() >= TaskRuns::ACTIVE_MAX {
                let max = TaskRuns::ACTIVE_MAX;
                return Err(format!("it has {max} unfinished runs; wait for one, or cancel one"));
            }
            let run = job.runs.push(now_ms);
            run.args = args.to_vec();
            Ok(run.number)
        })
        .await
    }

    /// Stops a run. Does nothing if it has ended.
    pub async fn cancel_run(
        &self,
        app: &str,
        task: &str,
        number: u64,
    ) -> Result<(), AppChangeError> {
        self.edit_job(app, task, "cancel a run of", |job| {
            let run = job.runs.list.iter_mut().find(|run| run.number == number);
            let run = run.ok_or_else(|| format!("it has no run {number}"))?;
            if run.should_run() {
                run.cancel_reason = Some("it was cancelled".to_owned());
            }
            Ok(())
        })
        .await
    }

    /// Changes one job. An error of `edit` is the reason to refuse `action`.
    async fn edit_job<T>(
        &self,
        app: &str,
        service: &str,
        action: &'static str,
        edit: impl Fn(&mut Job) -> Result<T, String>,
    ) -> Result<T, AppChangeError> {
        let refused = |reason| AppChangeError::Refused { action, service: service.into(), reason };
        let mut result = None;
        self.update(app, |record, jobs| {
            ensure_not_removing(record)?;
            result = Some(edit(&mut jobs[find_job(jobs, service)?]).map_err(refused)?);
            Ok(())
        })
        .await?;
        Ok(result.expect("a successful update has run the edit"))
    }
}

/// Restarts both versions of a job in an open rollout.
pub(super) fn restart_in_rollout(job: &mut Job) -> Result<(), AppChangeError> {
    let canary = job.version_id();
    let (Some(stable), Some(rollout)) = (&mut job.stable, &mut job.rollout) else { return Ok(()) };
    if let Some(obstacle) = rollout.stable_start_obstacle() {
        let (service, reason) = (job.spec.name.clone(), format!("{obstacle}; {END_ROLLOUT}"));
        return Err(AppChangeError::Refused { action: "restart", service, reason });
    }
    rollout.superseded.push(canary);
    // The versions may differ in nothing but the nonce. Equal nonces must stay equal, so that an
    // apply of the stable version is recognized.
    let lead = u64::from(job.restart_nonce != stable.restart_nonce);
    stable.restart_nonce = job.restart_nonce + 1;
    job.restart_nonce = stable.restart_nonce + lead;
    stable.manual_restart_nonce = stable.restart_nonce;
    job.manual_restart_nonce = stable.restart_nonce;
    Ok(())
}

/// After `sh -c SCRIPT`, the next argument only becomes the script's `$0`.
fn drops_first_argument(run: &[String]) -> bool {
    matches!(run, [shell, flags, script]
        if shell.ends_with("sh") && flags.starts_with('-') && flags.ends_with('c') && !script.contains("$0"))
}

fn open_rollout(job: &Job) -> Result<Rollout, String> {
    job.open_rollout().cloned().ok_or_else(|| match &job.rollout {
        Some(ended) if !ended.is_abandoned() => {
            format!("no rollout is in progress; {}", ended.describe())
        }
        _ => "no rollout is in progress".to_owned(),
    })
}

fn ensure_running(job: &Job) -> Result<(), String> {
    match job.state {
        JobState::Run => Ok(()),
        _ => Err(format!("it is stopped; `synod restart {}` starts it", job.spec.name)),
    }
}

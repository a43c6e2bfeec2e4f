//! Restores the stable release after a rollout has failed.

use synod_config::ConfigError;
use synod_controller::ChangeNote;
use synod_jobs::ApplyError;
use synod_placement::{Job, Rollout, RolloutPhase};
use synod_releases::{ReleaseError, revert};
use synod_secrets::SecretError;
use synod_store::BoxFuture;

use super::pending::PendingChange;
use super::{DeployRequest, Deployer};
use crate::DeployError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RevertOutcome {
    /// Nothing was changed, because the app has changed since the caller read it.
    Conflict,
    /// The rollout must halt, for this reason.
    Impossible(String),
    Reverted,
}

impl Deployer {
    /// Makes one attempt to revert the failing rollout of `job`.
    ///
    /// # Errors
    /// Fails only if another attempt may succeed.
    pub fn revert<'a>(
        &'a self,
        job: &'a Job,
        now_ms: u64,
    ) -> BoxFuture<'a, Result<RevertOutcome, DeployError>> {
        Box::pin(async move {
            match self.try_revert(job, now_ms).await {
                Err(error) if !is_transient(&error) => Ok(RevertOutcome::Impossible(format!(
                    "the stable release cannot be applied: {error}"
                ))),
                result => result,
            }
        })
    }

    async fn try_revert(&self, job: &Job, now_ms: u64) -> Result<RevertOutcome, DeployError> {
        let (app, service) = (&job.app, &job.spec.name);
        let releases = match self.control.is_supported() {
            true => self.releases.list(app).await?,
            false => Vec::new(),
        };
        let running = self.jobs.running_jobs(app).await.map_err(ApplyError::from)?;
        let running = running.filter(|(_, jobs)| jobs.contains(job));
        let (Some((record, jobs)), Some(rollout)) = (running, job.open_rollout()) else {
            return Ok(RevertOutcome::Conflict);
        };
        let to = match revert::target(&job.spec, rollout, &releases) {
            Ok(number) => number,
            Err(reason) => return Ok(RevertOutcome::Impossible(reason)),
        };
        let mut stable = self.releases.get(app, Some(to)).await?.manifest;
        if let Err(reason) = revert::follow_rename(&mut stable.app, &record.app) {
            return Ok(RevertOutcome::Impossible(reason));
        }
        let (params, kept) = match revert::restoring_apply(&stable, &record, &jobs) {
            Ok(apply) => apply,
            Err(reason) => {
                let remedy = format!("run `synod rollback {to}`, or deploy a fix");
                return Ok(RevertOutcome::Impossible(format!("{reason}; {remedy}")));
            }
        };
        let outcome = if rollout.failure.as_deref() == Some(Rollout::ABORTED) {
            "was aborted"
        } else {
            "failed"
        };
        let mut message = format!("the rollout of {service} {outcome}");
        if !kept.is_empty() {
            message += &format!("; not reverted: {}", kept.join(", "));
        }
        let note = ChangeNote::new(Some("synod".to_owned()), Some(message), now_ms);
        let request = DeployRequest { rollback_to: Some(to), ..DeployRequest::new(params) };
        let mut pending = PendingChange::new(self, &note);
        pending.failed_service = Some(service.clone());
        pending.base_releases.extend(releases.first().map(|newest| (app.clone(), newest.number)));
        let (prepared, bindings) = pending.prepare_apply(&self.jobs, &request).await?;
        let restored = prepared.jobs.iter().find(|new| new.spec.name == *service);
        let ended = restored.and_then(|new| new.rollout.as_ref());
        if ended.is_none_or(|ended| ended.phase != RolloutPhase::Reverted || ended.is_abandoned()) {
            let reason = "a secret or another app's configuration has changed, which no release \
                          restores; set a working value";
            return Ok(RevertOutcome::Impossible(reason.to_owned()));
        }
        let plan = pending.commit_apply(&request, prepared, &bindings).await?;
        Ok(plan.map_or(RevertOutcome::Conflict, |_| RevertOutcome::Reverted))
    }
}

fn is_transient(error: &DeployError) -> bool {
    !error.is_store_limit()
        && matches!(
            error,
            DeployError::Apply(ApplyError::Conflict { .. } | ApplyError::Store(_))
                | DeployError::Config(ConfigError::Store(_))
                | DeployError::Release(ReleaseError::Store(_))
                | DeployError::Secret(SecretError::Store(_))
                | DeployError::Store(_)
        )
}

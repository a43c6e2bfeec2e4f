//! Decides whether a changed job starts, continues, supersedes or ends a rollout.

use synod_placement::{Bindings, Job, JobState, Rollout, RolloutPhase, VersionId};
use synod_spec::{BasisPoints, RolloutPolicy};

use super::AppSnapshot;
use crate::ReleaseContext;

/// The replacement of a stored job. The new job starts with the old one's rollout.
pub(super) struct JobChange<'a> {
    pub(super) old: &'a Job,
    pub(super) snapshot: &'a AppSnapshot,
    pub(super) release: &'a ReleaseContext,
    pub(super) kind: ChangeKind,
    /// Whether the build or the source files on disk have changed.
    pub(super) changes_files: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeKind {
    /// `synod up`, which also retries a failed rollout.
    Apply,
    /// `synod up --no-canary`, which also promotes an open rollout.
    ApplyWithoutCanary,
    /// A rollback or a revert to this release.
    Restore(u64),
    /// A file save under `synod up --watch`.
    Save,
    /// A new version of a configuration or a secret.
    Values,
}

impl JobChange<'_> {
    /// Sets the rollout and the stable version of `job`. Returns a note for the plan.
    pub(super) fn update_rollout(&self, job: &mut Job) -> Option<String> {
        let note = self.change_rollout(job);
        if job.stable_start_obstacle().is_some()
            && let Some(stable) = &mut job.stable
        {
            stable.spec.instances = self.old.stable_count();
        }
        note
    }

    fn change_rollout(&self, job: &mut Job) -> Option<String> {
        let is_new = job.version_id() != self.old.version_id();
        if let Some(stable) = &mut job.stable {
            follow_bindings(&mut stable.bindings, &self.old.bindings, &job.bindings, is_new);
        }
        let Some(open) = self.old.open_rollout() else {
            return is_new.then(|| self.replace_version(job))?;
        };
        if open.stable_release.map(ChangeKind::Restore) == Some(self.kind) {
            restore_count(job);
        }
        if self.returns_to_stable(job, open) {
            self.revert(job);
            return None;
        }
        let is_retry = self.kind == ChangeKind::Apply && !open.phase.is_running();
        let continues = !is_new
            && !is_retry
            && self.kind != ChangeKind::ApplyWithoutCanary
            && self.old.state != JobState::Remove
            && job.spec.rollout.as_ref() == Some(&open.policy);
        if continues { None } else { self.replace_version(job) }
    }

    /// Returns whether the change restores a release from before `open` started.
    fn restores_release_before(&self, open: &Rollout) -> bool {
        matches!(self.kind, ChangeKind::Restore(to) if open.releases.iter().all(|own| to < *own))
    }

    fn returns_to_stable(&self, job: &Job, open: &Rollout) -> bool {
        // A restore also undoes changed variables, which only the nonce reflects.
        let restores_nonce =
            self.restores_release_before(open) && !open.overwrote_files && !self.overwrites_files();
        self.old.stable.as_ref().is_some_and(|stable| {
            stable.version == job.version
                && (restores_nonce || stable.restart_nonce == job.restart_nonce)
        })
    }

    fn revert(&self, job: &mut Job) {
        let (Some(stable), Some(rollout)) = (job.stable.take(), &mut job.rollout) else { return };
        (job.restart_nonce, job.environment) = (stable.restart_nonce, stable.environment);
        (rollout.phase, rollout.weight) = (RolloutPhase::Reverted, BasisPoints::ZERO);
        rollout.halt_reason = None;
        rollout.superseded.push(self.old.version_id());
        rollout.failure.get_or_insert_with(|| match &self.release.failed_service {
            Some(service) => format!("the rollout of {service} failed"),
            None => "the stable version was deployed again".to_owned(),
        });
    }

    /// Starts a rollout if the job has a policy and one is possible, and else a plain update.
    fn replace_version(&self, job: &mut Job) -> Option<String> {
        job.rollout = self.old.open_rollout().cloned();
        let superseded = self.superseded_versions(job);
        if let Some(abandoned) = &mut job.rollout {
            abandoned.abandon();
            abandoned.superseded.clone_from(&superseded);
        }
        let earlier_stable = job.stable.take();
        let policy = job.spec.rollout.clone().filter(|_| self.old.state != JobState::Remove)?;
        let name = &self.old.spec.name;
        if let Some(reason) = self.reason_to_skip(job) {
            return Some(format!("service {name} is updated without a canary, because {reason}"));
        }
        job.stable = earlier_stable.or_else(|| {
            let mut stable = self.old.plain();
            follow_bindings(&mut stable.bindings, &self.old.bindings, &job.bindings, true);
            Some(Box::new(stable))
        });
        let mut rollout = Rollout { superseded, ..self.new_rollout(policy) };
        if self.overwrites_files() || self.replaces_secret(job) {
            rollout.first_affected_serial.get_or_insert_with(|| self.first_unstarted_serial());
        }
        let rollout = job.rollout.insert(rollout);
        rollout.overwrote_files.then(|| {
            format!(
                "service {name} has no `image` or `artifact`, so its rollout cannot be reverted, \
                 and a stable instance that restarts runs the new files"
            )
        })
    }

    fn reason_to_skip(&self, job: &Job) -> Option<&'static str> {
        let (old, open) = (self.old, self.old.open_rollout());
        let instances = self.snapshot.state.instances_of(&old.spec.name);
        let has_served = instances.iter().any(|it| it.is_running() && it.has_served());
        let is_rollback = matches!(self.kind, ChangeKind::Restore(_))
            && open.is_none_or(|open| self.restores_release_before(open));
        let cannot_overlap = old.spec.stops_first() || old.spec.place.per_node;
        let reasons = [
            (self.kind == ChangeKind::ApplyWithoutCanary, "of `--no-canary`"),
            (self.kind == ChangeKind::Save, "a saved file caused the update"),
            (is_rollback, "this is a rollback"),
            (open.is_none() && !has_served, "it is not running"),
            (
                cannot_overlap || job.spec.stops_first(),
                "its instances must stop before new ones start",
            ),
            (old.spec.is_meshed() != job.spec.is_meshed(), "it enters or leaves the mesh"),
            (old.pinned_node() != job.pinned_node(), "it moves to other nodes"),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    fn new_rollout(&self, policy: RolloutPolicy) -> Rollout {
        let mut rollout = Rollout::new(self.snapshot.revision.get(), policy);
        rollout.stable_release = self.release.newest;
        if let Some(open) = self.old.open_rollout() {
            rollout.stable_release = open.stable_release;
            rollout.releases.clone_from(&open.releases);
            rollout.overwrote_files = open.overwrote_files;
            rollout.first_affected_serial = open.first_affected_serial;
        }
        rollout.releases.extend(self.release.newest.map(|newest| newest + 1));
        rollout.overwrote_files |= self.overwrites_files();
        rollout
    }

    /// Returns the versions that must get no requests once `job` replaces the old one.
    fn superseded_versions(&self, job: &Job) -> Vec<VersionId> {
        let instances = self.snapshot.state.instances_of(&self.old.spec.name);
        let earlier = self.old.rollout.iter().flat_map(|rollout| &rollout.superseded);
        let remaining = earlier
            .filter(|version| instances.iter().any(|observed| version.matches(observed.instance)));
        let canary = self.old.open_rollout().map(|_| self.old.version_id());
        remaining.cloned().chain(canary).filter(|version| *version != job.version_id()).collect()
    }

    /// Returns whether the stable instances that start from now on get another secret than the
    /// running ones. Pods do not, because their workload keeps its values.
    fn replaces_secret(&self, job: &Job) -> bool {
        let before = self.old.stable.as_deref().unwrap_or(self.old);
        let instances = self.snapshot.state.instances_of(&self.old.spec.name);
        job.values_digest != self.old.values_digest
            && job.stable.as_ref().is_some_and(|it| it.bindings.secrets != before.bindings.secrets)
            && instances.iter().filter_map(|it| it.status).all(|status| status.pod.is_none())
    }

    /// Returns a lower bound for the serials of the instances that have yet to start.
    fn first_unstarted_serial(&self) -> u64 {
        let instances = self.snapshot.state.instances_of(&self.old.spec.name);
        let unstarted = instances.iter().filter(|it| it.status.is_none());
        let next = instances.iter().map(|it| it.instance.serial() + 1).max();
        unstarted.map(|it| it.instance.serial()).min().or(next).unwrap_or(0)
    }

    fn overwrites_files(&self) -> bool {
        let stable = self.old.stable.as_deref().unwrap_or(self.old);
        self.changes_files && stable.spec.digests().next().is_none()
    }
}

/// Gives `job` the count of its stable version, which may come from scaling instead of a manifest.
fn restore_count(job: &mut Job) {
    let Some(count) = job.stable.as_ref().map(|stable| stable.spec.instances) else { return };
    job.spec.instances = job.spec.autoscale.map_or(count, |it| count.max(it.min).min(it.max));
    job.scaling.take_if(|decision| decision.to != job.spec.instances);
}

/// Passes changed values on to the stable version, except the configurations under test. Secrets
/// always follow, because the store drops a replaced value.
fn follow_bindings(stable: &mut Bindings, old: &Bindings, new: &Bindings, is_new_version: bool) {
    for (name, binding) in &mut stable.secrets {
        *binding = new.secrets.get(name).copied().unwrap_or(*binding);
    }
    for (name, binding) in stable.configs.iter_mut().filter(|_| !is_new_version) {
        if let Some(new) = new.configs.get(name).filter(|_| old.configs.get(name) == Some(binding))
        {
            binding.clone_from(new);
        }
    }
}

//! Assigns a service's endpoints to the versions of its rollout.

use synod_placement::{Instance, Job, Rollout, RolloutPhase, RolloutTrack};
use synod_routing::{EndpointVersion, UpstreamEndpoint, VersionSplit};
use synod_spec::BasisPoints;

use super::{StoreMirror, pair};

impl StoreMirror {
    /// Returns `None` if all endpoints are equal.
    pub(in crate::gateway) fn version_split(
        &self,
        app: &str,
        service: &str,
        endpoints: &[UpstreamEndpoint],
    ) -> Option<VersionSplit> {
        let job = self.job(app, service)?;
        let (rollout, is_open) = (job.rollout.as_ref()?, job.open_rollout().is_some());
        let version = |it: &UpstreamEndpoint| match self.instances.get(&pair(app, &it.instance)) {
            Some(instance) => endpoint_version(job, rollout, instance),
            None => EndpointVersion::Obsolete,
        };
        let versions: Vec<_> = endpoints.iter().map(version).collect();
        let is_counted = matches!(rollout.phase, RolloutPhase::Observing | RolloutPhase::Paused);
        (is_open || versions.contains(&EndpointVersion::Obsolete)).then_some(VersionSplit {
            rollout: rollout.id,
            counted_step: is_counted.then_some(rollout.step),
            weight: if is_open { rollout.weight } else { BasisPoints::ZERO },
            versions,
        })
    }
}

fn endpoint_version(job: &Job, rollout: &Rollout, instance: &Instance) -> EndpointVersion {
    match job.track(instance) {
        Some(RolloutTrack::Canary) if rollout.phase.is_running() => EndpointVersion::Canary,
        Some(RolloutTrack::Canary | RolloutTrack::Superseded) => EndpointVersion::Obsolete,
        None if is_obsolete_after(job, rollout, instance) => EndpointVersion::Obsolete,
        Some(RolloutTrack::Stable) | None => EndpointVersion::Stable,
    }
}

/// After a promotion, the old version keeps serving unless the new one has its full size.
fn is_obsolete_after(job: &Job, ended: &Rollout, instance: &Instance) -> bool {
    let has_switched = ended.phase == RolloutPhase::Promoted
        && (ended.policy.is_blue_green() || ended.policy.weight(ended.step) == BasisPoints::ALL);
    !job.version_id().matches(instance)
        && (has_switched || ended.superseded.iter().any(|version| version.matches(instance)))
}

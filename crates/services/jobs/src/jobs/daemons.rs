//! Refuses a change of `place.require` that would stop a daemon on every node.

use synod_controller::{VersionedRecord, list};
use synod_nodes::NodeRecord;
use synod_placement::{Desired, Job, JobState};
use synod_store::{KeyRange, SYNOD, Store};

use crate::ApplyError;
use crate::mirror::MirroredApp;

/// Checks the `changed` jobs of an app. A daemon that does not run yet may wait for its first node.
pub(super) async fn check_requirements(
    store: &dyn Store,
    state: &MirroredApp,
    changed: &[Job],
) -> Result<(), ApplyError> {
    for job in changed.iter().filter(|job| moves_running_daemon(state, job)) {
        let listed = list(store, SYNOD, &[KeyRange::prefix(NodeRecord::PREFIX)]).await?;
        let mut nodes = listed.kvs.iter().filter_map(|kv| NodeRecord::from_key_value(kv).ok());
        let (place, is_cluster) = (&job.spec.place, !listed.kvs.is_empty());
        if is_cluster && nodes.all(|(_, node)| place.unmet_condition(&node.labels).is_some()) {
            let (service, require) = (job.spec.name.clone(), place.require.clone());
            return Err(ApplyError::NoMatchingNode { service, require });
        }
    }
    Ok(())
}

fn moves_running_daemon(state: &MirroredApp, job: &Job) -> bool {
    let (name, place) = (&job.spec.name, &job.spec.place);
    place.per_node
        && job.state == JobState::Run
        && job.environment.is_none()
        && state.jobs.get(name).is_some_and(|old| old.value.spec.place != *place)
        && state.instances_of(name).iter().any(|it| {
            // A Pod's node is not among Synod's nodes.
            it.instance.desired == Desired::Run
                && it.status.as_ref().is_none_or(|status| status.pod.is_none())
        })
}

//! Gives a singleton's Pod its fencing token.
//!
//! The Pod is created with a scheduling gate. Its instance is committed under the epoch first, so
//! every leader gives it the same token: the serial of that instance.

use serde_json::json;
use synod_k8s::names;

use crate::part::PartView;
use crate::plan::Action;
use crate::pod::PodState;

impl PartView<'_> {
    /// Lets a gated Pod start once the service has no other.
    pub(crate) fn release_singleton(self) -> Option<Action> {
        let service = &self.job.spec.name;
        let pod = self.owned.pods.values().find(|pod| pod.is_gated && !pod.meta.is_terminating)?;
        let parts = || self.app.parts(service);
        let pods = parts().flat_map(|part| part.pods.values());
        let objects = parts().flat_map(|part| part.objects.values());
        if pods.filter(|pod| pod.state != PodState::Abandoned).count() > 1
            || objects.filter(|object| object.stamp.is_some()).count() > 1
        {
            return None;
        }
        let stored = self.app.state.instances_of(service);
        let own = stored
            .iter()
            .find(|old| old.status.and_then(|it| it.pod.as_ref()) == Some(&pod.meta.name))?;
        let patch = json!({
            "metadata": { "annotations": { names::FENCING_TOKEN: own.instance.serial().to_string() } },
            "spec": { "schedulingGates": [{ "name": names::FENCING_TOKEN, "$patch": "delete" }] },
        });
        Some(Action::patch_pod(pod, patch))
    }
}

//! Gives each Pod a slot.
//!
//! The Pods of a Deployment have no order, and Kubernetes chooses which of them to delete. The
//! remaining Pods therefore move down into free slots, so that a service's counts stay right.

use std::collections::BTreeSet;

use synod_placement::Job;

use crate::pod::{Pod, PodState};

/// Returns the slots of `pods`, each of which comes with its previous slot.
pub(crate) fn assign_slots(job: &Job, count: u32, pods: &[(&Pod, Option<u32>)]) -> Vec<u32> {
    let mut slots: Vec<_> = pods.iter().map(|(pod, slot)| pod.index.or(*slot)).collect();
    let mut taken = BTreeSet::new();
    for is_current in [true, false] {
        let mut group: Vec<_> = (0..pods.len()).collect();
        group.retain(|&i| !pods[i].0.meta.is_terminating);
        group.retain(|&i| pods[i].0.stamp.is_current(job) == is_current);
        let mut moving = group.clone();
        moving.retain(|&i| {
            let keeps_slot = slots[i].is_some_and(|slot| slot < count && taken.insert(slot));
            !keeps_slot && pods[i].0.index.is_none()
        });
        for (i, free) in moving.into_iter().zip((0..u32::MAX).filter(|s| !taken.contains(s))) {
            slots[i] = slots[i].filter(|_| free >= count).or(Some(free));
        }
        // An outdated Pod shares the slot of a successor that is not ready yet.
        let ready = group.into_iter().filter(|&i| pods[i].0.state == PodState::Ready);
        taken = ready.filter_map(|i| slots[i]).collect();
    }
    slots.into_iter().map(Option::unwrap_or_default).collect()
}

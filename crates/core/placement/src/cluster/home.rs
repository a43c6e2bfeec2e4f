//! Finds the slots that cannot run on just any node.

use std::collections::{BTreeMap, BTreeSet};

use synod_spec::Kind;

use super::Demand;
use crate::{Job, Reservation, data_group};

/// The nodes that have an app's data, by service and slot.
pub type SlotBindings<'a> = BTreeMap<(&'a str, u32), &'a str>;

/// A restriction on the node of one slot.
#[derive(Clone, Debug)]
pub(super) enum Home<'a> {
    /// The slot is a daemon's instance for this node.
    Daemon(&'a str),
    /// This node has the slot's data.
    Data(&'a str),
    /// The job runs from files on this node.
    Pinned(&'a str),
    /// The slot shares data that does not exist yet. Its node must suit all slots that share it.
    Shared(Demand),
    /// The slot needs files on both of these nodes.
    Split(&'a str, &'a str),
}

impl<'a> Home<'a> {
    pub(super) fn node(&self) -> Option<&'a str> {
        match self {
            Self::Daemon(node) | Self::Data(node) | Self::Pinned(node) => Some(node),
            Self::Shared(_) | Self::Split(..) => None,
        }
    }
}

/// Returns each slot of `job` with its restriction, if any. `jobs` are all jobs of the app.
pub(super) fn slot_homes<'a>(
    job: &'a Job,
    jobs: &[&'a Job],
    bindings: &SlotBindings<'a>,
) -> BTreeMap<u32, Option<Home<'a>>> {
    let slots = 0..job.spec.instances;
    if !job.spec.has_local_data() {
        return slots.map(|slot| (slot, job.pinned_node().map(Home::Pinned))).collect();
    }
    let services: Vec<_> = jobs.iter().map(|job| &job.spec).collect();
    let mut homes = BTreeMap::new();
    for slot in slots {
        if homes.contains_key(&slot) {
            continue;
        }
        let group = data_group(&services, &job.spec, slot);
        let find = |name: &str| jobs.iter().copied().find(|job| job.spec.name == name);
        let members: Vec<_> = group.iter().filter_map(|(name, _)| find(name)).collect();
        let mut nodes: BTreeSet<_> =
            group.iter().filter_map(|member| bindings.get(member).copied()).collect();
        nodes.extend(members.iter().filter_map(|job| job.pinned_node()));
        let home = match (nodes.pop_first(), nodes.pop_first()) {
            (Some(first), Some(second)) => Some(Home::Split(first, second)),
            (Some(node), None) => Some(Home::Data(node)),
            (None, _) => (group.len() > 1).then(|| Home::Shared(joint_demand(job, &members))),
        };
        let own = group.iter().filter(|(name, _)| *name == job.spec.name);
        homes.extend(own.map(|(_, slot)| (*slot, home.clone())));
    }
    homes
}

/// Returns the demand of a group with one slot for each entry of `members`. Its services run at the
/// same time, and its tasks before them.
fn joint_demand(job: &Job, members: &[&Job]) -> Demand {
    let mut place = job.spec.place.clone();
    let (mut sum, mut largest) = (Reservation::default(), Reservation::default());
    for spec in members.iter().map(|member| &member.spec) {
        place.require.extend_from_slice(&spec.place.require);
        place.architecture = place.architecture.or_else(|| spec.place.architecture.clone());
        let own = Reservation::of(spec);
        largest.cpu_millis = largest.cpu_millis.max(own.cpu_millis);
        largest.memory = largest.memory.max(own.memory);
        if spec.kind == Kind::Service {
            sum.add(&own);
        }
    }
    place.require.dedup();
    let reservation = Reservation {
        cpu_millis: sum.cpu_millis.max(largest.cpu_millis),
        memory: sum.memory.max(largest.memory),
        ports: sum.ports,
    };
    Demand { place, reservation, is_meshed: job.spec.is_meshed() }
}

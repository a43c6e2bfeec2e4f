//! Gives a daemon one slot for each node that should run it.
//!
//! A node keeps its slot for as long as an instance or a data binding connects the two.

use std::collections::{BTreeMap, BTreeSet};

use super::home::{Home, SlotBindings};
use super::placer::mismatch;
use super::{Cluster, Presence};
use crate::{Desired, Job, ObservedInstance};

pub(super) fn daemon_homes<'a>(
    cluster: &'a Cluster,
    job: &Job,
    instances: &[ObservedInstance<'a>],
    bindings: &SlotBindings<'a>,
) -> BTreeMap<u32, Option<Home<'a>>> {
    let bound = bindings.iter().filter(|((service, _), _)| *service == job.spec.name);
    let mut links: Vec<_> = bound.map(|((_, slot), node)| (*slot, *node)).collect();
    for desired in [Desired::Run, Desired::Stop] {
        let matching = instances.iter().map(|i| i.instance).filter(|i| i.desired == desired);
        links.extend(matching.filter_map(|i| Some((i.slot, i.node.as_deref()?))));
    }
    let mut nodes = wanted_nodes(cluster, job, instances);
    let (mut homes, mut linked) = (BTreeMap::new(), BTreeSet::new());
    for (slot, node) in links {
        if linked.insert(slot) && nodes.remove(node) {
            homes.insert(slot, Some(Home::Daemon(node)));
        }
    }
    // Held instances have no node. They come first, so that they keep their backoff.
    let used: BTreeSet<_> = instances.iter().map(|observed| observed.instance.slot).collect();
    let unused = (0..u32::MAX).filter(|slot| !used.contains(slot));
    let mut free = used.iter().copied().chain(unused).filter(|slot| !linked.contains(slot));
    if homes.is_empty() && nodes.is_empty() {
        // One held instance reports why no node matches.
        homes.extend(free.next().map(|slot| (slot, None)));
    }
    homes.extend(free.zip(nodes).map(|(slot, node)| (slot, Some(Home::Daemon(node)))));
    homes
}

fn wanted_nodes<'a>(
    cluster: &'a Cluster,
    job: &Job,
    instances: &[ObservedInstance<'_>],
) -> BTreeSet<&'a str> {
    let occupied: BTreeSet<_> = instances.iter().filter_map(|i| i.instance.node.as_ref()).collect();
    let wanted = cluster.nodes.iter().zip(&cluster.usage).filter(|(node, usage)| {
        let is_present = match node.presence {
            Presence::Up => true,
            Presence::Away | Presence::Braked => occupied.contains(&node.name),
            Presence::Lost => false,
        };
        let is_drained = node.is_draining && usage.movable == 0;
        is_present && !is_drained && mismatch(&job.spec.place, node).is_none()
    });
    wanted.map(|(node, _)| node.name.as_str()).collect()
}

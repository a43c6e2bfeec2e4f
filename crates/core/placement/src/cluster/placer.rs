//! Chooses the nodes for the instances of one service.
//!
//! A rejected node is counted under its first reason. The others are ranked by the service's
//! instances in their zone, then by those on the node, then by all instances on the node, and
//! finally by name.

use std::collections::BTreeMap;
use std::fmt;

use synod_spec::{Placement, Service};

use super::{Cluster, ClusterNode, NodeUsage, Presence};
use crate::Reservation;

/// The requirements of one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    pub place: Placement,
    pub reservation: Reservation,
    pub is_meshed: bool,
}

impl Demand {
    #[must_use]
    pub fn of(service: &Service) -> Self {
        let (place, reservation) = (service.place.clone(), Reservation::of(service));
        Self { place, reservation, is_meshed: service.is_meshed() }
    }
}

/// The reason why a node cannot take an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rejection<'a> {
    Absent,
    /// The node lacks this architecture.
    Architecture(&'a str),
    /// The node does not meet this condition of `place.require`.
    Label(&'a str),
    Draining,
    Cordoned,
    NoMeshSupport,
    Port(u16),
    Memory,
    Cpu,
    Full,
}

impl fmt::Display for Rejection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("not responding"),
            Self::Architecture(wanted) => write!(f, "not {wanted}"),
            Self::Label(condition) => write!(f, "not matching `{condition}`"),
            Self::Draining => f.write_str("draining"),
            Self::Cordoned => f.write_str("cordoned"),
            Self::NoMeshSupport => f.write_str("unable to run meshed instances"),
            Self::Port(number) => write!(f, "already using port {number}"),
            Self::Memory => f.write_str("short of memory"),
            Self::Cpu => f.write_str("short of CPU"),
            Self::Full => f.write_str("at the limit of instances"),
        }
    }
}

/// No node fits. Counts the nodes by reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unplaced<'a>(pub BTreeMap<Rejection<'a>, u32>);

impl fmt::Display for Unplaced<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<_> =
            self.0.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
        write!(f, "0 of {} nodes fit: {}", self.0.values().sum::<u32>(), parts.join(", "))
    }
}

/// Returns the constraint that the node fails regardless of its load.
pub(super) fn mismatch<'a>(place: &'a Placement, node: &ClusterNode) -> Option<Rejection<'a>> {
    match (&place.architecture, &node.architecture) {
        (Some(wanted), Some(own)) if wanted != own => Some(Rejection::Architecture(wanted)),
        _ => place.unmet_condition(&node.labels).map(Rejection::Label),
    }
}

/// Places a batch of instances of one service. Each placement takes the earlier ones into account.
#[derive(Debug)]
pub struct Placer<'a> {
    cluster: &'a Cluster,
    service: &'a Demand,
    /// The index in `in_zone` for each class of nodes.
    zones: Vec<usize>,
    /// The service's instances per value of the label that it spreads over.
    in_zone: Vec<u32>,
    /// The service's instances per node.
    on_node: Vec<u32>,
    /// This batch's instances per node.
    added: Vec<u32>,
}

impl<'a> Placer<'a> {
    /// `existing` has the node of each instance that the new ones are spread away from.
    #[must_use]
    pub fn new(cluster: &'a Cluster, service: &'a Demand, existing: &[&str]) -> Self {
        let label = service.place.spread.as_deref().unwrap_or(Placement::DEFAULT_SPREAD);
        let mut known = BTreeMap::new();
        let zones = cluster.class_examples.iter().map(|index| {
            let next = known.len();
            *known.entry(cluster.nodes[*index].labels.get(label)).or_insert(next)
        });
        let mut placer = Self {
            cluster,
            service,
            zones: zones.collect(),
            in_zone: vec![0; known.len()],
            on_node: vec![0; cluster.nodes.len()],
            added: vec![0; cluster.nodes.len()],
        };
        existing
            .iter()
            .filter_map(|name| cluster.index(name))
            .for_each(|index| placer.count(index));
        placer
    }

    /// Places an instance on the best node that meets `demand`, which is at least the service's.
    ///
    /// # Errors
    /// Fails if no node fits.
    pub fn place(&mut self, demand: &'a Demand) -> Result<&'a str, Unplaced<'a>> {
        let Cluster { nodes, usage, classes, class_examples } = self.cluster;
        let mismatches: Vec<_> =
            class_examples.iter().map(|index| mismatch(&demand.place, &nodes[*index])).collect();
        let rejection = |index: usize| match &nodes[index] {
            node if node.presence != Presence::Up => Some(Rejection::Absent),
            _ if mismatches[classes[index]].is_some() => mismatches[classes[index]],
            node if node.is_draining => Some(Rejection::Draining),
            node if node.is_cordoned => Some(Rejection::Cordoned),
            _ => self.shortage(index, &demand.reservation, &usage[index].earmarked),
        };
        let mut best = None;
        for (index, class) in classes.iter().enumerate() {
            let load = usage[index].used.instances + u64::from(self.added[index]);
            let rank = (self.in_zone[self.zones[*class]], self.on_node[index], load);
            if best.is_none_or(|(best, _)| rank < best) && rejection(index).is_none() {
                best = Some((rank, index));
            }
        }
        let Some((_, index)) = best else {
            let mut counts = BTreeMap::new();
            for reason in (0..nodes.len()).filter_map(rejection) {
                *counts.entry(reason).or_default() += 1;
            }
            return Err(Unplaced(counts));
        };
        self.add(index);
        Ok(&nodes[index].name)
    }

    /// Places an instance that can run only on the node `name`, even if that is cordoned or
    /// draining.
    pub(super) fn place_on(&mut self, name: &str) -> Result<(), Rejection<'a>> {
        let nodes = &self.cluster.nodes;
        let index = self.cluster.index(name).filter(|index| nodes[*index].presence == Presence::Up);
        let index = index.ok_or(Rejection::Absent)?;
        mismatch(&self.service.place, &nodes[index])
            .or_else(|| self.shortage(index, &self.service.reservation, &Reservation::default()))
            .map_or(Ok(()), Err)?;
        self.add(index);
        Ok(())
    }

    /// Returns the resource that the node lacks for `wanted`, if `kept` must stay free.
    fn shortage(
        &self,
        index: usize,
        wanted: &Reservation,
        kept: &Reservation,
    ) -> Option<Rejection<'a>> {
        let NodeUsage { used, ports, .. } = &self.cluster.usage[index];
        let (capacity, own) = (self.cluster.nodes[index].capacity, &self.service.reservation);
        let added = u64::from(self.added[index]);
        let free = |total: u64, used: u64, kept: u64, each: u64| {
            total
                .saturating_sub(used)
                .saturating_sub(kept)
                .saturating_sub(each.saturating_mul(added))
        };
        let is_taken = |port: &&u16| {
            ports.contains(port)
                || kept.ports.contains(port)
                || added > 0 && own.ports.contains(port)
        };
        if self.service.is_meshed && self.cluster.nodes[index].lacks_mesh_support {
            Some(Rejection::NoMeshSupport)
        } else if let Some(port) = wanted.ports.iter().find(is_taken) {
            Some(Rejection::Port(*port))
        } else if wanted.memory > free(capacity.memory, used.memory, kept.memory, own.memory) {
            Some(Rejection::Memory)
        } else if wanted.cpu_millis
            > free(capacity.cpu_millis, used.cpu_millis, kept.cpu_millis, own.cpu_millis)
        {
            Some(Rejection::Cpu)
        } else {
            (free(capacity.instances, used.instances, 0, 1) == 0).then_some(Rejection::Full)
        }
    }

    fn add(&mut self, index: usize) {
        self.added[index] += 1;
        self.count(index);
    }

    fn count(&mut self, index: usize) {
        self.on_node[index] += 1;
        self.in_zone[self.zones[self.cluster.classes[index]]] += 1;
    }
}

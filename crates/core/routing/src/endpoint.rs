//! Endpoints on this node and on others, and the choice between them.

use std::net::SocketAddr;
use std::sync::Arc;

/// A ready instance and its address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UpstreamEndpoint {
    pub instance: String,
    pub address: EndpointAddress,
    pub priority: EndpointPriority,
}

impl UpstreamEndpoint {
    /// Creates an endpoint that needs no tunnel.
    #[must_use]
    pub fn direct(instance: String, address: SocketAddr) -> Self {
        Self { instance, address: address.into(), priority: EndpointPriority::SameZone }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EndpointAddress {
    /// A port of the host or of one of its containers.
    Direct(SocketAddr),
    /// A port of a Kubernetes Pod, which may be on any machine.
    Pod(SocketAddr),
    Tunnel(Arc<TunnelAddress>),
}

impl From<SocketAddr> for EndpointAddress {
    fn from(address: SocketAddr) -> Self {
        Self::Direct(address)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TunnelAddress {
    pub node_id: String,
    pub target: crate::TunnelTarget,
}

/// An endpoint gets requests only if none of an earlier priority can take them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EndpointPriority {
    SameZone,
    OtherZone,
    /// The node's lease has expired, so the instance's health is unknown.
    Expired,
}

/// Returns one of the indexes below `count` that have the lowest rank, round-robin by `cursor`.
pub fn pick_lowest<R: Ord>(
    count: usize,
    cursor: usize,
    rank: impl Fn(usize) -> R,
) -> Option<usize> {
    // A rank may change at any time, so each is read once.
    let ranks: Vec<R> = (0..count).map(rank).collect();
    let lowest = ranks.iter().min()?;
    let mut best = (0..count).filter(|index| ranks[*index] == *lowest);
    best.nth(cursor % best.clone().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotates_over_the_lowest_rank() {
        let picks = [0, 1, 2].map(|cursor| pick_lowest(4, cursor, |index| [2, 1, 3, 1][index]));
        assert_eq!(picks, [Some(1), Some(3), Some(1)]);
        assert_eq!(pick_lowest(0, 0, |index| index), None);
    }
}

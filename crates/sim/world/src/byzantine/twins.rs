//! Twins: two honest copies of a member with one key (Bano et al., "Twins: BFT Systems Made
//! Robust", 2020). Together they equivocate, vote twice and lose state, without handwritten
//! attacks.
//!
//! Every other node is assigned to one side and communicates only with that side's copy. Sides are
//! redrawn each period. All first copies are on one side, and all second copies on the other.

use synod_base::Time;
use synod_record::NodeId;

use crate::keyed_rng::{KeyedRngs, RngDomain};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TwinSide {
    First,
    Second,
}

pub(super) struct Twins {
    rngs: KeyedRngs,
    members: Vec<NodeId>,
    period_us: u64,
}

impl Twins {
    pub(super) fn new(rngs: KeyedRngs) -> Self {
        Self { rngs, members: Vec::new(), period_us: 1 }
    }

    pub(super) fn has_twin(&self, member: NodeId) -> bool {
        self.members.contains(&member)
    }

    pub(super) fn add(&mut self, member: NodeId, period_us: u64) {
        self.members.push(member);
        self.period_us = period_us.max(1);
    }

    pub(super) fn remove(&mut self, member: NodeId) {
        self.members.retain(|twinned| *twinned != member);
    }

    /// Returns the copy of the receiver that gets a packet, or `None` if the receiver is on the
    /// other side.
    pub(super) fn route(
        &self,
        now: Time,
        (from, sender_side): (NodeId, TwinSide),
        to: NodeId,
    ) -> Option<TwinSide> {
        match (self.has_twin(from), self.has_twin(to)) {
            (false, false) => Some(TwinSide::First),
            (false, true) => Some(self.side(now, from)),
            (true, false) => (self.side(now, to) == sender_side).then_some(TwinSide::First),
            (true, true) => Some(sender_side),
        }
    }

    fn side(&self, now: Time, node: NodeId) -> TwinSide {
        let period = now.as_nanos() / 1_000 / self.period_us;
        let is_first = self.rngs.number(RngDomain::TwinSide, u64::from(node), period) & 1 == 0;
        if is_first { TwinSide::First } else { TwinSide::Second }
    }
}

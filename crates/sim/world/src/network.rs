//! The simulated network, which delays, drops and duplicates messages.
//!
//! Each direction of a link numbers its messages. A message's delivery derives from its sender,
//! receiver and number, unless the script specifies it or the link is cut or clogged (holding
//! messages back). Delays are whole microseconds, so that a script can reproduce them exactly.

use std::collections::BTreeMap;

use synod_base::{Time, Xoshiro256};
use synod_record::{
    LinkState, MessageFault, MessageKey, NetworkParams, NodeId, ScriptedMessageFault,
};

use crate::keyed_rng::{KeyedRngs, RngDomain, exponential};

/// The node id of the first client.
pub(crate) const FIRST_CLIENT: NodeId = 1000;

/// The drop reason of a message that was corrupted in transit.
pub(crate) const CHECKSUM_MISMATCH: &str = "checksum mismatch";

/// The maximum delay of a replay. Most replays arrive much sooner, while the message is still
/// relevant.
const REPLAY_DELAY_MAX_US: u64 = 3_000_000;

#[derive(Debug)]
pub(crate) struct SimNetwork {
    rngs: KeyedRngs,
    params: NetworkParams,
    message_faults: BTreeMap<MessageKey, MessageFault>,
    /// A `node_count` by `node_count` matrix with one row per sender.
    links: Vec<SimLink>,
    member_count: usize,
    node_count: usize,
    partitions: Vec<Partition>,
    /// Whether any link is permanently cut. Liveness mode does this to members outside the quorum
    /// that it heals.
    has_severed_links: bool,
}

/// One direction of a link.
#[derive(Clone, Copy, Debug, Default)]
struct SimLink {
    sent_count: u64,
    cut_until: Time,
    clogged_until: Time,
    slow_until: Time,
    slow_by_us: u64,
    is_severed: bool,
}

#[derive(Debug)]
struct Partition {
    /// The group of each member; zero for unlisted members.
    groups: Vec<u32>,
    until: Time,
}

/// The network's decision about a sent message.
#[derive(Clone, Debug)]
pub(crate) struct DeliveryPlan {
    /// The message's index on its link.
    pub(crate) number: u64,
    pub(crate) arrivals: Arrivals,
    /// Only meaningful if `arrivals` is empty.
    pub(crate) drop_reason: &'static str,
}

/// A message's arrival times, in microseconds after it was sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Arrivals {
    inline: [u64; 3],
    len: usize,
    /// Only handwritten scripts have more than three arrivals.
    overflow: Vec<u64>,
}

impl Arrivals {
    fn push(&mut self, after_us: u64) {
        if self.len < self.inline.len() {
            self.inline[self.len] = after_us;
            self.len += 1;
        } else {
            self.overflow.push(after_us);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.inline[..self.len].iter().chain(&self.overflow).copied()
    }
}

impl SimNetwork {
    /// Creates a network for up to `members` members, numbered from 1, and `clients` clients,
    /// numbered from [`FIRST_CLIENT`].
    pub(crate) fn new(
        rngs: KeyedRngs,
        params: NetworkParams,
        message_faults: &[ScriptedMessageFault],
        members: usize,
        clients: usize,
    ) -> Self {
        let node_count = members + clients;
        Self {
            rngs,
            params,
            message_faults: message_faults
                .iter()
                .map(|fault| (fault.message, fault.fault.clone()))
                .collect(),
            links: vec![SimLink::default(); node_count * node_count],
            member_count: members,
            node_count,
            partitions: Vec::new(),
            has_severed_links: false,
        }
    }

    /// Plans a message's delivery. With `is_stream`, it is never duplicated or replayed, as over
    /// TCP.
    pub(crate) fn send(
        &mut self,
        now: Time,
        from: NodeId,
        to: NodeId,
        is_stream: bool,
    ) -> DeliveryPlan {
        let index = self.link_index(from, to);
        let link = &mut self.links[index];
        let number = link.sent_count;
        link.sent_count += 1;
        let link = *link;
        let lost =
            |reason| DeliveryPlan { number, arrivals: Arrivals::default(), drop_reason: reason };
        if !self.message_faults.is_empty()
            && let Some(MessageFault::Arrives { after_us }) =
                self.message_faults.get(&MessageKey { from, to, number })
        {
            let mut delivery = lost("dropped by the script");
            let times = if is_stream { 1 } else { after_us.len() };
            after_us.iter().take(times).for_each(|after| delivery.arrivals.push(*after));
            return delivery;
        }
        if self.has_severed_links && link.is_severed || now < link.cut_until {
            return lost("the link is cut");
        }
        if self.is_partitioned(now, from, to) {
            return lost("on the other side of a partition");
        }
        let mut rng =
            self.rngs.rng(RngDomain::Delivery, u64::from(from) << 32 | u64::from(to), number);
        let params = &self.params;
        if params.loss_ppm > 0 && rng.chance(params.loss_ppm) {
            return lost("lost");
        }
        if params.corrupt_ppm > 0 && rng.chance(params.corrupt_ppm) {
            return lost(CHECKSUM_MISMATCH);
        }
        let mut delivery = DeliveryPlan { number, arrivals: Arrivals::default(), drop_reason: "" };
        let delay = self.delay_us(&mut rng, now, link, from, to);
        delivery.arrivals.push(delay);
        if is_stream {
            return delivery;
        }
        if params.duplicate_ppm > 0 && rng.chance(params.duplicate_ppm) {
            let delay = self.delay_us(&mut rng, now, link, from, to);
            delivery.arrivals.push(delay);
        }
        if params.replay_ppm > 0 && rng.chance(params.replay_ppm) {
            let replay_delay_max = REPLAY_DELAY_MAX_US >> rng.below(12);
            delivery.arrivals.push(delay + 1 + rng.below(replay_delay_max));
        }
        delivery
    }

    /// Decides whether to damage this message, should it be a snapshot chunk. If so, returns the
    /// RNG that chooses the damage.
    pub(crate) fn chunk_damage_rng(&self, message: MessageKey) -> Option<Xoshiro256> {
        let ppm = self.params.chunk_damage_ppm;
        if ppm == 0 {
            return None;
        }
        let link = u64::from(message.from) << 32 | u64::from(message.to);
        let mut rng = self.rngs.rng(RngDomain::ChunkDamage, link, message.number);
        rng.chance(ppm).then_some(rng)
    }

    pub(crate) fn zone(&self, node: NodeId) -> usize {
        let zone = match node.checked_sub(FIRST_CLIENT) {
            Some(client) => self.params.client_zones.get(client as usize),
            None => self.params.zones.get((node as usize).wrapping_sub(1)),
        };
        zone.copied().unwrap_or(0) as usize
    }

    fn delay_us(
        &self,
        rng: &mut Xoshiro256,
        now: Time,
        link: SimLink,
        from: NodeId,
        to: NodeId,
    ) -> u64 {
        let params = &self.params;
        let mut delay = params.delay_min_us.max(1) + exponential(rng, params.delay_mean_us);
        if !params.zone_delay_us.is_empty() {
            let row = params.zone_delay_us.get(self.zone(from));
            delay += row.and_then(|row| row.get(self.zone(to))).copied().unwrap_or(0);
        }
        if now < link.slow_until {
            delay += link.slow_by_us;
        }
        if now < link.clogged_until {
            delay += u64::try_from(link.clogged_until.since(now).as_micros()).unwrap_or(u64::MAX);
        }
        delay
    }

    /// Changes one direction of a link for a while. Unknown nodes have no link.
    pub(crate) fn set_link(&mut self, from: NodeId, to: NodeId, state: LinkState, until: Time) {
        if !self.is_node(from) || !self.is_node(to) || from == to {
            return;
        }
        let index = self.link_index(from, to);
        let link = &mut self.links[index];
        match state {
            LinkState::Clogged => link.clogged_until = link.clogged_until.max(until),
            LinkState::Cut => link.cut_until = link.cut_until.max(until),
            LinkState::Slow { by_us } => {
                link.slow_until = link.slow_until.max(until);
                link.slow_by_us = by_us;
            }
        }
    }

    /// Separates the members of different groups until `until`.
    pub(crate) fn partition(&mut self, groups: &[Vec<u32>], until: Time) {
        let mut group_of = vec![0; self.member_count + 1];
        for (number, group) in (1..).zip(groups) {
            for member in group {
                if let Some(slot) = group_of.get_mut(*member as usize) {
                    *slot = number;
                }
            }
        }
        self.partitions.push(Partition { groups: group_of, until });
    }

    /// Returns whether the link is neither cut, clogged nor partitioned.
    pub(crate) fn is_reachable(&self, now: Time, from: NodeId, to: NodeId) -> bool {
        let link = self.links[self.link_index(from, to)];
        let is_cut = self.has_severed_links && link.is_severed
            || now < link.cut_until
            || now < link.clogged_until;
        !is_cut && !self.is_partitioned(now, from, to)
    }

    fn is_partitioned(&self, now: Time, from: NodeId, to: NodeId) -> bool {
        if from >= FIRST_CLIENT || to >= FIRST_CLIENT {
            return false;
        }
        self.partitions.iter().any(|partition| {
            now < partition.until
                && partition.groups[from as usize] != partition.groups[to as usize]
        })
    }

    /// Clears all network faults.
    pub(crate) fn heal(&mut self) {
        let params = &mut self.params;
        params.loss_ppm = 0;
        params.duplicate_ppm = 0;
        params.replay_ppm = 0;
        params.corrupt_ppm = 0;
        params.chunk_damage_ppm = 0;
        self.partitions.clear();
        for link in &mut self.links {
            *link = SimLink { sent_count: link.sent_count, ..SimLink::default() };
        }
    }

    /// Cuts one direction of a link permanently.
    pub(crate) fn sever(&mut self, from: NodeId, to: NodeId) {
        self.has_severed_links = true;
        let index = self.link_index(from, to);
        self.links[index].is_severed = true;
    }

    fn is_node(&self, node: NodeId) -> bool {
        let node = node as usize;
        let clients = FIRST_CLIENT as usize;
        (1..=self.member_count).contains(&node)
            || (clients..clients + self.node_count - self.member_count).contains(&node)
    }

    fn link_index(&self, from: NodeId, to: NodeId) -> usize {
        let index = |node: NodeId| {
            if node >= FIRST_CLIENT {
                self.member_count + (node - FIRST_CLIENT) as usize
            } else {
                node as usize - 1
            }
        };
        index(from) * self.node_count + index(to)
    }
}

#[cfg(test)]
mod tests;

//! The network: which messages arrive, when, and how often.
//!
//! Every link counts its messages, each way. A message's fate follows from its sender, receiver and
//! number, unless the script writes it down or the link is cut or clogged. Delays are whole
//! microseconds, so that a fate can be written down exactly as it was.

use std::collections::BTreeMap;

use synod_base::{Time, Xoshiro256};
use synod_record::{
    LinkState, MessageFault, MessageKey, NetworkParams, NodeId, ScriptedMessageFault,
};

use crate::keyed::{About, Keyed, exponential};

/// Clients' numbers begin here.
pub(crate) const CLIENTS: NodeId = 1000;

/// Why a message does not arrive whose bytes have changed on the way.
pub(crate) const GARBLED: &str = "garbled, as its checksum tells";

/// How much later a replayed message may come. As often as not it comes much sooner, when what it
/// was about is still going on.
const REPLAY_US: u64 = 3_000_000;

/// All links.
#[derive(Debug)]
pub(crate) struct Network {
    keyed: Keyed,
    dials: NetworkParams,
    fates: BTreeMap<MessageKey, MessageFault>,
    /// Row by row: the links from one node to all others.
    links: Vec<Link>,
    members: usize,
    width: usize,
    partitions: Vec<Partition>,
    /// Links that are cut for good: in liveness mode, those that lead out of the core.
    severed: bool,
}

/// One direction of a link.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    sent: u64,
    cut: Time,
    clogged: Time,
    slow: Time,
    slow_by_us: u64,
    is_severed: bool,
}

#[derive(Debug)]
struct Partition {
    /// The group of each member; those in none are in group zero.
    groups: Vec<u32>,
    until: Time,
}

/// What is to become of a message that was sent.
#[derive(Clone, Debug)]
pub(crate) struct Sending {
    /// How manieth on its link, from zero.
    pub(crate) number: u64,
    /// Each of its arrivals.
    pub(crate) arrivals: Arrivals,
    /// Why it does not arrive, when it does not.
    pub(crate) why: &'static str,
}

/// When a message arrives, in microseconds after it was sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Arrivals {
    first: [u64; 3],
    len: usize,
    /// More than three come only from scripts written by hand.
    more: Vec<u64>,
}

impl Arrivals {
    fn push(&mut self, after_us: u64) {
        if self.len < self.first.len() {
            self.first[self.len] = after_us;
            self.len += 1;
        } else {
            self.more.push(after_us);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.first[..self.len].iter().chain(&self.more).copied()
    }
}

impl Network {
    /// A network of at most so many members, numbered from 1, and clients, numbered from
    /// [`CLIENTS`].
    pub(crate) fn new(
        keyed: Keyed,
        dials: NetworkParams,
        fates: &[ScriptedMessageFault],
        members: usize,
        clients: usize,
    ) -> Self {
        let width = members + clients;
        Self {
            keyed,
            dials,
            fates: fates.iter().map(|fate| (fate.message, fate.fault.clone())).collect(),
            links: vec![Link::default(); width * width],
            members,
            width,
            partitions: Vec::new(),
            severed: false,
        }
    }

    /// Sends a message. One of a `is_stream` is neither repeated nor replayed, as TCP sees to.
    pub(crate) fn send(&mut self, now: Time, from: NodeId, to: NodeId, is_stream: bool) -> Sending {
        let place = self.place(from, to);
        let link = &mut self.links[place];
        let number = link.sent;
        link.sent += 1;
        let link = *link;
        let lost = |why| Sending { number, arrivals: Arrivals::default(), why };
        if !self.fates.is_empty()
            && let Some(MessageFault::Arrives { after_us }) =
                self.fates.get(&MessageKey { from, to, number })
        {
            let mut sending = lost("lost as the script has it");
            let times = if is_stream { 1 } else { after_us.len() };
            after_us.iter().take(times).for_each(|after| sending.arrivals.push(*after));
            return sending;
        }
        if self.severed && link.is_severed || now < link.cut {
            return lost("the link is cut");
        }
        if self.is_partitioned(now, from, to) {
            return lost("on the other side of a partition");
        }
        let mut dice = self.keyed.dice(About::Fate, u64::from(from) << 32 | u64::from(to), number);
        let dials = &self.dials;
        if dials.loss_ppm > 0 && dice.chance(dials.loss_ppm) {
            return lost("lost");
        }
        if dials.corrupt_ppm > 0 && dice.chance(dials.corrupt_ppm) {
            return lost(GARBLED);
        }
        let mut sending = Sending { number, arrivals: Arrivals::default(), why: "" };
        let delay = self.delay_us(&mut dice, now, link, from, to);
        sending.arrivals.push(delay);
        if is_stream {
            return sending;
        }
        if dials.duplicate_ppm > 0 && dice.chance(dials.duplicate_ppm) {
            let delay = self.delay_us(&mut dice, now, link, from, to);
            sending.arrivals.push(delay);
        }
        if dials.replay_ppm > 0 && dice.chance(dials.replay_ppm) {
            let later_max = REPLAY_US >> dice.below(12);
            sending.arrivals.push(delay + 1 + dice.below(later_max));
        }
        sending
    }

    /// The dice that damage this message, if it is to be damaged in case it is a chunk of a snapshot.
    pub(crate) fn damage(&self, message: MessageKey) -> Option<Xoshiro256> {
        let ppm = self.dials.chunk_damage_ppm;
        if ppm == 0 {
            return None;
        }
        let link = u64::from(message.from) << 32 | u64::from(message.to);
        let mut dice = self.keyed.dice(About::Damage, link, message.number);
        dice.chance(ppm).then_some(dice)
    }

    pub(crate) fn zone(&self, node: NodeId) -> usize {
        let zone = match node.checked_sub(CLIENTS) {
            Some(client) => self.dials.client_zones.get(client as usize),
            None => self.dials.zones.get((node as usize).wrapping_sub(1)),
        };
        zone.copied().unwrap_or(0) as usize
    }

    fn delay_us(
        &self,
        dice: &mut Xoshiro256,
        now: Time,
        link: Link,
        from: NodeId,
        to: NodeId,
    ) -> u64 {
        let dials = &self.dials;
        let mut delay = dials.delay_min_us.max(1) + exponential(dice, dials.delay_mean_us);
        if !dials.zone_delay_us.is_empty() {
            let row = dials.zone_delay_us.get(self.zone(from));
            delay += row.and_then(|row| row.get(self.zone(to))).copied().unwrap_or(0);
        }
        if now < link.slow {
            delay += link.slow_by_us;
        }
        if now < link.clogged {
            delay += u64::try_from(link.clogged.since(now).as_micros()).unwrap_or(u64::MAX);
        }
        delay
    }

    /// Changes one direction of a link for a while. Unknown nodes have no link.
    pub(crate) fn set_link(&mut self, from: NodeId, to: NodeId, state: LinkState, until: Time) {
        if !self.is_node(from) || !self.is_node(to) || from == to {
            return;
        }
        let place = self.place(from, to);
        let link = &mut self.links[place];
        match state {
            LinkState::Clogged => link.clogged = link.clogged.max(until),
            LinkState::Cut => link.cut = link.cut.max(until),
            LinkState::Slow { by_us } => {
                link.slow = link.slow.max(until);
                link.slow_by_us = by_us;
            }
        }
    }

    /// Keeps members of different groups apart for a while.
    pub(crate) fn partition(&mut self, groups: &[Vec<u32>], until: Time) {
        let mut group_of = vec![0; self.members + 1];
        for (number, group) in (1..).zip(groups) {
            for member in group {
                if let Some(place) = group_of.get_mut(*member as usize) {
                    *place = number;
                }
            }
        }
        self.partitions.push(Partition { groups: group_of, until });
    }

    /// Whether anything sent now would get from one to the other.
    pub(crate) fn reaches(&self, now: Time, from: NodeId, to: NodeId) -> bool {
        let link = self.links[self.place(from, to)];
        let is_cut = self.severed && link.is_severed || now < link.cut || now < link.clogged;
        !is_cut && !self.is_partitioned(now, from, to)
    }

    fn is_partitioned(&self, now: Time, from: NodeId, to: NodeId) -> bool {
        if from >= CLIENTS || to >= CLIENTS {
            return false;
        }
        self.partitions.iter().any(|partition| {
            now < partition.until
                && partition.groups[from as usize] != partition.groups[to as usize]
        })
    }

    /// Ends everything that ails the network.
    pub(crate) fn heal(&mut self) {
        let dials = &mut self.dials;
        dials.loss_ppm = 0;
        dials.duplicate_ppm = 0;
        dials.replay_ppm = 0;
        dials.corrupt_ppm = 0;
        dials.chunk_damage_ppm = 0;
        self.partitions.clear();
        for link in &mut self.links {
            *link = Link { sent: link.sent, ..Link::default() };
        }
    }

    /// Cuts one direction of a link for good.
    pub(crate) fn sever(&mut self, from: NodeId, to: NodeId) {
        self.severed = true;
        let place = self.place(from, to);
        self.links[place].is_severed = true;
    }

    fn is_node(&self, node: NodeId) -> bool {
        let node = node as usize;
        let clients = CLIENTS as usize;
        (1..=self.members).contains(&node)
            || (clients..clients + self.width - self.members).contains(&node)
    }

    fn place(&self, from: NodeId, to: NodeId) -> usize {
        let place = |node: NodeId| {
            if node >= CLIENTS {
                self.members + (node - CLIENTS) as usize
            } else {
                node as usize - 1
            }
        };
        place(from) * self.width + place(to)
    }
}

#[cfg(test)]
mod tests;

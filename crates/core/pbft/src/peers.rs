//! What the other members say of themselves, and how much each is given.
//!
//! The paper assumes that lost messages are sent again. Here each member tells its status at every
//! tick, and the others send what it lacks. A status may be a lie, so it only ever causes help, of a
//! bounded amount, or counts as one of f + 1 wishes for another view.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};
use core::time::Duration;

use synod_base::{MemberId, Time};

use crate::message::PbftStatus;
use crate::numbers::{Epoch, Sequence};
use crate::overview::PeerOverview;
use crate::roster::Roster;

/// Questions of one member that are answered in a tick.
const FETCHES_PER_TICK_MAX: u32 = 32;

#[derive(Debug, Default)]
pub(crate) struct PeerTracker {
    peers: BTreeMap<MemberId, TrackedPeer>,
    /// Who was last asked for decisions.
    fetch_source: MemberId,
}

#[derive(Debug, Default)]
struct TrackedPeer {
    status: PbftStatus,
    last_seen: Time,
    /// How far it said it had executed at the last tick.
    executed_before: Sequence,
    last_resend: Option<Time>,
    fetches: u32,
}

impl PeerTracker {
    /// Notes a status. Answers whether the member may be sent again what it lacks.
    pub(crate) fn on_status(
        &mut self,
        now: Time,
        from: MemberId,
        status: PbftStatus,
        resend_interval: Duration,
    ) -> bool {
        let peer = self.peers.entry(from).or_default();
        (peer.status, peer.last_seen) = (status, now);
        let is_due = peer.last_resend.is_none_or(|resent| now.since(resent) >= resend_interval);
        if is_due {
            peer.last_resend = Some(now);
        }
        is_due
    }

    /// A member's last status, if it is in this epoch.
    pub(crate) fn status(&self, member: MemberId, epoch: Epoch) -> Option<&PbftStatus> {
        self.peers.get(&member).map(|peer| &peer.status).filter(|status| status.epoch == epoch)
    }

    /// The last batch that f + 1 other members say they have executed, so one honest member has. `None` until so
    /// many have been heard that they make a quorum with this one.
    pub(crate) fn executed(&self, roster: &Roster) -> Option<Sequence> {
        let mut all: Vec<Sequence> = self.peers.values().map(|peer| peer.status.executed).collect();
        all.sort_unstable();
        all.iter()
            .rev()
            .nth(roster.max_faulty())
            .copied()
            .filter(|_| all.len() + 1 >= roster.quorum())
    }

    /// Whether another question of this member is answered in this tick. Its status must have come first.
    pub(crate) fn allow_fetch(&mut self, member: MemberId) -> bool {
        let Some(peer) = self.peers.get_mut(&member) else { return false };
        peer.fetches = peer.fetches.saturating_add(1);
        peer.fetches <= FETCHES_PER_TICK_MAX
    }

    /// Answers whom to ask for decisions: a member that had more than `complete` a tick ago. They take
    /// turns, since a liar may claim what it never sends.
    pub(crate) fn on_tick(&mut self, complete: Sequence) -> Option<MemberId> {
        let later = self.peers.range((Excluded(self.fetch_source), Unbounded));
        let mut round_robin = later.chain(self.peers.range(..=self.fetch_source));
        let next = round_robin.find(|(_, peer)| peer.executed_before > complete).map(|(id, _)| *id);
        self.fetch_source = next.unwrap_or(self.fetch_source);
        for peer in self.peers.values_mut() {
            (peer.executed_before, peer.fetches) = (peer.status.executed, 0);
        }
        next
    }

    /// Whether the member whose turn it is says that it has more than `complete`.
    pub(crate) fn has_more(&self, member: MemberId, complete: Sequence) -> bool {
        member == self.fetch_source
            && self.peers.get(&member).is_some_and(|peer| peer.executed_before > complete)
    }

    pub(crate) fn on_handover(&mut self, roster: &Roster) {
        self.peers.retain(|id, _| roster.member(*id).is_some());
    }

    pub(crate) fn overview(&self, now: Time) -> Vec<PeerOverview> {
        let to_overview = |(id, peer): (&MemberId, &TrackedPeer)| PeerOverview {
            id: *id,
            status: peer.status,
            silent_for: now.since(peer.last_seen),
        };
        self.peers.iter().map(to_overview).collect()
    }
}

//! Tracks each peer's reported status and rate-limits the replies to it.
//!
//! The paper assumes that lost messages are retransmitted. Here each member broadcasts its status
//! at every tick, and its peers resend the missing messages. A status is untrusted, so it only
//! triggers a bounded amount of resending, or counts as one of the f + 1 requests for a view
//! change.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};
use core::time::Duration;

use synod_base::{MemberId, Time};

use crate::message::PbftStatus;
use crate::numbers::{Epoch, Sequence};
use crate::overview::PeerOverview;
use crate::roster::Roster;

/// Maximum number of fetch requests served per peer and tick.
const FETCHES_PER_TICK_MAX: u32 = 32;

#[derive(Debug, Default)]
pub(crate) struct PeerTracker {
    peers: BTreeMap<MemberId, TrackedPeer>,
    /// The peer from which decisions were last requested.
    fetch_source: MemberId,
}

#[derive(Debug, Default)]
struct TrackedPeer {
    status: PbftStatus,
    last_seen: Time,
    executed_at_last_tick: Sequence,
    last_resend: Option<Time>,
    fetches_this_tick: u32,
}

impl PeerTracker {
    /// Records a peer's status. Returns whether a resend to that peer is due.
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

    /// Returns a peer's last status if the peer is in `epoch`.
    pub(crate) fn status(&self, member: MemberId, epoch: Epoch) -> Option<&PbftStatus> {
        self.peers.get(&member).map(|peer| &peer.status).filter(|status| status.epoch == epoch)
    }

    /// Returns the last batch that f + 1 peers, and thus one honest peer, report as executed.
    /// Returns `None` until the reporting peers and this member form a quorum.
    pub(crate) fn confirmed_executed(&self, roster: &Roster) -> Option<Sequence> {
        let mut reported: Vec<Sequence> =
            self.peers.values().map(|peer| peer.status.executed).collect();
        reported.sort_unstable();
        reported
            .iter()
            .rev()
            .nth(roster.max_faulty())
            .copied()
            .filter(|_| reported.len() + 1 >= roster.quorum())
    }

    /// Counts a fetch request and returns whether it is within this tick's limit. A peer must send
    /// its status first.
    pub(crate) fn allow_fetch(&mut self, member: MemberId) -> bool {
        let Some(peer) = self.peers.get_mut(&member) else { return false };
        peer.fetches_this_tick = peer.fetches_this_tick.saturating_add(1);
        peer.fetches_this_tick <= FETCHES_PER_TICK_MAX
    }

    /// Resets the rate limits and picks a peer to fetch decisions from: one that was already ahead
    /// a tick ago. This member has all batches up to `complete_until`. The choice is round-robin,
    /// since a faulty peer may claim decisions and never send them.
    pub(crate) fn on_tick(&mut self, complete_until: Sequence) -> Option<MemberId> {
        let later = self.peers.range((Excluded(self.fetch_source), Unbounded));
        let mut round_robin = later.chain(self.peers.range(..=self.fetch_source));
        let next = round_robin
            .find(|(_, peer)| peer.executed_at_last_tick > complete_until)
            .map(|(id, _)| *id);
        self.fetch_source = next.unwrap_or(self.fetch_source);
        for peer in self.peers.values_mut() {
            (peer.executed_at_last_tick, peer.fetches_this_tick) = (peer.status.executed, 0);
        }
        next
    }

    /// Returns whether `member` is the current fetch source and reports decisions beyond
    /// `complete_until`.
    pub(crate) fn has_more(&self, member: MemberId, complete_until: Sequence) -> bool {
        member == self.fetch_source
            && self
                .peers
                .get(&member)
                .is_some_and(|peer| peer.executed_at_last_tick > complete_until)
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

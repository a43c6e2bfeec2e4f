//! The state and helpers that one Byzantine member uses to build attacks.

use synod_base::{MemberId, Time, Xoshiro256};
use synod_pbft::{
    Committee, Hash, Pbft, PbftMessage, PbftVote, QuorumCertificate, RequestBatch, Sequence,
    SignedVote, Signer, VotePhase,
};
use synod_record::NodeId;

use super::coalition::Coalition;
use crate::byzantine::context::{PbftPacket, PbftSimContext};
use crate::byzantine::host::PbftHost;
use crate::byzantine::settings;
use crate::keyed_rng::RngDomain;

pub(super) struct AttackerContext<'a, 'r> {
    pub(super) ctx: &'a mut PbftSimContext<'r>,
    pub(super) host: &'a PbftHost,
    pub(super) pbft: &'a Pbft,
    pub(super) committee: &'a Committee,
    pub(super) coalition: &'a mut Coalition,
    pub(super) rng: &'a mut Xoshiro256,
    /// The extra delay of subsequently sent messages.
    pub(super) delay_us: u64,
}

impl AttackerContext<'_, '_> {
    pub(super) fn id(&self) -> MemberId {
        settings::member_id(self.host.node_id)
    }

    pub(super) fn wall(&self) -> Time {
        self.ctx.wall()
    }

    pub(super) fn sign(&self, vote: PbftVote) -> SignedVote {
        let signature = self.host.key.sign(&vote.hash(self.committee.cluster));
        SignedVote { vote, voter: self.id(), signature }
    }

    /// Builds a vote in the attacker's current view.
    pub(super) fn vote(&self, phase: VotePhase, sequence: Sequence, digest: Hash) -> PbftVote {
        PbftVote {
            phase,
            epoch: self.committee.epoch,
            view: self.pbft.status().view,
            sequence,
            digest,
        }
    }

    /// Builds a certificate signed only by Byzantine members. With `is_padded`, signatures are
    /// repeated to reach the quorum size.
    pub(super) fn coalition_certificate(
        &self,
        vote: PbftVote,
        is_padded: bool,
    ) -> QuorumCertificate {
        let votes = self.coalition.sign_all(self.committee, vote);
        let count = if is_padded { self.committee.roster.quorum() } else { votes.len() };
        let mut signatures: Vec<_> =
            votes.iter().cycle().take(count).map(|it| (it.voter, it.signature)).collect();
        signatures.sort_unstable();
        QuorumCertificate { vote, signatures }
    }

    /// Builds a valid batch that no other member would propose.
    pub(super) fn empty_batch(&self) -> RequestBatch {
        RequestBatch::new(self.wall(), Vec::new())
    }

    /// Returns a sequence number that most members have not decided yet.
    pub(super) fn undecided_sequence(&mut self) -> Sequence {
        self.pbft.status().executed.plus(1 + self.rng.below(2))
    }

    /// Picks one of `count` strategies. The result depends only on the seed and the arguments, so
    /// all attackers use the same strategy for a given `subject` (a view or sequence number).
    pub(super) fn coalition_strategy(&self, subject: u64, count: u64) -> u64 {
        self.ctx.rngs.number(RngDomain::Lie, count, subject) % count
    }

    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.rng.below(items.len().max(1) as u64) as usize).cloned()
    }

    pub(super) fn honest_members(&self) -> Vec<NodeId> {
        let members = settings::node_ids(&self.committee.roster);
        members.filter(|member| !self.coalition.includes(settings::member_id(*member))).collect()
    }

    pub(super) fn pick_honest_member(&mut self) -> Option<NodeId> {
        self.pick(&self.honest_members())
    }

    pub(super) fn send(&mut self, to: NodeId, message: PbftMessage) {
        self.send_packet(to, PbftPacket::Message(message));
    }

    pub(super) fn send_packet(&mut self, to: NodeId, packet: PbftPacket) {
        self.ctx.send_as((self.host.node_id, self.host.side), to, packet, self.delay_us);
    }
}

/// Derives a digest that matches no batch.
pub(super) fn bogus_digest(digest: Hash) -> Hash {
    Hash::of("junk", &digest)
}

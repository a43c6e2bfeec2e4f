//! State shared by all Byzantine members: their signing keys and the messages that any of them has
//! seen.

use std::collections::{BTreeMap, BTreeSet};

use synod_base::MemberId;
use synod_pbft::{
    Committee, Epoch, Hash, PbftMessage, PbftVote, QuorumCertificate, RequestBatch, Sequence,
    Signature, SignedRequest, SignedVote, Signer, View, VotePhase,
};
use synod_record::NodeId;

use crate::byzantine::keys::FakeKey;
use crate::byzantine::settings;

/// A sortable form of a vote. The `u8` is its phase.
type VoteKey = (Epoch, Sequence, View, u8, Hash);

pub(super) struct Coalition {
    members: BTreeSet<NodeId>,
    /// The known signatures of each vote, ordered by sequence number and view.
    votes: BTreeMap<VoteKey, (PbftVote, BTreeMap<MemberId, Signature>)>,
    batches: BTreeMap<Hash, RequestBatch>,
    /// The first request that was proposed.
    pub(super) oldest_request: Option<SignedRequest>,
    /// Maps a batch's digest to the digest of the conflicting batch that deceived members get.
    pub(super) forks: BTreeMap<Hash, Hash>,
    /// Messages to replay: every handover, snapshot offer, view change and new view.
    /// `sampled_messages` adds a sample of all kinds.
    pub(super) rare_messages: Vec<PbftMessage>,
    pub(super) sampled_messages: Vec<PbftMessage>,
    message_count: u64,
}

impl Coalition {
    pub(super) fn new(members: BTreeSet<NodeId>) -> Self {
        Self {
            members,
            votes: BTreeMap::new(),
            batches: BTreeMap::new(),
            oldest_request: None,
            forks: BTreeMap::new(),
            rare_messages: Vec::new(),
            sampled_messages: Vec::new(),
            message_count: 0,
        }
    }

    pub(super) fn includes(&self, member: MemberId) -> bool {
        self.members.contains(&settings::node_id(member))
    }

    /// Records an unaltered message from the production code.
    pub(super) fn record(&mut self, message: &PbftMessage) {
        match message {
            PbftMessage::Checkpoint(signed)
            | PbftMessage::Commit(signed)
            | PbftMessage::Prepare { signed, .. } => self.record_vote(signed),
            PbftMessage::PrePrepare { signed, batch } => {
                self.record_vote(signed);
                self.batches.entry(batch.digest()).or_insert_with(|| batch.clone());
                self.oldest_request =
                    self.oldest_request.take().or(batch.requests().first().cloned());
            }
            PbftMessage::Handover(_)
            | PbftMessage::NewView(_)
            | PbftMessage::Offer(_)
            | PbftMessage::ViewChange(_)
                if self.rare_messages.last() != Some(message) =>
            {
                self.rare_messages.push(message.clone());
            }
            _ => {}
        }
        self.message_count += 1;
        if self.message_count.is_multiple_of(13) {
            self.sampled_messages.push(message.clone());
        }
    }

    fn record_vote(&mut self, SignedVote { vote, voter, signature }: &SignedVote) {
        let key = (vote.epoch, vote.sequence, vote.view, vote.phase as u8, vote.digest);
        self.votes.entry(key).or_insert((*vote, BTreeMap::new())).1.insert(*voter, *signature);
    }

    pub(super) fn batch(&self, digest: Hash) -> Option<&RequestBatch> {
        self.batches.get(&digest)
    }

    /// Signs the vote as each Byzantine member of the committee.
    pub(super) fn sign_all(&self, committee: &Committee, vote: PbftVote) -> Vec<SignedVote> {
        let hash = vote.hash(committee.cluster);
        let attackers = committee.roster.members().iter().filter(|member| self.includes(member.id));
        attackers
            .map(|it| SignedVote {
                vote,
                voter: it.id,
                signature: FakeKey::from_public(it.key).sign(&hash),
            })
            .collect()
    }

    /// Returns every certificate above `after` that the coalition can complete with its own
    /// signatures, ordered by sequence number and view. Honest members may not know these
    /// certificates.
    pub(super) fn certificates<'a>(
        &'a self,
        committee: &'a Committee,
        phase: VotePhase,
        after: Sequence,
    ) -> impl Iterator<Item = QuorumCertificate> + 'a {
        let first = (committee.epoch, after.next(), View::ZERO, 0, Hash::ZERO);
        let votes = self.votes.range(first..).map(|(_, known)| known);
        let votes = votes.take_while(|(vote, _)| vote.epoch == committee.epoch);
        votes.filter(move |(vote, _)| vote.phase == phase).filter_map(|(vote, received)| {
            let mut all = received.clone();
            all.extend(self.sign_all(committee, *vote).iter().map(|it| (it.voter, it.signature)));
            let signatures: Vec<_> = all.into_iter().collect();
            let is_quorum = signatures.len() >= committee.roster.quorum();
            is_quorum.then_some(QuorumCertificate { vote: *vote, signatures })
        })
    }
}

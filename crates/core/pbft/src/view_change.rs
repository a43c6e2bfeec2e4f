//! The two messages that carry the order from one view into the next (§4.4).
//!
//! A batch that any member has committed was prepared by a quorum. A new view is built from the
//! view changes of a quorum, and the two quorums share an honest member. That member includes its
//! prepared certificate, and no certificate of a later view can name another batch. So the new view
//! keeps, at each sequence number, the batch with the certificate of the highest view. Where there
//! is none, nothing was committed, and the null request fills the gap.
//!
//! The new primary has no choice in this. Backups compute the same list from the same view changes,
//! and reject a new view that differs.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::fields;

use crate::batch::RequestBatch;
use crate::committee::Committee;
use crate::hash::Hash;
use crate::keys::{SignatureClaim, Verifier};
use crate::numbers::{Sequence, View};
use crate::vote::{PbftVote, QuorumCertificate, SignedVote, VotePhase};

/// ⟨VIEW-CHANGE, v + 1, n, C, P, i⟩: a member has stopped voting in all earlier views.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChange {
    pub signed: SignedVote,
    /// C: the sender's stable checkpoint; `None` at the start of the epoch.
    pub stable: Option<QuorumCertificate>,
    /// P: the sender's newest prepared certificate for each sequence number above that checkpoint.
    pub prepared: Vec<QuorumCertificate>,
}

/// ⟨NEW-VIEW, v + 1, V, O⟩: the primary starts its view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewView {
    pub signed: SignedVote,
    /// V: the view changes of a quorum, sorted by member id.
    pub changes: Vec<ViewChange>,
    /// O: the primary's pre-prepares for the batches carried over.
    pub proposals: Vec<SignedVote>,
}

impl ViewChange {
    /// Returns the vote to sign for a view change to `view` with these certificates.
    #[must_use]
    pub fn vote(
        committee: &Committee,
        view: View,
        stable: Option<&QuorumCertificate>,
        prepared: &[QuorumCertificate],
    ) -> PbftVote {
        let digest = Hash::of("view change", &(stable.cloned(), prepared.to_vec()));
        let (phase, epoch) = (VotePhase::ViewChange, committee.epoch);
        PbftVote { phase, epoch, view, sequence: Sequence::ZERO, digest }
    }

    #[must_use]
    pub fn view(&self) -> View {
        self.signed.vote.view
    }

    /// Verifies the sender's signature over the message, but not the certificates in it.
    pub(crate) fn is_signed(&self, verifier: &dyn Verifier, committee: &Committee) -> bool {
        let vote = Self::vote(committee, self.view(), self.stable.as_ref(), &self.prepared);
        self.signed.vote == vote
            && committee.is_signed(verifier, VotePhase::ViewChange, &self.signed)
    }

    /// Returns whether every certificate is valid and within the range that an honest member could
    /// have.
    pub(crate) fn has_valid_certificates(
        &self,
        verifier: &dyn Verifier,
        committee: &Committee,
        window: u64,
    ) -> bool {
        let low_watermark = self.low_watermark(committee);
        let is_in_range = |QuorumCertificate { vote, .. }: &QuorumCertificate| {
            vote.view < self.view()
                && low_watermark < vote.sequence
                && vote.sequence <= low_watermark.plus(window)
        };
        let stable = self.stable.iter().map(|it| committee.claims(VotePhase::Checkpoint, it));
        let prepared = self.prepared.iter().map(|it| committee.claims(VotePhase::Prepare, it));
        self.prepared.is_sorted_by(|one, next| one.vote.sequence < next.vote.sequence)
            && self.prepared.iter().all(is_in_range)
            && (stable.chain(prepared).collect::<Option<Vec<_>>>())
                .is_some_and(|claims| verifier.verify_all(&claims.concat()))
    }

    fn low_watermark(&self, committee: &Committee) -> Sequence {
        self.stable.as_ref().map_or(committee.start, |stable| stable.vote.sequence)
    }
}

impl NewView {
    /// Returns the vote that the primary signs to start `view` from `changes`.
    #[must_use]
    pub fn vote(committee: &Committee, view: View, changes: &[ViewChange]) -> PbftVote {
        let signed: Vec<SignedVote> = changes.iter().map(|change| change.signed).collect();
        let (phase, epoch, digest) =
            (VotePhase::NewView, committee.epoch, Hash::of("new view", &signed));
        PbftVote { phase, epoch, view, sequence: Sequence::ZERO, digest }
    }

    /// Returns the pre-prepares that `view` must start with: one for each sequence number above the
    /// highest stable checkpoint (the paper's min-s), up to the highest prepared one (max-s). The
    /// certificates in `changes` must already be verified.
    #[must_use]
    pub fn carried_over(
        committee: &Committee,
        view: View,
        changes: &[ViewChange],
    ) -> Vec<PbftVote> {
        let last_stable =
            changes.iter().map(|change| change.low_watermark(committee)).max().unwrap_or_default();
        let mut newest_votes: BTreeMap<Sequence, PbftVote> = BTreeMap::new();
        for QuorumCertificate { vote, .. } in changes.iter().flat_map(|change| &change.prepared) {
            if newest_votes.get(&vote.sequence).is_none_or(|known| known.view < vote.view) {
                newest_votes.insert(vote.sequence, *vote);
            }
        }
        let last_prepared = newest_votes.keys().next_back().copied().unwrap_or(last_stable);
        let null = RequestBatch::null().digest();
        let propose = |sequence: Sequence| {
            let digest = newest_votes.get(&sequence).map_or(null, |vote| vote.digest);
            PbftVote { phase: VotePhase::Prepare, epoch: committee.epoch, view, sequence, digest }
        };
        (last_stable.next().get()..=last_prepared.get()).map(Sequence::new).map(propose).collect()
    }

    #[must_use]
    pub fn view(&self) -> View {
        self.signed.vote.view
    }

    /// Returns the highest stable checkpoint among the view changes (the paper's min-s).
    pub(crate) fn stable(&self) -> Option<&QuorumCertificate> {
        let checkpoints = self.changes.iter().filter_map(|change| change.stable.as_ref());
        checkpoints.max_by_key(|stable| stable.vote.sequence)
    }

    /// Returns whether the view's primary signed the message and derived it correctly from a quorum
    /// of valid view changes.
    pub(crate) fn is_valid(
        &self,
        verifier: &dyn Verifier,
        committee: &Committee,
        window: u64,
    ) -> bool {
        let (view, changes) = (self.view(), &self.changes);
        let is_valid_change = |change: &ViewChange| {
            change.view() == view
                && change.is_signed(verifier, committee)
                && change.has_valid_certificates(verifier, committee, window)
        };
        self.signed.voter == committee.roster.primary(view).id
            && self.signed.vote == Self::vote(committee, view, changes)
            && committee.is_signed(verifier, VotePhase::NewView, &self.signed)
            && changes.len() >= committee.roster.quorum()
            && changes.is_sorted_by(|one, next| one.signed.voter < next.signed.voter)
            && changes.iter().all(is_valid_change)
            && self.has_required_proposals(committee)
            && self.has_signed_proposals(verifier, committee)
    }

    fn has_required_proposals(&self, committee: &Committee) -> bool {
        let proposed = self.proposals.iter().map(|proposal| proposal.vote);
        proposed.eq(Self::carried_over(committee, self.view(), &self.changes))
    }

    fn has_signed_proposals(&self, verifier: &dyn Verifier, committee: &Committee) -> bool {
        let claim = |SignedVote { vote, voter, signature }: &SignedVote| {
            let claim = committee.claim(vote.hash(committee.cluster), *voter, *signature);
            claim.filter(|_| *voter == self.signed.voter)
        };
        let claims: Option<Vec<SignatureClaim>> = self.proposals.iter().map(claim).collect();
        claims.is_some_and(|claims| verifier.verify_all(&claims))
    }
}

fields!(ViewChange { signed, stable, prepared });
fields!(NewView { signed, changes, proposals });

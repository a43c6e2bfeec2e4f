//! The two messages that carry the order from one view into the next (§4.4).
//!
//! A batch that any member has committed was prepared by a quorum. A new view rests on the view
//! changes of a quorum, and the two quorums share an honest member. That member shows its prepared
//! certificate, and no certificate of a later view can name another batch. So the new view keeps, at
//! each sequence number, the batch with the certificate of the highest view. Where there is none,
//! nothing was committed, and the null request fills the gap.
//!
//! The new primary has no choice in this. Backups compute the same list from the same view changes,
//! and refuse a new view that differs.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::fields;

use crate::batch::RequestBatch;
use crate::committee::Committee;
use crate::hash::Hash;
use crate::keys::{SignatureClaim, Verifier};
use crate::numbers::{Sequence, View};
use crate::vote::{PbftVote, QuorumCertificate, SignedVote, VotePhase};

/// ⟨VIEW-CHANGE, v + 1, n, C, P, i⟩: a member has left the views before, and votes in them no more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChange {
    pub signed: SignedVote,
    /// C: its stable checkpoint; `None` at the start of the epoch.
    pub stable: Option<QuorumCertificate>,
    /// P: for each batch above that checkpoint that it has prepared, the newest certificate.
    pub prepared: Vec<QuorumCertificate>,
}

/// ⟨NEW-VIEW, v + 1, V, O⟩: the primary begins its view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewView {
    pub signed: SignedVote,
    /// V: of a quorum, in the order of the members' ids.
    pub changes: Vec<ViewChange>,
    /// O: the primary's pre-prepares for what is carried over.
    pub proposals: Vec<SignedVote>,
}

impl ViewChange {
    /// What a member signs that brings these certificates into `view`.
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

    /// Whether its member has signed it as it is. That says nothing of the certificates in it.
    pub(crate) fn is_signed(&self, verifier: &dyn Verifier, committee: &Committee) -> bool {
        let vote = Self::vote(committee, self.view(), self.stable.as_ref(), &self.prepared);
        self.signed.vote == vote
            && committee.is_signed(verifier, VotePhase::ViewChange, &self.signed)
    }

    /// Whether every certificate in it holds, and lies where an honest member can have one.
    pub(crate) fn has_valid_certificates(
        &self,
        verifier: &dyn Verifier,
        committee: &Committee,
        window: u64,
    ) -> bool {
        let low = self.low_watermark(committee);
        let is_in_range = |QuorumCertificate { vote, .. }: &QuorumCertificate| {
            vote.view < self.view() && low < vote.sequence && vote.sequence <= low.plus(window)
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
    /// What the primary signs that begins `view` from these view changes.
    #[must_use]
    pub fn vote(committee: &Committee, view: View, changes: &[ViewChange]) -> PbftVote {
        let signed: Vec<SignedVote> = changes.iter().map(|change| change.signed).collect();
        let (phase, epoch, digest) =
            (VotePhase::NewView, committee.epoch, Hash::of("new view", &signed));
        PbftVote { phase, epoch, view, sequence: Sequence::ZERO, digest }
    }

    /// The pre-prepares that `view` must begin with: one for each number from min-s + 1 to max-s. The
    /// view changes must be proven.
    #[must_use]
    pub fn carried_over(
        committee: &Committee,
        view: View,
        changes: &[ViewChange],
    ) -> Vec<PbftVote> {
        let min =
            changes.iter().map(|change| change.low_watermark(committee)).max().unwrap_or_default();
        let mut highest: BTreeMap<Sequence, PbftVote> = BTreeMap::new();
        for QuorumCertificate { vote, .. } in changes.iter().flat_map(|change| &change.prepared) {
            if highest.get(&vote.sequence).is_none_or(|known| known.view < vote.view) {
                highest.insert(vote.sequence, *vote);
            }
        }
        let max = highest.keys().next_back().copied().unwrap_or(min);
        let null = RequestBatch::null().digest();
        let propose = |sequence: Sequence| {
            let digest = highest.get(&sequence).map_or(null, |vote| vote.digest);
            PbftVote { phase: VotePhase::Prepare, epoch: committee.epoch, view, sequence, digest }
        };
        (min.next().get()..=max.get()).map(Sequence::new).map(propose).collect()
    }

    #[must_use]
    pub fn view(&self) -> View {
        self.signed.vote.view
    }

    /// The highest stable checkpoint in it: min-s.
    pub(crate) fn stable(&self) -> Option<&QuorumCertificate> {
        let all = self.changes.iter().filter_map(|change| change.stable.as_ref());
        all.max_by_key(|stable| stable.vote.sequence)
    }

    /// Whether the view's primary has signed it, and has done what it had to.
    pub(crate) fn is_valid(
        &self,
        verifier: &dyn Verifier,
        committee: &Committee,
        window: u64,
    ) -> bool {
        let (view, changes) = (self.view(), &self.changes);
        let is_sound = |change: &ViewChange| {
            change.view() == view
                && change.is_signed(verifier, committee)
                && change.has_valid_certificates(verifier, committee, window)
        };
        self.signed.voter == committee.roster.primary(view).id
            && self.signed.vote == Self::vote(committee, view, changes)
            && committee.is_signed(verifier, VotePhase::NewView, &self.signed)
            && changes.len() >= committee.roster.quorum()
            && changes.is_sorted_by(|one, next| one.signed.voter < next.signed.voter)
            && changes.iter().all(is_sound)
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

//! Checks a peer's incarnation against the first one seen for its id.

use alloc::collections::{BTreeMap, BTreeSet};

use synod_base::MemberId;

use crate::{ExclusionReason, Incarnation};

/// The first incarnation seen of each member, including this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownIncarnations {
    member: MemberId,
    own: Incarnation,
    known: BTreeMap<MemberId, Incarnation>,
}

/// The result of checking a connecting peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAdmission {
    /// The peer has its recorded incarnation. Accept it.
    Known,
    /// The peer was never seen before. Accept it once it is [recorded](KnownIncarnations::insert)
    /// durably.
    New,
    /// The peer is no longer a member. Ignore its claims.
    Rejected(ExclusionReason),
    /// The peer claims that this member is excluded. The claim is unverified.
    ClaimsExclusion(ExclusionReason),
}

impl KnownIncarnations {
    /// Restores the table of `member`. `own` is used only if `known` has no entry for `member`.
    #[must_use]
    pub fn new(
        member: MemberId,
        mut known: BTreeMap<MemberId, Incarnation>,
        own: Incarnation,
    ) -> Self {
        let own = *known.entry(member).or_insert(own);
        Self { member, own, known }
    }

    /// Returns the id of the local member.
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Returns the local member's incarnation, which is fixed for the life of the process.
    #[must_use]
    pub fn own(&self) -> Incarnation {
        self.own
    }

    #[must_use]
    pub fn get(&self, member: MemberId) -> Option<Incarnation> {
        self.known.get(&member).copied()
    }

    /// Returns all entries, for persisting.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, Incarnation)> {
        self.known.iter().map(|(member, incarnation)| (*member, *incarnation))
    }

    /// Verifies a connecting peer first, and then `expected`, the incarnation that the peer has
    /// recorded for this member.
    #[must_use]
    pub fn check_peer(
        &self,
        peer: MemberId,
        incarnation: Incarnation,
        expected: Option<Incarnation>,
    ) -> PeerAdmission {
        let known = match self.verify(peer, incarnation) {
            Ok(known) => known,
            Err(reason) => return PeerAdmission::Rejected(reason),
        };
        match expected.filter(|expected| *expected != self.own) {
            Some(expected) => PeerAdmission::ClaimsExclusion(expected.mismatch_reason()),
            None if known => PeerAdmission::Known,
            None => PeerAdmission::New,
        }
    }

    /// Returns whether `member` is already recorded with this incarnation.
    ///
    /// # Errors
    /// Fails if it is recorded with another incarnation, or is excluded.
    pub fn verify(
        &self,
        member: MemberId,
        incarnation: Incarnation,
    ) -> Result<bool, ExclusionReason> {
        match self.get(member) {
            _ if incarnation.exclusion().is_some() => Err(incarnation.mismatch_reason()),
            Some(known) if known == incarnation => Ok(true),
            Some(known) => Err(known.mismatch_reason()),
            None => Ok(false),
        }
    }

    /// Records the incarnation of `member`, unless one is already recorded.
    pub fn insert(&mut self, member: MemberId, incarnation: Incarnation) {
        self.known.entry(member).or_insert(incarnation);
    }

    /// Undoes an [`insert`](Self::insert) that could not be persisted.
    pub fn forget(&mut self, member: MemberId) {
        self.known.remove(&member);
    }

    /// Marks `members` as permanently removed, and returns whether anything changed.
    ///
    /// Skips the local member, which learns of its removal only from its peers.
    pub fn mark_removed(&mut self, members: &BTreeSet<MemberId>) -> bool {
        let own = self.member;
        let others = members.iter().filter(|member| **member != own);
        others.fold(false, |changed, member| {
            self.exclude(*member, ExclusionReason::Removed) | changed
        })
    }

    /// Marks the local member as excluded, and returns whether anything changed.
    ///
    /// Without this mark, the member would run after every restart until its peers reject it again.
    pub fn exclude_self(&mut self, reason: ExclusionReason) -> bool {
        self.exclude(self.member, reason)
    }

    fn exclude(&mut self, member: MemberId, reason: ExclusionReason) -> bool {
        let tombstone = Incarnation::tombstone(reason);
        self.known.insert(member, tombstone) != Some(tombstone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: MemberId = MemberId::new(1);
    const OTHER: MemberId = MemberId::new(2);
    const FIRST: Incarnation = Incarnation::new(7);
    const SECOND: Incarnation = Incarnation::new(8);

    /// Covers every combination of recorded, presented and expected incarnation.
    #[test]
    fn verifies_peer_before_its_claim() {
        let [lost, removed] =
            [ExclusionReason::Replaced, ExclusionReason::Removed].map(Incarnation::tombstone);
        let own = Incarnation::new(3);
        for known in [None, Some(FIRST), Some(lost), Some(removed)] {
            for presented in [FIRST, SECOND, lost, removed] {
                for expected in [None, Some(own), Some(SECOND), Some(lost), Some(removed)] {
                    let known_before = known.map(|known| (OTHER, known)).into_iter().collect();
                    let result = KnownIncarnations::new(OWN, known_before, own);
                    let result = result.check_peer(OTHER, presented, expected);
                    let is_alive = presented == FIRST || presented == SECOND;
                    let is_genuine = is_alive && known.is_none_or(|known| known == presented);
                    let label = alloc::format!(
                        "recorded {known:?}, presented {presented:?}, expected {expected:?}"
                    );
                    match (result, expected) {
                        (PeerAdmission::Rejected(_), _) => assert!(!is_genuine, "{label}"),
                        (PeerAdmission::ClaimsExclusion(reason), Some(expected)) => {
                            assert!(is_genuine && expected != own, "{label}");
                            assert_eq!(
                                reason == ExclusionReason::Removed,
                                expected == removed,
                                "{label}"
                            );
                        }
                        (PeerAdmission::ClaimsExclusion(_), None) => {
                            panic!("{label}: the peer made no claim")
                        }
                        (PeerAdmission::Known, _) => {
                            assert!(is_genuine && known.is_some(), "{label}");
                        }
                        (PeerAdmission::New, _) => {
                            assert!(is_genuine && known.is_none(), "{label}");
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn exclusion_is_permanent() {
        let mut known = KnownIncarnations::new(OWN, BTreeMap::new(), FIRST);
        known.insert(OTHER, FIRST);
        known.insert(OTHER, SECOND);
        assert_eq!(known.get(OTHER), Some(FIRST));
        assert!(known.mark_removed(&BTreeSet::from([OWN, OTHER])));
        assert!(!known.mark_removed(&BTreeSet::from([OWN, OTHER])));
        assert_eq!(known.verify(OTHER, FIRST), Err(ExclusionReason::Removed));
        assert_eq!(known.get(OWN), Some(FIRST), "only peers can exclude the local member");
        assert!(known.exclude_self(ExclusionReason::Replaced));
        assert_eq!(
            known.get(OWN).and_then(Incarnation::exclusion),
            Some(ExclusionReason::Replaced)
        );
        assert_eq!(known.own(), FIRST);
    }
}

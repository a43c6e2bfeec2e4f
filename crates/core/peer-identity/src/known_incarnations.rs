//! Checks a peer's incarnation against the first one seen for its id.

use alloc::collections::{BTreeMap, BTreeSet};

use synod_base::MemberId;

use crate::{ExclusionReason, Incarnation};

/// The first incarnation seen of each member, including this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownIncarnations {
    member: MemberId,
    local_incarnation: Incarnation,
    by_member: BTreeMap<MemberId, Incarnation>,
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
    /// Restores the table of `member`. `local_incarnation` is used only if `by_member` has no entry
    /// for `member`.
    #[must_use]
    pub fn new(
        member: MemberId,
        mut by_member: BTreeMap<MemberId, Incarnation>,
        local_incarnation: Incarnation,
    ) -> Self {
        let local_incarnation = *by_member.entry(member).or_insert(local_incarnation);
        Self { member, local_incarnation, by_member }
    }

    /// Returns the id of the local member.
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Returns the local member's incarnation, which is fixed for the life of the process.
    #[must_use]
    pub fn local_incarnation(&self) -> Incarnation {
        self.local_incarnation
    }

    #[must_use]
    pub fn get(&self, member: MemberId) -> Option<Incarnation> {
        self.by_member.get(&member).copied()
    }

    /// Returns all entries, for persisting.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, Incarnation)> {
        self.by_member.iter().map(|(member, incarnation)| (*member, *incarnation))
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
        let is_known = match self.verify(peer, incarnation) {
            Ok(is_known) => is_known,
            Err(reason) => return PeerAdmission::Rejected(reason),
        };
        match expected.filter(|expected| *expected != self.local_incarnation) {
            Some(expected) => PeerAdmission::ClaimsExclusion(expected.mismatch_reason()),
            None if is_known => PeerAdmission::Known,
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
        self.by_member.entry(member).or_insert(incarnation);
    }

    /// Undoes an [`insert`](Self::insert) that could not be persisted.
    pub fn forget(&mut self, member: MemberId) {
        self.by_member.remove(&member);
    }

    /// Marks `members` as permanently removed, and returns whether anything changed.
    ///
    /// Skips the local member, which learns of its removal only from its peers.
    pub fn mark_removed(&mut self, members: &BTreeSet<MemberId>) -> bool {
        let local_member = self.member;
        let others = members.iter().filter(|member| **member != local_member);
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
        self.by_member.insert(member, tombstone) != Some(tombstone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL_MEMBER: MemberId = MemberId::new(1);
    const PEER: MemberId = MemberId::new(2);
    const FIRST_INCARNATION: Incarnation = Incarnation::new(7);
    const SECOND_INCARNATION: Incarnation = Incarnation::new(8);

    /// Covers every combination of recorded, presented and expected incarnation.
    #[test]
    fn verifies_peer_before_its_claim() {
        let [lost, removed] =
            [ExclusionReason::Replaced, ExclusionReason::Removed].map(Incarnation::tombstone);
        let local_incarnation = Incarnation::new(3);
        for known in [None, Some(FIRST_INCARNATION), Some(lost), Some(removed)] {
            for presented in [FIRST_INCARNATION, SECOND_INCARNATION, lost, removed] {
                for expected in [
                    None,
                    Some(local_incarnation),
                    Some(SECOND_INCARNATION),
                    Some(lost),
                    Some(removed),
                ] {
                    let known_before = known.map(|known| (PEER, known)).into_iter().collect();
                    let result =
                        KnownIncarnations::new(LOCAL_MEMBER, known_before, local_incarnation);
                    let result = result.check_peer(PEER, presented, expected);
                    let is_alive =
                        presented == FIRST_INCARNATION || presented == SECOND_INCARNATION;
                    let is_genuine = is_alive && known.is_none_or(|known| known == presented);
                    let label = alloc::format!(
                        "recorded {known:?}, presented {presented:?}, expected {expected:?}"
                    );
                    match (result, expected) {
                        (PeerAdmission::Rejected(_), _) => assert!(!is_genuine, "{label}"),
                        (PeerAdmission::ClaimsExclusion(reason), Some(expected)) => {
                            assert!(is_genuine && expected != local_incarnation, "{label}");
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
        let mut known = KnownIncarnations::new(LOCAL_MEMBER, BTreeMap::new(), FIRST_INCARNATION);
        known.insert(PEER, FIRST_INCARNATION);
        known.insert(PEER, SECOND_INCARNATION);
        assert_eq!(known.get(PEER), Some(FIRST_INCARNATION));
        assert!(known.mark_removed(&BTreeSet::from([LOCAL_MEMBER, PEER])));
        assert!(!known.mark_removed(&BTreeSet::from([LOCAL_MEMBER, PEER])));
        assert_eq!(known.verify(PEER, FIRST_INCARNATION), Err(ExclusionReason::Removed));
        assert_eq!(
            known.get(LOCAL_MEMBER),
            Some(FIRST_INCARNATION),
            "only peers can exclude the local member"
        );
        assert!(known.exclude_self(ExclusionReason::Replaced));
        assert_eq!(
            known.get(LOCAL_MEMBER).and_then(Incarnation::exclusion),
            Some(ExclusionReason::Replaced)
        );
        assert_eq!(known.local_incarnation(), FIRST_INCARNATION);
    }
}

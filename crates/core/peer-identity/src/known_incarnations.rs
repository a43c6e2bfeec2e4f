//! Whom a member has met.

use alloc::collections::{BTreeMap, BTreeSet};

use synod_base::MemberId;

use crate::{ExclusionReason, Incarnation};

/// The incarnations that a member has met, its own among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownIncarnations {
    member: MemberId,
    own: Incarnation,
    known: BTreeMap<MemberId, Incarnation>,
}

/// What to do with one that calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAdmission {
    /// Talk to it.
    Known,
    /// Talk to it, once it is [written down](Acquaintances::meet) as the first that was met of its id.
    New,
    /// The caller is no member any more: nothing that it says counts.
    Rejected(ExclusionReason),
    /// The caller takes this member for one that has ended so, and would not talk. That is its opinion.
    ClaimsExclusion(ExclusionReason),
}

impl KnownIncarnations {
    /// Those of `member`, as they were written down. Without an incarnation of its own it begins `own`.
    #[must_use]
    pub fn new(
        member: MemberId,
        mut known: BTreeMap<MemberId, Incarnation>,
        own: Incarnation,
    ) -> Self {
        let own = *known.entry(member).or_insert(own);
        Self { member, own, known }
    }

    /// Whose they are.
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// The member's own incarnation, as long as the process lives.
    #[must_use]
    pub fn own(&self) -> Incarnation {
        self.own
    }

    /// The one that was met of `member`, if any was.
    #[must_use]
    pub fn get(&self, member: MemberId) -> Option<Incarnation> {
        self.known.get(&member).copied()
    }

    /// All that is to be written down.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, Incarnation)> {
        self.known.iter().map(|(member, incarnation)| (*member, *incarnation))
    }

    /// Judges a caller, and only then what it says: `met` is the incarnation by which it knows this member.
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

    /// Whether `member` was met before in this incarnation.
    ///
    /// # Errors
    /// When it was met in another one, or has ended.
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

    /// Remembers the first that is met of a member.
    pub fn insert(&mut self, member: MemberId, incarnation: Incarnation) {
        self.known.entry(member).or_insert(incarnation);
    }

    /// Forgets one whom nobody could write down.
    pub fn forget(&mut self, member: MemberId) {
        self.known.remove(&member);
    }

    /// These members were removed, for good: nobody gets their ids again. What this one is itself, the
    /// others tell it. Returns whether that is news.
    pub fn mark_removed(&mut self, members: &BTreeSet<MemberId>) -> bool {
        let own = self.member;
        let others = members.iter().filter(|member| **member != own);
        others.fold(false, |changed, member| {
            self.exclude(*member, ExclusionReason::Removed) | changed
        })
    }

    /// This member is none any more. Its directory says so from now on, since it would otherwise begin anew
    /// each time until it hears of the others again. Returns whether that is news.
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

    /// Every state in which the caller may be known × what it says it is × whom it takes this one for.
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
                    let label =
                        alloc::format!("{known:?} comes as {presented:?} and met {expected:?}");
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
                            panic!("{label}: nothing was said")
                        }
                        (PeerAdmission::Known, _) => {
                            assert!(is_genuine && known.is_some(), "{label}")
                        }
                        (PeerAdmission::New, _) => {
                            assert!(is_genuine && known.is_none(), "{label}")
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
        assert_eq!(known.get(OWN), Some(FIRST), "others tell it, not its own log");
        assert!(known.exclude_self(ExclusionReason::Replaced));
        assert_eq!(
            known.get(OWN).and_then(Incarnation::exclusion),
            Some(ExclusionReason::Replaced)
        );
        assert_eq!(known.own(), FIRST);
    }
}

//! Whom a member has met.

use alloc::collections::{BTreeMap, BTreeSet};

use synod_base::MemberId;

use crate::{Incarnation, Verdict};

/// The incarnations that a member has met, its own among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquaintances {
    member: MemberId,
    own: Incarnation,
    known: BTreeMap<MemberId, Incarnation>,
}

/// What to do with one that calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// Talk to it.
    Known,
    /// Talk to it, once it is [written down](Acquaintances::meet) as the first that was met of its id.
    New,
    /// The caller is no member any more: nothing that it says counts.
    Refused(Verdict),
    /// The caller takes this member for one that has ended so, and would not talk. That is its opinion.
    Doubts(Verdict),
}

impl Acquaintances {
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
    pub fn of(&self, member: MemberId) -> Option<Incarnation> {
        self.known.get(&member).copied()
    }

    /// All that is to be written down.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, Incarnation)> {
        self.known.iter().map(|(member, incarnation)| (*member, *incarnation))
    }

    /// Judges a caller, and only then what it says: `met` is the incarnation by which it knows this member.
    #[must_use]
    pub fn judge(
        &self,
        caller: MemberId,
        incarnation: Incarnation,
        met: Option<Incarnation>,
    ) -> Judgement {
        let known = match self.recognise(caller, incarnation) {
            Ok(known) => known,
            Err(verdict) => return Judgement::Refused(verdict),
        };
        match met.filter(|met| *met != self.own) {
            Some(met) => Judgement::Doubts(met.verdict()),
            None if known => Judgement::Known,
            None => Judgement::New,
        }
    }

    /// Whether `member` was met before in this incarnation.
    ///
    /// # Errors
    /// When it was met in another one, or has ended.
    pub fn recognise(&self, member: MemberId, incarnation: Incarnation) -> Result<bool, Verdict> {
        match self.of(member) {
            _ if incarnation.end().is_some() => Err(incarnation.verdict()),
            Some(known) if known == incarnation => Ok(true),
            Some(known) => Err(known.verdict()),
            None => Ok(false),
        }
    }

    /// Remembers the first that is met of a member.
    pub fn meet(&mut self, member: MemberId, incarnation: Incarnation) {
        self.known.entry(member).or_insert(incarnation);
    }

    /// Forgets one whom nobody could write down.
    pub fn forget(&mut self, member: MemberId) {
        self.known.remove(&member);
    }

    /// These members were removed, for good: nobody gets their ids again. What this one is itself, the
    /// others tell it. Returns whether that is news.
    pub fn remove(&mut self, members: &BTreeSet<MemberId>) -> bool {
        let own = self.member;
        let others = members.iter().filter(|member| **member != own);
        others.fold(false, |is_news, member| self.end(*member, Verdict::Removed) | is_news)
    }

    /// This member is none any more. Its directory says so from now on, since it would otherwise begin anew
    /// each time until it hears of the others again. Returns whether that is news.
    pub fn give_up(&mut self, verdict: Verdict) -> bool {
        self.end(self.member, verdict)
    }

    fn end(&mut self, member: MemberId, verdict: Verdict) -> bool {
        let ended = Incarnation::ended(verdict);
        self.known.insert(member, ended) != Some(ended)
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
    fn the_caller_is_judged_before_anything_that_it_says() {
        let [lost, removed] = [Verdict::Replaced, Verdict::Removed].map(Incarnation::ended);
        let own = Incarnation::new(3);
        for known in [None, Some(FIRST), Some(lost), Some(removed)] {
            for comes_as in [FIRST, SECOND, lost, removed] {
                for met in [None, Some(own), Some(SECOND), Some(lost), Some(removed)] {
                    let known_before = known.map(|known| (OTHER, known)).into_iter().collect();
                    let judged = Acquaintances::new(OWN, known_before, own);
                    let judged = judged.judge(OTHER, comes_as, met);
                    let is_alive = comes_as == FIRST || comes_as == SECOND;
                    let is_itself = is_alive && known.is_none_or(|known| known == comes_as);
                    let label = alloc::format!("{known:?} comes as {comes_as:?} and met {met:?}");
                    match (judged, met) {
                        (Judgement::Refused(_), _) => assert!(!is_itself, "{label}"),
                        (Judgement::Doubts(verdict), Some(met)) => {
                            assert!(is_itself && met != own, "{label}");
                            assert_eq!(verdict == Verdict::Removed, met == removed, "{label}");
                        }
                        (Judgement::Doubts(_), None) => panic!("{label}: nothing was said"),
                        (Judgement::Known, _) => assert!(is_itself && known.is_some(), "{label}"),
                        (Judgement::New, _) => assert!(is_itself && known.is_none(), "{label}"),
                    }
                }
            }
        }
    }

    #[test]
    fn what_has_ended_stays_so() {
        let mut known = Acquaintances::new(OWN, BTreeMap::new(), FIRST);
        known.meet(OTHER, FIRST);
        known.meet(OTHER, SECOND);
        assert_eq!(known.of(OTHER), Some(FIRST));
        assert!(known.remove(&BTreeSet::from([OWN, OTHER])));
        assert!(!known.remove(&BTreeSet::from([OWN, OTHER])));
        assert_eq!(known.recognise(OTHER, FIRST), Err(Verdict::Removed));
        assert_eq!(known.of(OWN), Some(FIRST), "others tell it, not its own log");
        assert!(known.give_up(Verdict::Replaced));
        assert_eq!(known.of(OWN).and_then(Incarnation::end), Some(Verdict::Replaced));
        assert_eq!(known.own(), FIRST);
    }
}

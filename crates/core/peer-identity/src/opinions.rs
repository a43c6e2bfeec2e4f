//! What others say of a member, and what the member makes of it.

use alloc::collections::BTreeMap;

use synod_base::MemberId;

use crate::Verdict;

/// So many that came unasked must say the same before a founder that has only just begun believes them.
const STRANGERS_MIN: usize = 2;

/// What others say of a member. Each counts once, with what it said last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opinions {
    /// Of those that the member asked: `None` for one that talks to it.
    asked: BTreeMap<MemberId, Option<Verdict>>,
    /// Of those that came and said it unasked.
    told: BTreeMap<MemberId, Verdict>,
}

/// What a member knows by itself of its place in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing<'a> {
    pub member: MemberId,
    /// The voters that it knows: by its log or, before it has any, by what it was told.
    pub voters: &'a [MemberId],
    /// Its log is empty: it has agreed with nobody on anything yet.
    pub is_blank: bool,
    /// Its directory was empty when the process began.
    pub is_new: bool,
}

impl Opinions {
    /// The member asked `voter`, at its known address, which talks to it or says why it does not.
    pub fn on_answer(&mut self, voter: MemberId, answer: Option<Verdict>) {
        self.asked.insert(voter, answer);
    }

    /// `caller` came and said so. That is no answer: whoever comes may be anybody.
    pub fn on_claim(&mut self, caller: MemberId, verdict: Verdict) {
        self.told.insert(caller, verdict);
    }

    /// Whether the member has to believe that it is none any more. Until then it works on.
    ///
    /// | the member | ends when |
    /// |---|---|
    /// | is a founder that has only just begun | one voter that it asked says so, or two that came |
    /// | knows other voters | most of these say so |
    /// | knows none | never |
    ///
    /// A founder has only just begun as long as its log is empty or, if it founds a cluster alone, until it is
    /// started again. It has nothing to lose yet, and may be about to found an empty cluster in the place of one
    /// whose members know its former self: some of them are strangers to it.
    #[must_use]
    pub fn verdict(&self, standing: &Standing<'_>) -> Option<Verdict> {
        let others = || standing.voters.iter().filter(|voter| **voter != standing.member);
        let count = others().count();
        let asked = || others().filter_map(|voter| self.asked.get(voter).copied().flatten());
        let is_founder = standing.voters.contains(&standing.member);
        if is_founder && (standing.is_blank || count == 0 && standing.is_new) {
            return most(asked(), 1).or_else(|| most(self.told.values().copied(), STRANGERS_MIN));
        }
        most(asked(), count / 2 + 1)
    }
}

/// What is said most often, if so many say something.
fn most(said: impl Iterator<Item = Verdict>, needed: usize) -> Option<Verdict> {
    let (mut removed, mut replaced) = (0, 0);
    said.for_each(|verdict| match verdict {
        Verdict::Removed => removed += 1,
        Verdict::Replaced => replaced += 1,
    });
    let verdict = if removed >= replaced { Verdict::Removed } else { Verdict::Replaced };
    (removed + replaced >= needed).then_some(verdict)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const OWN: MemberId = MemberId::new(1);
    const ANSWERS: [Option<Option<Verdict>>; 4] =
        [None, Some(None), Some(Some(Verdict::Removed)), Some(Some(Verdict::Replaced))];

    /// All answers that up to five others may have given, `None` for one that was not reached.
    fn all_answers(others: u32) -> impl Iterator<Item = Vec<Option<Option<Verdict>>>> {
        (0..4_usize.pow(others)).map(move |number| {
            (0..others).map(|place| ANSWERS[number / 4_usize.pow(place) % 4]).collect()
        })
    }

    #[test]
    fn a_member_with_a_log_ends_when_most_others_that_it_asked_say_so() {
        for others in 1..=5 {
            let mut voters: Vec<MemberId> = (2..).take(others).map(MemberId::new).collect();
            for is_voter in [true, false] {
                if is_voter {
                    voters.push(OWN);
                }
                for answers in all_answers(others as u32) {
                    let mut opinions = Opinions::default();
                    for (voter, answer) in voters.iter().zip(&answers) {
                        answer.iter().for_each(|answer| opinions.on_answer(*voter, *answer));
                        // What is said unasked changes nothing, whoever says it.
                        opinions.on_claim(*voter, Verdict::Removed);
                        opinions.on_claim(MemberId::new(voter.get() + 100), Verdict::Replaced);
                    }
                    let count =
                        |of| answers.iter().filter(|answer| **answer == Some(Some(of))).count();
                    let against = count(Verdict::Removed) + count(Verdict::Replaced);
                    for is_new in [true, false] {
                        let standing =
                            Standing { member: OWN, voters: &voters, is_blank: false, is_new };
                        let verdict = opinions.verdict(&standing);
                        assert_eq!(verdict.is_some(), against * 2 > others, "{answers:?}");
                        let one_of = verdict.is_none_or(|verdict| count(verdict) > 0);
                        assert!(one_of, "{answers:?}: {verdict:?}, which nobody said");
                        // One that was added has founded nothing, though its log is empty.
                        let blank = opinions.verdict(&Standing { is_blank: true, ..standing });
                        assert_eq!(blank.is_some(), is_voter || against * 2 > others);
                    }
                }
                voters.retain(|voter| *voter != OWN);
            }
        }
    }

    #[test]
    fn a_founder_with_an_empty_log_believes_one_that_it_asked() {
        let voters = [OWN, MemberId::new(2), MemberId::new(3)];
        let standing = Standing { member: OWN, voters: &voters, is_blank: true, is_new: true };
        for answers in all_answers(2) {
            let mut opinions = Opinions::default();
            for (voter, answer) in voters[1..].iter().zip(&answers) {
                answer.iter().for_each(|answer| opinions.on_answer(*voter, *answer));
            }
            opinions.on_claim(voters[1], Verdict::Removed);
            let is_against = answers.iter().any(|answer| matches!(answer, Some(Some(_))));
            assert_eq!(opinions.verdict(&standing).is_some(), is_against, "{answers:?}");
        }
    }

    #[test]
    fn a_sole_voter_believes_two_strangers_and_only_in_its_first_life() {
        let mut opinions = Opinions::default();
        for strangers in 0..4 {
            for (voters, is_new) in [(&[OWN][..], true), (&[OWN], false), (&[], true), (&[], false)]
            {
                let standing = Standing { member: OWN, voters, is_blank: false, is_new };
                let ends = strangers >= 2 && is_new && !voters.is_empty();
                assert_eq!(opinions.verdict(&standing).is_some(), ends, "{strangers} {standing:?}");
            }
            // The same one says it again and again.
            for _ in 0..3 {
                opinions.on_claim(MemberId::new(10 + strangers), Verdict::Replaced);
            }
        }
    }

    #[test]
    fn the_last_answer_counts() {
        let voters = [OWN, MemberId::new(2)];
        let standing = Standing { member: OWN, voters: &voters, is_blank: false, is_new: false };
        let mut opinions = Opinions::default();
        opinions.on_answer(voters[1], Some(Verdict::Removed));
        assert_eq!(opinions.verdict(&standing), Some(Verdict::Removed));
        opinions.on_answer(voters[1], None);
        assert_eq!(opinions.verdict(&standing), None);
    }
}

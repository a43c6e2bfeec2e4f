//! Cluster membership and membership changes.

use alloc::vec::Vec;

use crate::{Decode, DecodeError, Encode, MemberId, Reader};

/// The members of a cluster. During a change of voters the membership is *joint*: decisions need a
/// majority of both the old and the new voters (Raft §6).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Voters, ascending.
    voters: Vec<MemberId>,
    /// The old voters of a joint membership; otherwise empty.
    outgoing: Vec<MemberId>,
    /// Members that receive the log and do not vote, ascending.
    learners: Vec<MemberId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a member that does not vote.
    AddLearner(MemberId),
    /// Makes a learner a voter.
    Promote(MemberId),
    /// Removes a voter or learner.
    Remove(MemberId),
    /// Replaces the whole set of voters. Current voters that are not listed leave the cluster.
    Replace { voters: Vec<MemberId> },
}

impl Membership {
    #[must_use]
    pub fn new(voters: impl IntoIterator<Item = MemberId>) -> Self {
        Self { voters: sorted(voters), ..Self::default() }
    }

    /// Returns the voters. In a joint membership, these are the new voters.
    #[must_use]
    pub fn voters(&self) -> &[MemberId] {
        &self.voters
    }

    /// Returns the old voters of a joint membership, or an empty slice.
    #[must_use]
    pub fn outgoing(&self) -> &[MemberId] {
        &self.outgoing
    }

    #[must_use]
    pub fn learners(&self) -> &[MemberId] {
        &self.learners
    }

    /// Returns whether a change of voters is in progress.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether `member` is among the old or the new voters.
    #[must_use]
    pub fn is_voter(&self, member: MemberId) -> bool {
        self.voters.contains(&member) || self.outgoing.contains(&member)
    }

    /// Returns whether `member` is the only voter and the membership is not joint.
    #[must_use]
    pub fn is_only_voter(&self, member: MemberId) -> bool {
        self.voters == [member] && !self.is_joint()
    }

    /// Returns the final membership that follows this joint one.
    #[must_use]
    pub fn without_outgoing(&self) -> Self {
        Self { outgoing: Vec::new(), ..self.clone() }
    }

    /// Returns the first step of `change`: a joint membership, or the final one if only learners
    /// change.
    ///
    /// # Errors
    /// Fails if the change would leave no voter or have no effect.
    pub fn with_change(&self, change: &MembershipChange) -> Result<Self, &'static str> {
        let without = |list: &[MemberId], member: MemberId| -> Vec<MemberId> {
            list.iter().copied().filter(|other| *other != member).collect()
        };
        let with = |list: &[MemberId], member| sorted(list.iter().copied().chain([member]));
        let joint = |voters: Vec<MemberId>, learners| {
            if voters.is_empty() {
                return Err("a cluster needs at least one voter");
            }
            Ok(Self { voters, outgoing: self.voters.clone(), learners })
        };
        match change {
            MembershipChange::AddLearner(member)
                if self.members().any(|other| other == *member) =>
            {
                Err("the member already exists")
            }
            MembershipChange::AddLearner(member) => {
                Ok(Self { learners: with(&self.learners, *member), ..self.clone() })
            }
            MembershipChange::Promote(member) if !self.learners.contains(member) => {
                Err("the member is not a learner")
            }
            MembershipChange::Promote(member) => {
                joint(with(&self.voters, *member), without(&self.learners, *member))
            }
            MembershipChange::Remove(member) if self.learners.contains(member) => {
                Ok(Self { learners: without(&self.learners, *member), ..self.clone() })
            }
            MembershipChange::Remove(member) if !self.is_voter(*member) => Err("member not found"),
            MembershipChange::Remove(member) => {
                joint(without(&self.voters, *member), self.learners.clone())
            }
            MembershipChange::Replace { voters } => {
                let voters = sorted(voters.iter().copied());
                if voters == self.voters {
                    return Err("the set of voters is unchanged");
                }
                let learners = self.learners.iter().copied();
                let learners = learners.filter(|member| !voters.contains(member)).collect();
                joint(voters, learners)
            }
        }
    }

    /// Returns all voters and learners in ascending order, without duplicates.
    pub fn members(&self) -> impl Iterator<Item = MemberId> + use<> {
        let all = [&self.voters[..], &self.outgoing, &self.learners].concat();
        sorted(all).into_iter()
    }
}

impl Encode for Membership {
    fn encode(&self, out: &mut Vec<u8>) {
        self.voters.encode(out);
        self.outgoing.encode(out);
        self.learners.encode(out);
    }
}

impl Decode for Membership {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut list = || {
            let start = input.clone();
            let list = Vec::<MemberId>::decode(input)?;
            if list.windows(2).all(|pair| pair[0] < pair[1]) {
                Ok(list)
            } else {
                Err(start.error("members in ascending order"))
            }
        };
        Ok(Self { voters: list()?, outgoing: list()?, learners: list()? })
    }
}

fn sorted(members: impl IntoIterator<Item = MemberId>) -> Vec<MemberId> {
    let mut members: Vec<MemberId> = members.into_iter().collect();
    members.sort_unstable();
    members.dedup();
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(numbers: &[u64]) -> Vec<MemberId> {
        numbers.iter().map(|number| MemberId::new(*number)).collect()
    }

    #[test]
    fn voters_change_in_two_steps_and_learners_in_one() {
        let one = Membership::new(ids(&[1]));
        let two =
            one.with_change(&MembershipChange::AddLearner(MemberId::new(2))).expect("2 is new");
        assert_eq!((two.learners(), two.is_joint()), (&ids(&[2])[..], false));
        let joint =
            two.with_change(&MembershipChange::Promote(MemberId::new(2))).expect("2 is a learner");
        assert_eq!((joint.voters(), joint.outgoing()), (&ids(&[1, 2])[..], &ids(&[1])[..]));
        assert!(joint.learners().is_empty());
        let both = joint.without_outgoing();
        let replace = MembershipChange::Replace { voters: ids(&[3, 2]) };
        let joint = both.with_change(&replace).expect("the voters differ");
        assert_eq!((joint.voters(), joint.outgoing()), (&ids(&[2, 3])[..], &ids(&[1, 2])[..]));
        assert_eq!(joint.members().collect::<Vec<_>>(), ids(&[1, 2, 3]));
    }

    #[test]
    fn rejects_invalid_changes() {
        let one = Membership::new(ids(&[1]));
        let member = MemberId::new;
        assert!(one.with_change(&MembershipChange::AddLearner(member(1))).is_err());
        assert!(one.with_change(&MembershipChange::Promote(member(1))).is_err());
        assert!(one.with_change(&MembershipChange::Promote(member(2))).is_err());
        assert!(one.with_change(&MembershipChange::Remove(member(1))).is_err());
        assert!(one.with_change(&MembershipChange::Remove(member(2))).is_err());
        assert!(one.with_change(&MembershipChange::Replace { voters: ids(&[1]) }).is_err());
        assert!(one.with_change(&MembershipChange::Replace { voters: ids(&[]) }).is_err());
    }
}

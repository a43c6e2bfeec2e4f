//! Quorum calculations. A quorum is a majority of the voters and, in a joint membership, also a
//! majority of the old voters (Raft §6). Any two quorums that can be active at the same time
//! overlap.

use synod_base::MemberId;

use crate::Membership;

/// Returns whether the members that satisfy `predicate` form a quorum.
pub(crate) fn is_quorum(membership: &Membership, predicate: impl Fn(MemberId) -> bool) -> bool {
    let is_majority = |voters: &[MemberId]| {
        voters.iter().filter(|member| predicate(**member)).count() >= majority(voters)
    };
    !membership.voters().is_empty()
        && is_majority(membership.voters())
        && (!membership.is_joint() || is_majority(membership.outgoing()))
}

/// Returns the highest value that a quorum has reached.
pub(crate) fn highest_reached(membership: &Membership, value_of: impl Fn(MemberId) -> u64) -> u64 {
    let reached = majority_value(membership.voters(), &value_of);
    if membership.is_joint() {
        reached.min(majority_value(membership.outgoing(), &value_of))
    } else {
        reached
    }
}

/// Returns the highest value that a majority of `voters` has reached. This is quadratic, but for a
/// few voters it is faster than allocating and sorting.
fn majority_value(voters: &[MemberId], value_of: &impl Fn(MemberId) -> u64) -> u64 {
    let needed = majority(voters);
    let is_reached =
        |value: &u64| voters.iter().filter(|voter| value_of(**voter) >= *value).count() >= needed;
    voters.iter().map(|voter| value_of(*voter)).filter(is_reached).max().unwrap_or(0)
}

const fn majority(voters: &[MemberId]) -> usize {
    voters.len() / 2 + 1
}

#[cfg(test)]
mod tests {
    use alloc::collections::{BTreeMap, BTreeSet};
    use alloc::vec::Vec;

    use proptest::prelude::*;

    use super::*;

    /// Builds a membership, which is joint unless `outgoing` is empty.
    fn joint(voters: &[MemberId], outgoing: &[MemberId]) -> Membership {
        let mut bytes = Vec::new();
        for members in [voters, outgoing, &[]] {
            let sorted = Membership::new(members.iter().copied()).voters().to_vec();
            synod_base::Encode::encode(&sorted, &mut bytes);
        }
        synod_base::decode_all(&bytes).expect("three sorted lists are a membership")
    }

    fn ids(numbers: &[u64]) -> Vec<MemberId> {
        numbers.iter().map(|number| MemberId::new(*number)).collect()
    }

    proptest! {
        /// The reference tries every value and counts both the old and the new voters.
        #[test]
        fn matches_brute_force(
            incoming in proptest::collection::btree_set(1_u64..9, 1..6),
            outgoing in proptest::collection::btree_set(1_u64..9, 0..6),
            values in proptest::collection::btree_map(1_u64..9, 0_u64..6, 0..9),
        ) {
            let membership = joint(
                &ids(&incoming.iter().copied().collect::<Vec<_>>()),
                &ids(&outgoing.iter().copied().collect::<Vec<_>>()),
            );
            let value_of = |values: &BTreeMap<u64, u64>, member: u64| values.get(&member).copied().unwrap_or(0);
            let is_majority = |half: &BTreeSet<u64>, value: u64| {
                let count = half.iter().filter(|member| value_of(&values, **member) >= value).count();
                half.is_empty() || 2 * count > half.len()
            };
            let expected = (0..=6)
                .rev()
                .find(|value| is_majority(&incoming, *value) && is_majority(&outgoing, *value))
                .expect("every member has reached zero");
            prop_assert_eq!(highest_reached(&membership, |member| value_of(&values, member.get())), expected);
            for value in 1..=6 {
                let predicate = |member: MemberId| value_of(&values, member.get()) >= value;
                prop_assert_eq!(is_quorum(&membership, predicate), value <= expected);
            }
        }
    }

    #[test]
    fn empty_membership_has_no_quorum() {
        assert!(!is_quorum(&Membership::default(), |_| true));
        assert_eq!(highest_reached(&Membership::default(), |_| 7), 0);
    }
}

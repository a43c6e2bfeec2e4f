//! Tests quorum sizes and roster validation.

use synod_pbft::{Roster, RosterError, RosterMember, Signer};

use crate::fixtures::{FakeKey, member, roster};

#[test]
fn quorums_intersect_and_are_reachable() {
    let mut sizes = Vec::new();
    for count in 4..=16 {
        let roster = roster(1..=count);
        let (member_count, faulty, quorum) =
            (usize::from(count), roster.max_faulty(), roster.quorum());
        assert!(
            2 * quorum - member_count > faulty && quorum <= member_count - faulty,
            "{member_count}"
        );
        sizes.push((faulty, quorum));
    }
    let (faulty, quorums): (Vec<_>, Vec<_>) = sizes.into_iter().unzip();
    assert_eq!(faulty, [1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4, 5]);
    assert_eq!(quorums, [3, 4, 4, 5, 6, 6, 7, 8, 8, 9, 10, 10, 11]);
}

#[test]
fn rejects_bad_member_count_and_duplicate_keys() {
    let new = |members: Vec<RosterMember>| Roster::new("test".into(), members, Vec::new());
    for count in [3, 17] {
        let rejected = new((1..=count).map(member).collect());
        assert_eq!(rejected, Err(RosterError::InvalidMemberCount { count: count.into() }));
    }
    let copy = RosterMember { key: FakeKey(1).public_key(), ..member(4) };
    let rejected = new((1..=3).map(member).chain([copy]).collect());
    assert!(
        matches!(rejected, Err(RosterError::Duplicate { attribute: "key", .. })),
        "{rejected:?}"
    );
}

#[test]
fn successor_adds_and_removes_at_most_one_member() {
    let old = roster(1..=5);
    for next in [1..=4, 1..=6, 2..=6] {
        assert_eq!(old.check_successor(&roster(next)), Ok(()));
    }
    for next in [1..=7, 3..=6] {
        assert_eq!(old.check_successor(&roster(next)), Err(RosterError::TooManyChanges));
    }
    assert_eq!(old.check_successor(&old), Err(RosterError::NotASuccessor));
}

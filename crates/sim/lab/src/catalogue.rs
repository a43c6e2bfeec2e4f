//! Catalogue of real bugs from consensus software and coordination stores.
//!
//! Each bug that applies to Synod has a file in `overlays/`, which `cargo xtask mutants` applies to
//! a copy of the tree. To measure the simulator, the search then runs seeds until one fails;
//! `docs/internals/mutants.md` has the results. Ids start with `P` for Paxos, `M` for Multi-Paxos,
//! `R` for Raft and the store, `F` for proposal forwarding, `B` for the Byzantine mode, and `Z` for
//! the ZooKeeper front.

mod inapplicable;
mod overlays;

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use synod_overlay::BugId;

/// The difficulty of detecting a bug, as the number of seeds per profile that it may survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BugTier {
    /// 200 seeds.
    Easy,
    /// 2,000 seeds.
    Medium,
    /// 20,000 seeds, or a scenario written for it.
    Hard,
}

impl BugTier {
    /// Returns the seed limit per profile.
    #[must_use]
    pub const fn seeds_max(self) -> u64 {
        match self {
            Self::Easy => 200,
            Self::Medium => 2_000,
            Self::Hard => 20_000,
        }
    }

    /// Returns the tier's letter in the kill matrix.
    #[must_use]
    pub const fn letter(self) -> char {
        match self {
            Self::Easy => 'E',
            Self::Medium => 'M',
            Self::Hard => 'H',
        }
    }
}

/// An entry of the catalogue.
#[derive(Clone, Copy, Debug)]
pub struct KnownBug {
    /// For example `R10`.
    pub id: &'static str,
    pub tier: BugTier,
    pub description: &'static str,
    /// The kinds of oracle expected to detect the bug: `D` state digest, `E` durability before
    /// sending, `I` invariants, `L` linearizability and the serial oracle, `V` progress, `W`
    /// watches.
    pub oracles: &'static str,
    /// The project that had the bug, or a reference for the rule that it breaks.
    pub source: &'static str,
    /// If the bug cannot be injected into Synod, the reason.
    pub inapplicable: Option<&'static str>,
}

impl KnownBug {
    /// Returns whether a violation of `oracle` shows the bug itself rather than a side effect.
    #[must_use]
    pub fn is_detected_by(&self, oracle: &str) -> bool {
        match self.id {
            // R1 can also trip the durability oracle, by committing a recovered entry that is not
            // durable yet. That is a side effect: the bug itself is that a committed entry is
            // overwritten.
            "R1" => oracle != "durability",
            // Paxos guarantees agreement, not progress, so a longer duel of proposers proves
            // nothing.
            id if id.starts_with('P') => oracle != "liveness",
            _ => true,
        }
    }
}

/// The catalogue's sections in order, each as an id letter and a range of id numbers. A bug belongs
/// to the first section that contains its id; other bugs come last.
const SECTIONS: [(char, RangeInclusive<u16>); 9] = [
    ('P', 1..=u16::MAX),
    ('M', 1..=u16::MAX),
    // Elections, commitment, membership and reads.
    ('R', 1..=37),
    ('R', 47..=47),
    ('R', 50..=50),
    ('R', 57..=58),
    // Snapshots, disks, the state machine and its API.
    ('R', 38..=63),
    ('F', 1..=u16::MAX),
    ('B', 1..=u16::MAX),
];

static BUGS: LazyLock<Vec<&KnownBug>> = LazyLock::new(|| {
    let mut bugs: Vec<&KnownBug> = inapplicable::BUGS.iter().chain(overlays::all()).collect();
    bugs.sort_by_key(|bug| sort_key(bug.id));
    bugs
});

/// Returns all bugs in catalogue order.
///
/// # Panics
/// Panics if a file in `overlays/` is invalid.
pub fn all() -> impl Iterator<Item = &'static KnownBug> {
    BUGS.iter().copied()
}

fn sort_key(id: &str) -> (usize, BugId) {
    let bug_id = BugId::parse(id).expect("every bug has a valid id");
    let section = SECTIONS.iter().position(|(series, ordinals)| {
        *series == bug_id.series && ordinals.contains(&bug_id.ordinal)
    });
    (section.unwrap_or(SECTIONS.len()), bug_id)
}

/// Looks up a bug by id.
#[must_use]
pub fn find(id: &str) -> Option<&'static KnownBug> {
    all().find(|bug| bug.id == id)
}

const fn medium_tier_bug(
    id: &'static str,
    oracles: &'static str,
    description: &'static str,
    source: &'static str,
) -> KnownBug {
    KnownBug { id, tier: BugTier::Medium, description, oracles, source, inapplicable: None }
}

/// Marks `bug` as not applicable to Synod.
const fn not_applicable(bug: KnownBug, reason: &'static str) -> KnownBug {
    KnownBug { inapplicable: Some(reason), ..bug }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ids_are_unique() {
        let ids: BTreeSet<&str> = all().map(|bug| bug.id).collect();
        assert_eq!(ids.len(), all().count());
    }

    #[test]
    fn side_effects_do_not_count_as_detection() {
        let is_detected =
            |id: &str, oracle| find(id).expect("bug is in the catalogue").is_detected_by(oracle);
        assert!(is_detected("P6", "agreement") && !is_detected("P6", "liveness"));
        assert!(is_detected("R33", "liveness"));
        assert!(is_detected("R1", "leader-completeness") && !is_detected("R1", "durability"));
    }
}

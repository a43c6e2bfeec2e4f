//! The catalogue: bugs that software of this kind has really had.
//!
//! Each that has a place in our code is a file in `overlays/`, which `cargo xtask mutants` lays over a
//! copy of the tree. The simulator is as good as the bugs it finds: the search goes through the seeds
//! until one fails, and the result is the kill matrix in `docs/mutants.md`. `P` is Paxos, `R` Raft and
//! the store, `F` how members hand proposals on, `B` the Byzantine mode.

mod inapplicable;
mod overlays;

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use synod_overlay::BugId;

/// How hard a bug is to find: how many seeds of one profile it may survive.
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
    /// The most seeds per profile.
    #[must_use]
    pub const fn seeds_max(self) -> u64 {
        match self {
            Self::Easy => 200,
            Self::Medium => 2_000,
            Self::Hard => 20_000,
        }
    }

    /// As the matrix prints it.
    #[must_use]
    pub const fn letter(self) -> char {
        match self {
            Self::Easy => 'E',
            Self::Medium => 'M',
            Self::Hard => 'H',
        }
    }
}

/// A known bug.
#[derive(Clone, Copy, Debug)]
pub struct KnownBug {
    /// Its number.
    pub id: &'static str,
    /// How hard it is to find.
    pub tier: BugTier,
    pub description: &'static str,
    /// Which kinds of oracle should see it: `D` state digest, `E` durability before sending, `I`
    /// invariants, `L` linearizability and the serial oracle, `V` progress, `W` watches.
    pub oracles: &'static str,
    /// Who had it, or where the rule is written that it breaks.
    pub source: &'static str,
    /// Why it can not be put back into our code, if so.
    pub inapplicable: Option<&'static str>,
}

impl KnownBug {
    /// Whether a failure counts as the bug's, and not as something beside it.
    #[must_use]
    pub fn is_detected_by(&self, oracle: &str) -> bool {
        match self.id {
            // An entry that was read back may not be durable yet, which the entry of one's own term
            // sees to as well. The bug is that a committed entry is overwritten.
            "R1" => oracle != "durability",
            // Paxos promises agreement, not progress: that proposers hinder each other for longer
            // than without the bug shows nothing.
            id if id.starts_with('P') => oracle != "liveness",
            _ => true,
        }
    }
}

/// The order of the catalogue, by subject. A bug belongs to the first part that has its number, and
/// bugs of no part come last.
const SECTIONS: [(char, RangeInclusive<u16>); 8] = [
    ('P', 1..=u16::MAX),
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

/// The whole catalogue, in its order.
///
/// # Panics
/// When a file in `overlays/` is no overlay.
pub fn all() -> impl Iterator<Item = &'static KnownBug> {
    BUGS.iter().copied()
}

fn sort_key(id: &str) -> (usize, BugId) {
    let bug_id = BugId::parse(id).expect("every row has a number");
    let section = SECTIONS.iter().position(|(series, ordinals)| {
        *series == bug_id.series && ordinals.contains(&bug_id.ordinal)
    });
    (section.unwrap_or(SECTIONS.len()), bug_id)
}

/// The row with this number.
#[must_use]
pub fn find(id: &str) -> Option<&'static KnownBug> {
    all().find(|bug| bug.id == id)
}

const fn medium(
    id: &'static str,
    oracles: &'static str,
    description: &'static str,
    source: &'static str,
) -> KnownBug {
    KnownBug { id, tier: BugTier::Medium, description, oracles, source, inapplicable: None }
}

/// The bug has no place in our code.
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
        let is_detected = |id: &str, oracle| find(id).expect("it is there").is_detected_by(oracle);
        assert!(is_detected("P6", "agreement") && !is_detected("P6", "liveness"));
        assert!(is_detected("R33", "liveness"));
        assert!(is_detected("R1", "leader-completeness") && !is_detected("R1", "durability"));
    }
}

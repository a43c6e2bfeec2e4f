//! Bugs of mechanisms that Synod does not have.

use super::{KnownBug, medium_tier_bug, not_applicable};

const NO_LEASE_READS: &str = "no read is served from a lease";

pub(super) const BUGS: &[KnownBug] = &[
    not_applicable(
        medium_tier_bug(
            "R27",
            "L",
            "a lease counts from the reply",
            "openraft, data/leader-lease; sofa-jraft #34",
        ),
        NO_LEASE_READS,
    ),
    not_applicable(
        medium_tier_bug(
            "R28",
            "L",
            "a lease survives a transfer of leadership",
            "raft-rs #234; etcd #12704",
        ),
        NO_LEASE_READS,
    ),
    not_applicable(
        medium_tier_bug("R29", "L", "a lease ignores clock drift", "tikv #964"),
        NO_LEASE_READS,
    ),
    not_applicable(
        medium_tier_bug(
            "R49",
            "L",
            "speculative execution skips its conflict check after an election",
            "Xline #438, #457",
        ),
        "nothing is executed speculatively",
    ),
];

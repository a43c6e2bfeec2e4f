//! Decides from checksum comparisons whether a member may serve clients.
//!
//! A mismatch proves that two members have applied different logs, but not which of them is wrong. Leadership does
//! not decide that, since either may lead. The majority of the voters does.

use alloc::collections::{BTreeMap, BTreeSet};

use synod_base::MemberId;

/// The result of comparing checksums with one peer at the same index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChecksumComparison {
    Match,
    Mismatch,
}

/// The action that a member must take after a round of comparisons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DivergenceDecision {
    /// No voter differs from this member, or a majority matches it.
    Serve,
    /// Stop serving clients: a voter differs and neither side has a majority. The member keeps
    /// replicating, so that a voter that returns can catch up and break the tie.
    Suspend,
    /// A majority of the voters differs from this member, so it must stop permanently.
    Stop,
}

/// The latest comparison with each voter.
#[derive(Clone, Debug, Default)]
pub struct PeerComparisons(BTreeMap<MemberId, ChecksumComparison>);

impl PeerComparisons {
    /// Adds the results of one round, which omits unreachable peers, and returns the action to
    /// take. `voters` includes `local_id` unless this member is a learner.
    pub fn decide(
        &mut self,
        local_id: MemberId,
        voters: &[MemberId],
        round: &BTreeMap<MemberId, ChecksumComparison>,
    ) -> DivergenceDecision {
        let voters_with = |results: &BTreeMap<MemberId, ChecksumComparison>,
                           wanted: ChecksumComparison| {
            let found = voters.iter().filter(|voter| results.get(*voter) == Some(&wanted));
            found.copied().collect::<BTreeSet<_>>()
        };
        let mismatches = voters_with(round, ChecksumComparison::Mismatch);
        if !mismatches.is_subset(&voters_with(&self.0, ChecksumComparison::Mismatch)) {
            // Earlier matches may predate the divergence.
            self.0.retain(|_, result| *result == ChecksumComparison::Mismatch);
        }
        self.0.extend(round);
        self.0.insert(local_id, ChecksumComparison::Match);
        self.0.retain(|member, _| voters.contains(member));

        let majority = voters.len() / 2 + 1;
        // Stopping is permanent, so it never relies on the results of earlier rounds.
        if mismatches.len() >= majority {
            DivergenceDecision::Stop
        } else if voters_with(&self.0, ChecksumComparison::Mismatch).is_empty()
            || voters_with(&self.0, ChecksumComparison::Match).len() >= majority
        {
            DivergenceDecision::Serve
        } else {
            DivergenceDecision::Suspend
        }
    }

    /// Returns the latest result for `peer`.
    #[must_use]
    pub fn get(&self, peer: MemberId) -> Option<ChecksumComparison> {
        self.0.get(&peer).copied()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::ChecksumComparison::{Match, Mismatch};
    use super::*;

    const LOCAL_ID: MemberId = MemberId::new(0);

    /// In the model each peer is a bit: set in `differing` if it has another log, and in a round if it is reachable.
    fn check_against_model(peers: u64, is_voter: bool, differing: u32, rounds: [u32; 2]) {
        let voters: Vec<_> = (u64::from(!is_voter)..=peers).map(MemberId::new).collect();
        let all_peers = (1 << peers) - 1;
        let round = |differing: u32, reachable: u32| -> BTreeMap<_, _> {
            let result = |bit: u64| if (differing >> bit) & 1 == 1 { Mismatch } else { Match };
            let reachable_bits = (0..peers).filter(|bit| (reachable >> bit) & 1 == 1);
            reachable_bits.map(|bit| (MemberId::new(bit + 1), result(bit))).collect()
        };
        let is_majority = |count: u32| count as usize * 2 > voters.len();
        let is_confirmed_by =
            |peers: u32| is_majority((peers & !differing).count_ones() + u32::from(is_voter));

        let mut comparisons = PeerComparisons::default();
        assert_eq!(
            comparisons.decide(LOCAL_ID, &voters, &round(0, all_peers)),
            DivergenceDecision::Serve
        );
        let mut has_seen_mismatch = false;
        for reachable in rounds {
            let decision = comparisons.decide(LOCAL_ID, &voters, &round(differing, reachable));
            has_seen_mismatch |= reachable & differing != 0;
            let case = (peers, is_voter, differing, rounds);
            let is_outvoted = is_majority((reachable & differing).count_ones());
            assert_eq!(decision == DivergenceDecision::Stop, is_outvoted, "{case:?}");
            if !has_seen_mismatch || is_confirmed_by(reachable) {
                assert_eq!(decision, DivergenceDecision::Serve, "{case:?}");
            } else if is_confirmed_by(all_peers) {
                assert_ne!(decision, DivergenceDecision::Stop, "{case:?}");
            } else {
                assert_ne!(decision, DivergenceDecision::Serve, "{case:?}");
            }
        }
        // A snapshot has replaced the state of one side.
        assert_eq!(
            comparisons.decide(LOCAL_ID, &voters, &round(0, all_peers)),
            DivergenceDecision::Serve
        );
    }

    #[test]
    fn majority_never_stops_and_minority_never_serves() {
        for peers in 0..=4 {
            let sets = || 0..1_u32 << peers;
            for differing in sets() {
                for rounds in sets().flat_map(|first| sets().map(move |second| [first, second])) {
                    check_against_model(peers, true, differing, rounds);
                    check_against_model(peers, false, differing, rounds);
                }
            }
        }
    }

    #[test]
    fn ignores_removed_voter() {
        let (peer, mut comparisons) = (MemberId::new(1), PeerComparisons::default());
        let round = BTreeMap::from([(peer, Mismatch)]);
        assert_eq!(
            comparisons.decide(LOCAL_ID, &[LOCAL_ID, peer], &round),
            DivergenceDecision::Suspend
        );
        assert_eq!(comparisons.decide(LOCAL_ID, &[LOCAL_ID], &round), DivergenceDecision::Serve);
    }
}

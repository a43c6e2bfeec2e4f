//! Decides from peers' reports whether the local member is excluded from its cluster.

use alloc::collections::BTreeMap;

use synod_base::MemberId;

use crate::ExclusionReason;

/// The number of unsolicited claims that stop a bootstrapping member.
const CLAIMS_MIN: usize = 2;

/// Each peer's latest report on whether the local member is excluded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExclusionReports {
    /// Responses of peers that this member dialed. `None` means that the peer accepted it.
    responses: BTreeMap<MemberId, Option<ExclusionReason>>,
    /// Unsolicited claims of peers that dialed this member.
    claims: BTreeMap<MemberId, ExclusionReason>,
}

/// A member's own view of its membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalMembership<'a> {
    pub member: MemberId,
    /// The voters from the log, or from the configuration while the log has none.
    pub voters: &'a [MemberId],
    pub is_log_empty: bool,
    /// The data directory was empty when the process started.
    pub is_first_start: bool,
}

impl ExclusionReports {
    /// Records the response of `voter`, dialed at its known address. `None` means that it accepted
    /// this member.
    pub fn on_response(&mut self, voter: MemberId, response: Option<ExclusionReason>) {
        self.responses.insert(voter, response);
    }

    /// Records the claim of an inbound peer. It counts less than a response, because any process
    /// can connect.
    pub fn on_claim(&mut self, peer: MemberId, reason: ExclusionReason) {
        self.claims.insert(peer, reason);
    }

    /// Returns the reason if the member must consider itself excluded. Until then it keeps running.
    ///
    /// | the member | is excluded by |
    /// |---|---|
    /// | is bootstrapping a cluster | one voter's response, or two claims |
    /// | knows other voters | responses from a majority of them |
    /// | knows no other voter | nothing |
    ///
    /// An initial voter is bootstrapping while its log is empty or, if it is the only voter, until
    /// its first restart. It has no data to lose, and may be about to create an empty cluster in
    /// place of an existing one. The members of that cluster know its previous incarnation, but it
    /// may not know them.
    #[must_use]
    pub fn decide(&self, local: &LocalMembership<'_>) -> Option<ExclusionReason> {
        let other_voters = || local.voters.iter().filter(|voter| **voter != local.member);
        let other_voter_count = other_voters().count();
        let rejections =
            || other_voters().filter_map(|voter| self.responses.get(voter).copied().flatten());
        let is_voter = local.voters.contains(&local.member);
        if is_voter && (local.is_log_empty || other_voter_count == 0 && local.is_first_start) {
            return most_common(rejections(), 1)
                .or_else(|| most_common(self.claims.values().copied(), CLAIMS_MIN));
        }
        most_common(rejections(), other_voter_count / 2 + 1)
    }
}

/// Returns the most common reason, if there are at least `min_total` reasons of any kind.
fn most_common(
    reasons: impl Iterator<Item = ExclusionReason>,
    min_total: usize,
) -> Option<ExclusionReason> {
    let (mut removed, mut replaced) = (0, 0);
    reasons.for_each(|reason| match reason {
        ExclusionReason::Removed => removed += 1,
        ExclusionReason::Replaced => replaced += 1,
    });
    let reason =
        if removed >= replaced { ExclusionReason::Removed } else { ExclusionReason::Replaced };
    (removed + replaced >= min_total).then_some(reason)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const LOCAL_MEMBER: MemberId = MemberId::new(1);
    const RESPONSES: [Option<Option<ExclusionReason>>; 4] = [
        None,
        Some(None),
        Some(Some(ExclusionReason::Removed)),
        Some(Some(ExclusionReason::Replaced)),
    ];

    /// Returns every combination of responses from `peer_count` peers. `None` is an unreachable
    /// peer.
    fn all_responses(
        peer_count: u32,
    ) -> impl Iterator<Item = Vec<Option<Option<ExclusionReason>>>> {
        (0..4_usize.pow(peer_count)).map(move |number| {
            (0..peer_count).map(|digit| RESPONSES[number / 4_usize.pow(digit) % 4]).collect()
        })
    }

    #[test]
    fn excludes_member_rejected_by_majority() {
        for peer_count in 1..=5 {
            let mut voters: Vec<MemberId> = (2..).take(peer_count).map(MemberId::new).collect();
            for is_voter in [true, false] {
                if is_voter {
                    voters.push(LOCAL_MEMBER);
                }
                for responses in all_responses(peer_count as u32) {
                    let mut reports = ExclusionReports::default();
                    for (voter, response) in voters.iter().zip(&responses) {
                        response.iter().for_each(|response| reports.on_response(*voter, *response));
                        // Unsolicited claims have no effect, whatever their source.
                        reports.on_claim(*voter, ExclusionReason::Removed);
                        reports
                            .on_claim(MemberId::new(voter.get() + 100), ExclusionReason::Replaced);
                    }
                    let count = |wanted| {
                        responses.iter().filter(|response| **response == Some(Some(wanted))).count()
                    };
                    let rejections =
                        count(ExclusionReason::Removed) + count(ExclusionReason::Replaced);
                    for is_first_start in [true, false] {
                        let local = LocalMembership {
                            member: LOCAL_MEMBER,
                            voters: &voters,
                            is_log_empty: false,
                            is_first_start,
                        };
                        let reason = reports.decide(&local);
                        assert_eq!(reason.is_some(), rejections * 2 > peer_count, "{responses:?}");
                        let is_reported = reason.is_none_or(|reason| count(reason) > 0);
                        assert!(is_reported, "{responses:?}: {reason:?}, which no peer reported");
                        // An added member is not bootstrapping, even with an empty log.
                        let with_empty_log =
                            reports.decide(&LocalMembership { is_log_empty: true, ..local });
                        assert_eq!(
                            with_empty_log.is_some(),
                            is_voter || rejections * 2 > peer_count
                        );
                    }
                }
                voters.retain(|voter| *voter != LOCAL_MEMBER);
            }
        }
    }

    #[test]
    fn one_rejection_excludes_bootstrapping_member() {
        let voters = [LOCAL_MEMBER, MemberId::new(2), MemberId::new(3)];
        let local = LocalMembership {
            member: LOCAL_MEMBER,
            voters: &voters,
            is_log_empty: true,
            is_first_start: true,
        };
        for responses in all_responses(2) {
            let mut reports = ExclusionReports::default();
            for (voter, response) in voters[1..].iter().zip(&responses) {
                response.iter().for_each(|response| reports.on_response(*voter, *response));
            }
            reports.on_claim(voters[1], ExclusionReason::Removed);
            let is_rejected = responses.iter().any(|response| matches!(response, Some(Some(_))));
            assert_eq!(reports.decide(&local).is_some(), is_rejected, "{responses:?}");
        }
    }

    #[test]
    fn two_claims_exclude_sole_voter_only_on_first_start() {
        let mut reports = ExclusionReports::default();
        for claims in 0..4 {
            for (voters, is_first_start) in
                [(&[LOCAL_MEMBER][..], true), (&[LOCAL_MEMBER], false), (&[], true), (&[], false)]
            {
                let local = LocalMembership {
                    member: LOCAL_MEMBER,
                    voters,
                    is_log_empty: false,
                    is_first_start,
                };
                let is_excluded = claims >= 2 && is_first_start && !voters.is_empty();
                assert_eq!(reports.decide(&local).is_some(), is_excluded, "{claims} {local:?}");
            }
            // Repeated claims of one peer count once.
            for _ in 0..3 {
                reports.on_claim(MemberId::new(10 + claims), ExclusionReason::Replaced);
            }
        }
    }

    #[test]
    fn uses_latest_response() {
        let voters = [LOCAL_MEMBER, MemberId::new(2)];
        let local = LocalMembership {
            member: LOCAL_MEMBER,
            voters: &voters,
            is_log_empty: false,
            is_first_start: false,
        };
        let mut reports = ExclusionReports::default();
        reports.on_response(voters[1], Some(ExclusionReason::Removed));
        assert_eq!(reports.decide(&local), Some(ExclusionReason::Removed));
        reports.on_response(voters[1], None);
        assert_eq!(reports.decide(&local), None);
    }
}

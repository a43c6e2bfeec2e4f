//! Derives the cluster's health from its members' reports, without trusting any single one.
//!
//! Each member's numbers are self-reported. Any f + 1 members include an honest one, so a value
//! counts once f + 1 members have reached it. A faulty member can thus only make itself look
//! unhealthy.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use synod_crypto::Ed25519;
use synod_pbft::{Hash, PbftOverview, PbftStatus, QuorumCertificate, RosterMember, Sequence, View};

use crate::PbftClusterStatus;

/// The number of batches that a healthy member may appear to lag under load, since members respond
/// at different times.
const LAG_MAX: u64 = 64;

/// The role or health of a member of the current roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberCondition {
    Backup,
    /// In an earlier epoch or view than the cluster, or many batches back.
    Behind,
    ChangingView,
    /// The member's key differs from the one in the roster.
    NonVoter,
    Primary,
    Unresponsive,
}

/// A proposed roster and the members that have endorsed it so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endorsement {
    pub roster: Hash,
    pub members: Vec<String>,
}

impl PbftClusterStatus {
    /// Returns the number of members that responded.
    #[must_use]
    pub fn response_count(&self) -> usize {
        self.overviews().count()
    }

    /// Returns the view of the current epoch that f + 1 members have reached, or `None` if fewer
    /// responded.
    #[must_use]
    pub fn view(&self) -> Option<View> {
        self.highest_confirmed(self.current_epoch_overviews().map(|overview| overview.status.view))
    }

    /// Returns the last batch that f + 1 members have executed, or `None` if fewer responded.
    #[must_use]
    pub fn executed(&self) -> Option<Sequence> {
        self.highest_confirmed(self.overviews().map(|overview| overview.status.executed))
    }

    #[must_use]
    pub fn condition(&self, member: &RosterMember) -> MemberCondition {
        let found = self.members.iter().find(|(listed, _)| listed.id == member.id);
        let Some((_, Ok(overview))) = found else { return MemberCondition::Unresponsive };
        let (committee, status) = (self.epochs.current(), overview.status);
        let view = self.view().unwrap_or(status.view);
        if status.epoch == committee.epoch && !overview.is_voter {
            MemberCondition::NonVoter
        } else if self.is_behind(status) {
            MemberCondition::Behind
        } else if !status.is_active || status.view > view {
            MemberCondition::ChangingView
        } else if committee.roster.primary(view).id == member.id {
            MemberCondition::Primary
        } else {
            MemberCondition::Backup
        }
    }

    /// Returns how long f + 1 other members have received nothing from `member`.
    #[must_use]
    pub fn silent_for(&self, member: &RosterMember) -> Option<Duration> {
        let peers =
            self.overviews().filter_map(|it| it.peers.iter().find(|peer| peer.id == member.id));
        self.highest_confirmed(peers.map(|peer| peer.silent_for))
    }

    /// Returns whether there is evidence against the member's current key.
    #[must_use]
    pub fn has_equivocated(&self, member: &RosterMember) -> bool {
        let mut culprits = self.evidence.iter().filter_map(|it| it.culprit(&Ed25519, &self.epochs));
        culprits.any(|culprit| culprit.key == member.key)
    }

    /// Returns the number of voting members that are up to date and not known to be faulty.
    #[must_use]
    pub fn healthy_count(&self) -> usize {
        self.members.iter().filter(|(member, _)| self.is_healthy(member)).count()
    }

    #[must_use]
    pub fn is_healthy(&self, member: &RosterMember) -> bool {
        use MemberCondition::{Backup, ChangingView, Primary};
        matches!(self.condition(member), Backup | ChangingView | Primary)
            && !self.has_equivocated(member)
    }

    /// Returns the newest commit certificate that any member reports.
    #[must_use]
    pub fn committed(&self) -> Option<&QuorumCertificate> {
        newest(self.overviews().filter_map(|overview| overview.committed.as_ref()))
    }

    /// Returns the newest checkpoint certificate. At the start of an epoch, that is the handover's.
    #[must_use]
    pub fn stable(&self) -> Option<&QuorumCertificate> {
        let handovers = self.epochs.handovers_from(self.epochs.first().epoch);
        let reported = self.overviews().filter_map(|overview| overview.stable.as_ref());
        newest(reported.chain(handovers.last().map(|handover| &handover.certificate)))
    }

    /// Returns the pending roster changes, counting only endorsements that f + 1 members report.
    #[must_use]
    pub fn endorsements(&self) -> Vec<Endorsement> {
        let roster = &self.epochs.current().roster;
        let mut by_roster = BTreeMap::<Hash, Vec<String>>::new();
        for member in roster.members() {
            let reported = |overview: &PbftOverview| {
                overview
                    .endorsements
                    .iter()
                    .find(|(endorser, _)| *endorser == member.id)
                    .map(|(_, next)| *next)
            };
            let reports: Vec<Hash> = self.current_epoch_overviews().filter_map(reported).collect();
            let is_confirmed = |next: &&Hash| {
                reports.iter().filter(|other| other == next).count() >= roster.weak_quorum()
            };
            if let Some(next) = reports.iter().find(is_confirmed) {
                by_roster.entry(*next).or_default().push(member.name.clone());
            }
        }
        by_roster.into_iter().map(|(roster, members)| Endorsement { roster, members }).collect()
    }

    fn is_behind(&self, status: PbftStatus) -> bool {
        status.epoch < self.epochs.current().epoch
            || self.view().is_some_and(|view| status.view < view)
            || self.executed().is_some_and(|executed| status.executed.plus(LAG_MAX) < executed)
    }

    /// Returns the highest value that f + 1 of `numbers` reach.
    fn highest_confirmed<T: Copy + Ord>(&self, numbers: impl Iterator<Item = T>) -> Option<T> {
        let mut numbers: Vec<T> = numbers.collect();
        numbers.sort_unstable_by_key(|number| Reverse(*number));
        numbers.get(self.epochs.current().roster.max_faulty()).copied()
    }

    fn overviews(&self) -> impl Iterator<Item = &PbftOverview> {
        self.members.iter().filter_map(|(_, result)| result.as_ref().ok())
    }

    fn current_epoch_overviews(&self) -> impl Iterator<Item = &PbftOverview> {
        self.overviews().filter(|overview| overview.status.epoch == self.epochs.current().epoch)
    }
}

fn newest<'a>(
    certificates: impl Iterator<Item = &'a QuorumCertificate>,
) -> Option<&'a QuorumCertificate> {
    certificates.max_by_key(|certificate| (certificate.vote.epoch, certificate.vote.sequence))
}

impl fmt::Display for MemberCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Backup => "backup",
            Self::Behind => "behind",
            Self::ChangingView => "changing view",
            Self::NonVoter => "no voter",
            Self::Primary => "primary",
            Self::Unresponsive => "silent",
        })
    }
}

#[cfg(test)]
mod tests {
    use synod_base::Time;
    use synod_pbft::{EpochChain, PublicKey, Roster};

    use super::*;
    use MemberCondition::{Backup, Behind, ChangingView, NonVoter, Primary, Unresponsive};

    /// Four members in view 1, at batch 100.
    fn healthy() -> PbftClusterStatus {
        let member = |number: u8| {
            let name = format!("n{number}");
            RosterMember {
                id: RosterMember::id_of(&name),
                key: PublicKey([number; 32]),
                peer_address: format!("{name}:1"),
                client_address: format!("{name}:2"),
                operator: String::new(),
                name,
            }
        };
        let members: Vec<RosterMember> = (1..=4).map(member).collect();
        let (view, executed) = (View::new(1), Sequence::new(100));
        let overview = |member: &RosterMember| PbftOverview {
            id: member.id,
            is_voter: true,
            status: PbftStatus { view, executed, is_active: true, ..PbftStatus::default() },
            primary: members[1].id,
            time: Time::ZERO,
            wall: Time::ZERO,
            timeout: Duration::from_secs(1),
            pending: 0,
            stable: None,
            committed: None,
            endorsements: Vec::new(),
            evidence: Vec::new(),
            peers: Vec::new(),
        };
        let roster = Roster::new("test".into(), members.clone(), Vec::new()).unwrap();
        let members = members.iter().map(|member| (member.clone(), Ok(overview(member)))).collect();
        PbftClusterStatus { epochs: EpochChain::new(roster), members, evidence: Vec::new() }
    }

    fn overview_mut(cluster: &mut PbftClusterStatus, index: usize) -> &mut PbftOverview {
        cluster.members[index].1.as_mut().unwrap()
    }

    fn conditions(cluster: &PbftClusterStatus) -> Vec<MemberCondition> {
        cluster.members.iter().map(|(member, _)| cluster.condition(member)).collect()
    }

    #[test]
    fn inflated_report_does_not_mark_others_behind() {
        let mut cluster = healthy();
        let status = &mut overview_mut(&mut cluster, 0).status;
        (status.view, status.executed) = (View::new(4), Sequence::new(u64::MAX));
        assert_eq!(conditions(&cluster), [ChangingView, Primary, Backup, Backup]);
        assert_eq!(
            (cluster.view(), cluster.executed()),
            (Some(View::new(1)), Some(Sequence::new(100)))
        );
    }

    #[test]
    fn silent_lagging_and_non_voting_members_are_unhealthy() {
        let mut cluster = healthy();
        assert_eq!(cluster.healthy_count(), 4);
        cluster.members[0].1 = Err("refused".into());
        overview_mut(&mut cluster, 2).status.executed = Sequence::new(10);
        overview_mut(&mut cluster, 3).is_voter = false;
        assert_eq!(conditions(&cluster), [Unresponsive, Primary, Behind, NonVoter]);
        assert_eq!(cluster.healthy_count(), 1);
    }

    #[test]
    fn endorsement_needs_f_plus_1_reports() {
        let mut cluster = healthy();
        let (roster, endorser) = (Hash([7; 32]), RosterMember::id_of("n3"));
        overview_mut(&mut cluster, 0).endorsements = vec![(endorser, roster); 2];
        assert_eq!(cluster.endorsements(), []);
        overview_mut(&mut cluster, 1).endorsements = vec![(endorser, roster)];
        assert_eq!(cluster.endorsements(), [Endorsement { roster, members: vec!["n3".into()] }]);
    }
}

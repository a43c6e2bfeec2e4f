//! What follows from a survey when no single member is believed.
//!
//! A member's figures are its own word. Of any f + 1 members one is honest, so the cluster has
//! reached what f + 1 of them report. A liar can thus make only itself look wrong.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use synod_crypto::Ed25519;
use synod_pbft::{Hash, PbftOverview, PbftStatus, QuorumCertificate, RosterMember, Sequence, View};

use crate::PbftClusterStatus;

/// Members answer at different moments. Under load, an honest one may seem so many batches behind.
const LAG_MAX: u64 = 64;

/// How a member of the current roster stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberCondition {
    Backup,
    /// In an earlier epoch or view than the cluster, or many batches back.
    Behind,
    ChangingView,
    /// It runs with another key than the roster lists for it.
    NonVoter,
    Primary,
    Silent,
}

/// A next roster, and the members that have consented to it so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endorsement {
    pub roster: Hash,
    pub members: Vec<String>,
}

impl PbftClusterStatus {
    /// How many members have answered.
    #[must_use]
    pub fn response_count(&self) -> usize {
        self.overviews().count()
    }

    /// The view of the current epoch that f + 1 members have reached, if so many answer.
    #[must_use]
    pub fn view(&self) -> Option<View> {
        self.highest_confirmed(self.current().map(|overview| overview.status.view))
    }

    /// The last batch that f + 1 members have executed, if so many answer.
    #[must_use]
    pub fn executed(&self) -> Option<Sequence> {
        self.highest_confirmed(self.overviews().map(|overview| overview.status.executed))
    }

    #[must_use]
    pub fn condition(&self, member: &RosterMember) -> MemberCondition {
        let found = self.members.iter().find(|(one, _)| one.id == member.id);
        let Some((_, Ok(overview))) = found else { return MemberCondition::Silent };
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

    /// For how long f + 1 other members have heard nothing from this one.
    #[must_use]
    pub fn silent_for(&self, member: &RosterMember) -> Option<Duration> {
        let peers =
            self.overviews().filter_map(|it| it.peers.iter().find(|peer| peer.id == member.id));
        self.highest_confirmed(peers.map(|peer| peer.silent_for))
    }

    /// Whether there is evidence against the key that the member has now.
    #[must_use]
    pub fn has_equivocated(&self, member: &RosterMember) -> bool {
        let mut culprits = self.evidence.iter().filter_map(|it| it.culprit(&Ed25519, &self.epochs));
        culprits.any(|culprit| culprit.key == member.key)
    }

    /// How many members keep up and vote, and are not known to lie.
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

    /// The newest commit certificate that any member shows.
    #[must_use]
    pub fn committed(&self) -> Option<&QuorumCertificate> {
        newest(self.overviews().filter_map(|overview| overview.committed.as_ref()))
    }

    /// The newest certificate of a checkpoint. An epoch begins with the one that ended the last.
    #[must_use]
    pub fn stable(&self) -> Option<&QuorumCertificate> {
        let handovers = self.epochs.handovers_from(self.epochs.first().epoch);
        let reported = self.overviews().filter_map(|overview| overview.stable.as_ref());
        newest(reported.chain(handovers.last().map(|handover| &handover.certificate)))
    }

    /// The changes of the roster under way, as far as f + 1 members report them.
    #[must_use]
    pub fn endorsements(&self) -> Vec<Endorsement> {
        let roster = &self.epochs.current().roster;
        let mut by_roster = BTreeMap::<Hash, Vec<String>>::new();
        for member in roster.members() {
            let reported = |overview: &PbftOverview| {
                overview.endorsements.iter().find(|(by, _)| *by == member.id).map(|(_, next)| *next)
            };
            let reports: Vec<Hash> = self.current().filter_map(reported).collect();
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

    /// The greatest number that f + 1 of these reach.
    fn highest_confirmed<T: Copy + Ord>(&self, numbers: impl Iterator<Item = T>) -> Option<T> {
        let mut numbers: Vec<T> = numbers.collect();
        numbers.sort_unstable_by_key(|number| Reverse(*number));
        numbers.get(self.epochs.current().roster.max_faulty()).copied()
    }

    fn overviews(&self) -> impl Iterator<Item = &PbftOverview> {
        self.members.iter().filter_map(|(_, result)| result.as_ref().ok())
    }

    /// The overviews of members that are in the current epoch.
    fn current(&self) -> impl Iterator<Item = &PbftOverview> {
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
            Self::Silent => "silent",
        })
    }
}

#[cfg(test)]
mod tests {
    use synod_base::Time;
    use synod_pbft::{EpochChain, PublicKey, Roster};

    use super::*;
    use MemberCondition::{Backup, Behind, ChangingView, NonVoter, Primary, Silent};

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
        assert_eq!(conditions(&cluster), [Silent, Primary, Behind, NonVoter]);
        assert_eq!(cluster.healthy_count(), 1);
    }

    #[test]
    fn endorsement_needs_f_plus_1_reports() {
        let mut cluster = healthy();
        let (roster, by) = (Hash([7; 32]), RosterMember::id_of("n3"));
        overview_mut(&mut cluster, 0).endorsements = vec![(by, roster); 2];
        assert_eq!(cluster.endorsements(), []);
        overview_mut(&mut cluster, 1).endorsements = vec![(by, roster)];
        assert_eq!(cluster.endorsements(), [Endorsement { roster, members: vec!["n3".into()] }]);
    }
}

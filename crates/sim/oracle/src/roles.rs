//! Checks role transitions against Raft's figure 4, extended with pre-vote (Raft §5.2; Ongaro's
//! thesis §9.6).
//!
//! A follower must collect pre-votes before it campaigns, unless it is the target of a leadership
//! transfer (thesis §3.10) or the only voter. A leader can only become a follower. A member may
//! campaign only if it is a voter in its newest or its last committed membership (thesis §4.2.2).
//!
//! The check runs before each input, because one batch may cause several transitions.

use std::collections::BTreeMap;

use synod_base::MemberId;
use synod_raft::{MessageBody, RaftRole};
use synod_record::Observation;
use synod_replica::{Replica, ReplicaInput};

use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

#[derive(Debug, Default)]
pub(crate) struct RoleOracle {
    members: BTreeMap<MemberId, TrackedRole>,
}

#[derive(Clone, Copy, Debug)]
struct TrackedRole {
    role: RaftRole,
    /// Whether it received a leadership transfer since it last became a follower.
    is_transfer_target: bool,
}

impl Oracle for RoleOracle {
    const NAME: &'static str = "roles";

    fn observe(
        &mut self,
        _: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        match *observation {
            Observation::Crashed { member, .. }
            | Observation::Wiped { member }
            | Observation::Lost { member } => {
                self.members.remove(&member);
            }
            Observation::Stepped { member, replica, .. } => {
                self.on_role(member, replica.raft().role(), voter_status(member, replica))?;
            }
            Observation::InputReceived { member, replica, input } => {
                self.on_role(member, replica.raft().role(), voter_status(member, replica))?;
                if let ReplicaInput::Receive { message, .. } = input
                    && matches!(message.body, MessageBody::TimeoutNow)
                {
                    self.on_transfer(member);
                }
            }
            _ => (),
        }
        Ok(())
    }
}

impl RoleOracle {
    fn on_transfer(&mut self, member: MemberId) {
        if let Some(tracked) = self.members.get_mut(&member) {
            tracked.is_transfer_target = true;
        }
    }

    fn on_role(
        &mut self,
        member: MemberId,
        role: RaftRole,
        voter_status: impl FnOnce() -> VoterStatus,
    ) -> Result<(), OracleError> {
        let Some(tracked) = self.members.get_mut(&member) else {
            self.members.insert(member, TrackedRole { role, is_transfer_target: false });
            return Ok(());
        };
        let before = std::mem::replace(&mut tracked.role, role);
        let is_transfer_target = tracked.is_transfer_target;
        tracked.is_transfer_target &= role == RaftRole::Follower;
        if before == role || role == RaftRole::Follower {
            return Ok(());
        }
        let VoterStatus { is_sole_voter, is_voter } = voter_status();
        let is_valid = match (before, role) {
            (RaftRole::Follower | RaftRole::PreCandidate, RaftRole::PreCandidate)
            | (RaftRole::PreCandidate, RaftRole::Candidate)
            | (RaftRole::Candidate, RaftRole::Leader | RaftRole::PreCandidate) => true,
            (RaftRole::Leader, _) => false,
            _ => is_sole_voter || is_transfer_target,
        };
        let name = member_name(member);
        if !is_valid {
            let message = format!("{name} went from {before:?} to {role:?} directly");
            return Err(OracleError::member(member, message));
        }
        if !is_voter && role != RaftRole::Leader {
            let message = format!("{name} requests votes, but is not a voter");
            return Err(OracleError::member(member, message));
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
struct VoterStatus {
    is_sole_voter: bool,
    is_voter: bool,
}

/// Computes the status lazily, because it is only needed when a role changes.
fn voter_status(member: MemberId, replica: &Replica) -> impl FnOnce() -> VoterStatus {
    move || {
        let membership = replica.raft().membership();
        let is_only = |voters: &[MemberId]| voters.iter().all(|voter| *voter == member);
        let is_sole_voter = is_only(membership.voters()) && is_only(membership.outgoing());
        let is_voter =
            membership.is_voter(member) || replica.raft().committed_membership().is_voter(member);
        VoterStatus { is_sole_voter, is_voter }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: MemberId = MemberId::new(1);

    fn accepts_roles(roles: &[RaftRole], is_transfer_target: bool, is_sole_voter: bool) -> bool {
        let mut oracle = RoleOracle::default();
        let voter_status = || VoterStatus { is_sole_voter, is_voter: true };
        oracle
            .on_role(MEMBER, RaftRole::Follower, voter_status)
            .expect("members start as followers");
        if is_transfer_target {
            oracle.on_transfer(MEMBER);
        }
        roles.iter().all(|role| oracle.on_role(MEMBER, *role, voter_status).is_ok())
    }

    #[test]
    fn campaign_needs_pre_vote_or_exemption() {
        use RaftRole::{Candidate, Follower, Leader, PreCandidate};
        assert!(accepts_roles(&[PreCandidate, Candidate, Leader, Follower], false, false));
        assert!(accepts_roles(&[PreCandidate, PreCandidate, Follower], false, false));
        assert!(accepts_roles(&[PreCandidate, Candidate, PreCandidate, Candidate], false, false));
        assert!(!accepts_roles(&[Candidate], false, false));
        assert!(!accepts_roles(&[Leader], false, false));
        assert!(accepts_roles(&[Candidate, Leader], true, false));
        assert!(!accepts_roles(&[Candidate, Follower, Candidate], true, false));
        assert!(accepts_roles(&[Leader], false, true));
    }

    #[test]
    fn non_voter_must_not_campaign() {
        let check = |is_voter: bool| {
            let mut oracle = RoleOracle::default();
            let voter_status = || VoterStatus { is_sole_voter: false, is_voter };
            oracle
                .on_role(MEMBER, RaftRole::Follower, voter_status)
                .expect("members start as followers");
            oracle.on_role(MEMBER, RaftRole::PreCandidate, voter_status)
        };
        assert!(check(true).is_ok());
        assert!(check(false).is_err());
    }

    #[test]
    fn leader_only_becomes_follower() {
        use RaftRole::{Candidate, Follower, Leader, PreCandidate};
        for next in [Candidate, PreCandidate] {
            assert!(!accepts_roles(&[PreCandidate, Candidate, Leader, next], false, false));
            assert!(!accepts_roles(&[PreCandidate, Candidate, Leader, next], true, true));
        }
        assert!(accepts_roles(
            &[PreCandidate, Candidate, Leader, Follower, PreCandidate],
            false,
            false
        ));
    }
}

//! Roles change as in the paper's figure 4, with pre-vote between (Raft §5.2; Ongaro's thesis §9.6):
//! a follower asks for pre-votes before it campaigns, a leader gives up before it does anything
//! else. Only who is handed leadership (thesis §3.10) or is the only voter campaigns at once; and
//! nobody who has no vote, neither by the newest membership in its log nor by the last that it knows
//! to be committed (thesis §4.2.2).
//!
//! Looked at before each input: within one batch a member may go through several roles.

use std::collections::BTreeMap;

use synod_base::MemberId;
use synod_raft::{MessageBody, RaftRole};
use synod_record::Observation;
use synod_replica::{Replica, ReplicaInput};

use crate::oracle::{Context, Objection, Oracle, name_of};

#[derive(Debug, Default)]
pub(crate) struct Roles {
    members: BTreeMap<MemberId, Seen>,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    role: RaftRole,
    /// It was handed leadership since it last became a follower.
    is_asked: bool,
}

impl Oracle for Roles {
    const NAME: &'static str = "roles";

    fn observe(&mut self, _: &Context<'_>, seen: &Observation<'_>) -> Result<(), Objection> {
        match *seen {
            Observation::Crashed { member, .. }
            | Observation::Forgotten { member }
            | Observation::Lost { member } => {
                self.members.remove(&member);
            }
            Observation::Stepped { member, replica, .. } => {
                self.on_role(member, replica.raft().role(), standing(member, replica))?;
            }
            Observation::Taken { member, replica, input } => {
                self.on_role(member, replica.raft().role(), standing(member, replica))?;
                if let ReplicaInput::Receive { message, .. } = input
                    && matches!(message.body, MessageBody::TimeoutNow)
                {
                    self.on_asked(member);
                }
            }
            _ => (),
        }
        Ok(())
    }
}

impl Roles {
    fn on_asked(&mut self, member: MemberId) {
        if let Some(seen) = self.members.get_mut(&member) {
            seen.is_asked = true;
        }
    }

    fn on_role(
        &mut self,
        member: MemberId,
        role: RaftRole,
        standing: impl FnOnce() -> Standing,
    ) -> Result<(), Objection> {
        let Some(seen) = self.members.get_mut(&member) else {
            self.members.insert(member, Seen { role, is_asked: false });
            return Ok(());
        };
        let before = std::mem::replace(&mut seen.role, role);
        let is_asked = seen.is_asked;
        seen.is_asked &= role == RaftRole::Follower;
        if before == role || role == RaftRole::Follower {
            return Ok(());
        }
        let Standing { is_alone, has_vote } = standing();
        let is_right = match (before, role) {
            (RaftRole::Follower | RaftRole::PreCandidate, RaftRole::PreCandidate)
            | (RaftRole::PreCandidate, RaftRole::Candidate)
            | (RaftRole::Candidate, RaftRole::Leader | RaftRole::PreCandidate) => true,
            (RaftRole::Leader, _) => false,
            _ => is_alone || is_asked,
        };
        let name = name_of(member);
        if !is_right {
            let what = format!("{name} went from {before:?} to {role:?} at once");
            return Err(Objection::member(member, what));
        }
        if !has_vote && role != RaftRole::Leader {
            let what = format!("{name} asks for votes, but has none itself");
            return Err(Objection::member(member, what));
        }
        Ok(())
    }
}

/// What a member is to its group.
#[derive(Clone, Copy, Debug)]
struct Standing {
    /// It decides alone, so that it need not ask anyone.
    is_alone: bool,
    has_vote: bool,
}

/// Looked at only when a role changes.
fn standing(member: MemberId, replica: &Replica) -> impl FnOnce() -> Standing {
    move || {
        let membership = replica.raft().membership();
        let is_only = |voters: &[MemberId]| voters.iter().all(|voter| *voter == member);
        let is_alone = is_only(membership.voters()) && is_only(membership.outgoing());
        let has_vote =
            membership.is_voter(member) || replica.raft().committed_membership().is_voter(member);
        Standing { is_alone, has_vote }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: MemberId = MemberId::new(1);

    fn through(roles: &[RaftRole], is_asked: bool, is_alone: bool) -> bool {
        let mut oracle = Roles::default();
        let standing = || Standing { is_alone, has_vote: true };
        oracle.on_role(ONE, RaftRole::Follower, standing).expect("everyone begins so");
        if is_asked {
            oracle.on_asked(ONE);
        }
        roles.iter().all(|role| oracle.on_role(ONE, *role, standing).is_ok())
    }

    #[test]
    fn campaigns_need_pre_votes_or_a_reason() {
        use RaftRole::{Candidate, Follower, Leader, PreCandidate};
        assert!(through(&[PreCandidate, Candidate, Leader, Follower], false, false));
        assert!(through(&[PreCandidate, PreCandidate, Follower], false, false));
        assert!(through(&[PreCandidate, Candidate, PreCandidate, Candidate], false, false));
        assert!(!through(&[Candidate], false, false));
        assert!(!through(&[Leader], false, false));
        assert!(through(&[Candidate, Leader], true, false));
        assert!(!through(&[Candidate, Follower, Candidate], true, false));
        assert!(through(&[Leader], false, true));
    }

    #[test]
    fn who_has_no_vote_asks_for_none() {
        let told = |has_vote: bool| {
            let mut oracle = Roles::default();
            let standing = || Standing { is_alone: false, has_vote };
            oracle.on_role(ONE, RaftRole::Follower, standing).expect("everyone begins so");
            oracle.on_role(ONE, RaftRole::PreCandidate, standing)
        };
        assert!(told(true).is_ok());
        assert!(told(false).is_err());
    }

    #[test]
    fn leaders_only_give_up() {
        use RaftRole::{Candidate, Follower, Leader, PreCandidate};
        for next in [Candidate, PreCandidate] {
            assert!(!through(&[PreCandidate, Candidate, Leader, next], false, false));
            assert!(!through(&[PreCandidate, Candidate, Leader, next], true, true));
        }
        assert!(through(&[PreCandidate, Candidate, Leader, Follower, PreCandidate], false, false));
    }
}

//! Checks that the term, commit index and applied index never decrease, and that a vote never
//! changes within a term (Raft §5.1 and figure 2).
//!
//! A restart may lose only state that was not durable. The term must not fall below the durable
//! one, a durable vote must stay, and the applied state must not fall below the newest snapshot
//! that the log marks as durable.

use synod_base::HardState;

use crate::cluster::{MemberView, RaftSummary};
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};
use crate::shadow::ShadowDisk;

#[derive(Debug, Default)]
pub(crate) struct MonotoneOracle;

impl Oracle for MonotoneOracle {
    const NAME: &'static str = "monotone";

    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        let problem = match view.before {
            Some(before) => check_running(before, view.state),
            None => match cx.cluster.get(view.member) {
                Some(member) => check_restarted(&member.shadow, view),
                None => None,
            },
        };
        match problem {
            None => Ok(()),
            Some(problem) => {
                let message = format!("{}: {problem}", member_name(view.member));
                Err(OracleError::member(view.member, message))
            }
        }
    }
}

fn check_running(before: &RaftSummary, current: &RaftSummary) -> Option<String> {
    if current.term < before.term {
        return Some(format!("the term fell from {} to {}", before.term, current.term));
    }
    if current.term == before.term && before.vote.is_some() && current.vote != before.vote {
        return Some(format!("the vote in term {} changed", current.term));
    }
    if current.commit < before.commit {
        return Some(format!("the commit index fell from {} to {}", before.commit, current.commit));
    }
    if current.applied.index < before.applied.index {
        let (before, current) = (before.applied, current.applied);
        return Some(format!("the applied entry fell from {before} to {current}"));
    }
    None
}

fn check_restarted(shadow: &ShadowDisk, view: &MemberView<'_>) -> Option<String> {
    let (current, HardState { term, vote }) = (view.state, shadow.durable.hard_state);
    if current.term < term {
        return Some(format!("it restarted in term {}, but term {term} was durable", current.term));
    }
    if current.term == term && vote.is_some() && current.vote != vote {
        return Some(format!("its durable vote in term {term} changed with the restart"));
    }
    let marker = shadow.durable.snapshot_marker;
    if !view.is_damaged && current.applied.index < marker.index {
        return Some(format!(
            "it restarted from entry {}, but a snapshot of entry {marker} was durable",
            current.applied
        ));
    }
    None
}

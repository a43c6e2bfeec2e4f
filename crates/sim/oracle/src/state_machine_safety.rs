//! State machine safety: no two members apply different entries at the same index (Raft §5.4.3,
//! figure 3). So a committed entry never changes, over all members and all restarts.

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Compares each member's committed entries with the first commit at each index.
#[derive(Debug, Default)]
pub(crate) struct StateMachineSafetyOracle;

impl Oracle for StateMachineSafetyOracle {
    const NAME: &'static str = "state-machine-safety";

    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        let state = view.state;
        let mut index = view.before.map(|before| before.commit).unwrap_or_default();
        if index == state.commit {
            return Ok(());
        }
        while index < state.commit {
            index = index.next();
            let held = view.log.position_of(index).map(|position| position.term);
            let (Some(term), Some(slot)) = (held, cx.cluster.slot(index)) else { continue };
            if term != slot.term {
                let (first, second) = (member_name(view.member), member_name(slot.committed_by));
                return Err(OracleError::members(
                    view.member,
                    slot.committed_by,
                    format!(
                        "{first} considers entry {index}@{term} committed, {second} has \
                         {index}@{} committed in term {}",
                        slot.term, slot.commit_term
                    ),
                ));
            }
        }
        Ok(())
    }
}

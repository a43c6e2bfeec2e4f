//! Leader completeness: an entry that is committed in a term is in the logs of the leaders of all
//! later terms (Raft §5.4, figure 3).

use synod_base::LogIndex;

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Compares each new leader's log with the committed entries.
#[derive(Debug, Default)]
pub(crate) struct LeaderCompletenessOracle;

impl Oracle for LeaderCompletenessOracle {
    const NAME: &'static str = "leader-completeness";

    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        if !view.became_leader() {
            return Ok(());
        }
        let (state, log) = (view.state, view.log);
        // Entries covered by a snapshot were compared when they were applied.
        let mut index = LogIndex::new(state.first_retained.get().saturating_sub(1));
        while index < cx.cluster.max_commit_index {
            index = index.next();
            let Some(slot) = cx.cluster.slot(index) else { continue };
            if slot.commit_term >= state.term {
                continue;
            }
            let leader_entry_term = log.position_of(index).map(|position| position.term);
            if leader_entry_term != Some(slot.term)
                && (leader_entry_term.is_some() || index > state.last.index)
            {
                let (first, second) = (member_name(view.member), member_name(slot.committed_by));
                let term = state.term;
                return Err(OracleError::members(
                    view.member,
                    slot.committed_by,
                    format!(
                        "{first} leads term {term} without entry {index}@{}, which {second} knew to be \
                         committed in term {}",
                        slot.term, slot.commit_term
                    ),
                ));
            }
        }
        Ok(())
    }
}

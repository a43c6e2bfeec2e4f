//! Checks the order of each member's log indices (Raft §5.3, §7): entries that are compacted or in
//! a snapshot are applied, applied entries are committed, and committed entries are in the log.
//!
//! An applied entry must also be durable on the member, or have been recovered at its start. A
//! restart then never reverts visible state, unless power fails before the first sync.

use synod_base::LogIndex;

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

#[derive(Debug, Default)]
pub(crate) struct IndexOrderOracle;

impl Oracle for IndexOrderOracle {
    const NAME: &'static str = "order";

    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        let state = view.state;
        let compacted = LogIndex::new(state.first_retained.get().saturating_sub(1));
        let constraints = [
            ("gone from memory", compacted, "applied", state.applied.index),
            ("in a snapshot", state.snapshot.index, "applied", state.applied.index),
            ("applied", state.applied.index, "committed", state.commit),
            ("committed", state.commit, "in the log", state.last.index),
        ];
        for (low_label, low, high_label, high) in constraints {
            if low > high {
                let name = member_name(view.member);
                let message =
                    format!("{name}: {low_label} up to {low}, but {high_label} only up to {high}");
                return Err(OracleError::member(view.member, message));
            }
        }
        let has_changed = view.before.is_some_and(|before| before.applied != state.applied);
        if has_changed
            && state.applied.index > state.snapshot.index
            && let Some(member) = cx.cluster.get(view.member)
            && !member.shadow.is_durable_or_recovered(state.applied)
        {
            let (name, applied) = (member_name(view.member), state.applied);
            let message = format!("{name} has applied {applied}, which is not durable on it");
            return Err(OracleError::member(view.member, message));
        }
        Ok(())
    }
}

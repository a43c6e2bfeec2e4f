//! Checks that a restarted member still has every acknowledged or durable entry (Raft figure 2,
//! "persistent state").
//!
//! An undamaged disk loses no durable data. A damaged one may lose acknowledged entries. The member
//! must then mark them as possibly lost (`lost_up_to`), and must not act as if it never had them
//! (Alagappan et al., "Protocol-aware recovery for consensus-based storage", 2018).

use synod_base::{LogIndex, LogPosition};

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};
use crate::shadow::ShadowDisk;

#[derive(Debug, Default)]
pub(crate) struct AcknowledgedOracle;

impl Oracle for AcknowledgedOracle {
    const NAME: &'static str = "acknowledged";

    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        if view.before.is_some() {
            return Ok(());
        }
        let Some(member) = cx.cluster.get(view.member) else { return Ok(()) };
        let problem = if view.is_damaged {
            check_damaged(&member.shadow, view)
        } else {
            check_undamaged(&member.shadow, view)
        };
        match problem {
            None => Ok(()),
            Some(problem) => {
                let message = format!("{} restarted {problem}", member_name(view.member));
                Err(OracleError::member(view.member, message))
            }
        }
    }
}

fn check_undamaged(shadow: &ShadowDisk, view: &MemberView<'_>) -> Option<String> {
    let (state, min_last) = (view.state, shadow.min_recoverable_last());
    let lost_up_to = shadow.durable.lost_up_to;
    let is_resolved = state.last >= lost_up_to || shadow.may_clear_lost_marker();
    if state.lost_up_to < lost_up_to && !is_resolved {
        return Some(format!(
            "without its durable marker that entries up to {lost_up_to} may be lost"
        ));
    }
    if log_conflicts_with_snapshot(shadow, state.snapshot) {
        return None;
    }
    if state.last.index < min_last.index {
        return Some(format!("with a log up to {}, but {min_last} was durable", state.last));
    }
    if state.last.index < shadow.acked.index {
        return Some(format!("with {}, but it had acknowledged {}", state.last, shadow.acked));
    }
    first_mismatch(shadow, view, min_last.index)
}

/// Returns whether the durable log has a different entry at the snapshot's index. This happens if
/// power fails after the snapshot's rename and before the log is updated. The snapshot is
/// committed, so the log from that index on never was, and must be discarded.
fn log_conflicts_with_snapshot(shadow: &ShadowDisk, snapshot: LogPosition) -> bool {
    shadow.durable.term_at(snapshot.index).is_some_and(|term| term != snapshot.term)
}

/// Describes the first entry that differs from the durable one at its index.
fn first_mismatch(
    shadow: &ShadowDisk,
    view: &MemberView<'_>,
    last_index: LogIndex,
) -> Option<String> {
    let mut index = LogIndex::new(view.state.first_retained.get().saturating_sub(1));
    while index < last_index {
        index = index.next();
        let (Some(term), Some(found)) =
            (shadow.durable.term_at(index), view.log.position_of(index))
        else {
            continue;
        };
        if found.term != term {
            let durable = LogPosition::new(term, index);
            return Some(format!("with entry {found}, but {durable} was durable"));
        }
    }
    None
}

fn check_damaged(shadow: &ShadowDisk, view: &MemberView<'_>) -> Option<String> {
    let (state, acked) = (view.state, shadow.acked);
    let claimed = state.last.max(state.lost_up_to);
    let is_held =
        view.log.position_of(acked.index) == Some(acked) || state.snapshot.index >= acked.index;
    if is_held || claimed >= acked {
        return None;
    }
    Some(format!(
        "from a damaged disk with {}, claiming nothing beyond {}, but it had acknowledged {acked}",
        state.last, state.lost_up_to
    ))
}

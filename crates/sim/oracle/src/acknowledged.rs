//! What a member has acknowledged or made durable, it still has when it comes back (Raft figure 2,
//! "persistent state").
//!
//! An undamaged disk loses nothing that was durable. A damaged one may have lost entries that the
//! member had acknowledged; then the member must know so, and claim them as unknown: it may not
//! speak as if it had never had them (Alagappan et al., "Protocol-aware recovery for consensus-based
//! storage", 2018).

use synod_base::{LogIndex, LogPosition};

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};
use crate::shadow::ShadowDisk;

/// Compares what a restarted member holds with what it held.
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
    let unknown = shadow.durable.unknown;
    let is_resolved = state.last >= unknown || shadow.may_clear_unknown();
    if state.unknown < unknown && !is_resolved {
        return Some(format!("without the doubt about entries up to {unknown} that was durable"));
    }
    if is_contradicted(shadow, state.snapshot) {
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

/// Whether the durable log has another entry where the snapshot ends. Power was lost when the
/// snapshot had its name and the log was not told yet. What a snapshot covers is committed, so
/// nothing of the log from there on ever was: it has to give way.
fn is_contradicted(shadow: &ShadowDisk, snapshot: LogPosition) -> bool {
    shadow.durable.term_at(snapshot.index).is_some_and(|term| term != snapshot.term)
}

/// The first entry that is not what was durable there.
fn first_mismatch(shadow: &ShadowDisk, view: &MemberView<'_>, until: LogIndex) -> Option<String> {
    let mut index = LogIndex::new(view.state.first_kept.get().saturating_sub(1));
    while index < until {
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
    let claimed = state.last.max(state.unknown);
    let is_held =
        view.log.position_of(acked.index) == Some(acked) || state.snapshot.index >= acked.index;
    if is_held || claimed >= acked {
        return None;
    }
    Some(format!(
        "from a damaged disk with {}, claiming nothing beyond {}, but it had acknowledged {acked}",
        state.last, state.unknown
    ))
}

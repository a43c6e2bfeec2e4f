//! The order in which steps are undone.

use crate::SagaPlan;

/// Returns for each step whether its undo can start, which requires all its transitive dependents
/// to be settled.
pub(crate) fn ready_to_undo(plan: &SagaPlan, is_settled: impl Fn(usize) -> bool) -> Vec<bool> {
    let mut is_ready = vec![true; plan.steps.len()];
    // Dependents have higher indices, so each flag is final by the time the loop reaches it.
    for (index, step) in plan.steps.iter().enumerate().rev() {
        if !is_ready[index] || !is_settled(index) {
            step.after.iter().for_each(|dependency| is_ready[*dependency] = false);
        }
    }
    is_ready
}

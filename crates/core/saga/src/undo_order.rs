//! In which order steps are undone.

use crate::SagaPlan;

/// Which steps nothing stands upon any more that is yet to be undone: all that came after them, directly or not, is
/// settled.
pub(crate) fn ready_to_undo(plan: &SagaPlan, is_settled: impl Fn(usize) -> bool) -> Vec<bool> {
    let mut is_ready = vec![true; plan.steps.len()];
    // What comes after a step has a higher number, so each is complete when it is looked at.
    for (index, step) in plan.steps.iter().enumerate().rev() {
        if !is_ready[index] || !is_settled(index) {
            step.after.iter().for_each(|dependency| is_ready[*dependency] = false);
        }
    }
    is_ready
}

//! Detects sagas that make no progress where the deadline cannot undo them: from the pivot on, and while undoing.

use super::SagaMachine;
use crate::plan::millis;
use crate::{StepKind, StepStage};

impl SagaMachine {
    /// Returns the time at which the saga started, was resumed, or last moved a step to another
    /// stage.
    pub(super) fn last_progress_ms(&self) -> u64 {
        let changes = self.journal.steps.iter().map(|entry| entry.stage_entered_ms);
        changes.chain(self.journal.resumed_ms).fold(self.journal.started_ms, u64::max)
    }

    fn overdue_at_ms(&self) -> Option<u64> {
        let limit = self.plan.deadline.filter(|_| !self.can_auto_undo())?;
        Some(self.last_progress_ms().saturating_add(millis(limit)))
    }

    /// Returns the time at which a step that waits for an event or an approval becomes overdue.
    pub(super) fn wait_overdue_ms(&self, step: usize) -> Option<u64> {
        let entry = &self.journal.steps[step];
        let waits =
            self.plan.steps[step].kind == StepKind::Wait && entry.stage == StepStage::Running;
        if waits && !entry.is_stuck() { self.overdue_at_ms() } else { None }
    }

    /// Marks a step as overdue if its service still responds "in progress" after the time limit.
    /// Calls are checked on a response and not by a timer, so that daemon downtime alone raises no
    /// alert.
    pub(super) fn check_progress(&mut self, now_ms: u64, step: usize) {
        let is_late = self.overdue_at_ms().is_some_and(|at_ms| at_ms <= now_ms);
        if is_late && self.plan.steps[step].kind != StepKind::Nested {
            self.journal.steps[step].is_overdue = true;
        }
    }
}

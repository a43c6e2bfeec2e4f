//! Sagas restored from a backup. The journal lacks everything that happened after the backup.

use super::{SagaMachine, SagaState};
use crate::{StepKind, StepStage};

impl SagaMachine {
    /// Suspends the saga until an operator decides, and marks the steps that had not started as possibly done.
    pub fn mark_restored(&mut self) {
        if !matches!(self.state(), SagaState::Running | SagaState::Stuck) {
            return;
        }
        self.journal.is_restored = true;
        // A saga that was being undone started no further steps.
        if self.journal.abort_reason.is_some() {
            return;
        }
        for entry in &mut self.journal.steps {
            if matches!(entry.stage, StepStage::Ready | StepStage::Waiting) {
                (entry.stage, entry.may_be_done, entry.is_unavailable) =
                    (StepStage::Waiting, true, false);
            }
        }
    }

    /// Continues a suspended saga with a new deadline. Does nothing to any other saga.
    pub fn resume_restored(&mut self, now_ms: u64) {
        if std::mem::take(&mut self.journal.is_restored) {
            self.journal.resumed_ms = Some(now_ms);
            self.journal.steps.iter_mut().for_each(|entry| entry.is_overdue = false);
        }
    }

    /// Whether the pivot may be done although it is not running. Such a saga is never undone automatically.
    /// After a restore this includes every saga with a nested one, which may have a pivot of its own.
    pub(super) fn is_pivot_in_doubt(&self) -> bool {
        self.plan.pivot().is_some_and(|pivot| self.journal.steps[pivot].may_be_done)
            || (self.journal.resumed_ms.is_some()
                && self.plan.steps.iter().any(|step| step.kind == StepKind::Nested))
    }
}

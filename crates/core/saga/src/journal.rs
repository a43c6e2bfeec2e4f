//! The durable state of a saga, from which any driver can resume it.

/// The number of consecutive failures after which a step is reported as stuck. Retries continue.
pub const STUCK_AFTER_FAILURES: u32 = 10;

/// The durable state of a saga. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SagaJournal {
    pub started_ms: u64,
    /// Set once the saga is being undone or was given up.
    pub abort_reason: Option<AbortReason>,
    /// Whether the saga was restored from a backup and waits for an operator's decision.
    pub is_restored: bool,
    /// The time at which an operator resumed the saga after a restore. The deadline counts from
    /// then, and any step may have been attempted between the backup and the restore.
    pub resumed_ms: Option<u64>,
    pub steps: Vec<StepEntry>,
}

/// The reason that a saga stopped moving forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortReason {
    /// An operator ended the saga without undoing it.
    GivenUp,
    DeadlineExceeded,
    /// The step with this index was refused.
    Refused(usize),
    UndoRequested,
}

/// The durable state of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepEntry {
    pub stage: StepStage,
    /// Consecutive failures in the current stage.
    pub failures: u32,
    /// The earliest time of the next attempt.
    pub next_attempt_ms: u64,
    /// The time at which the step entered its current stage.
    pub stage_entered_ms: u64,
    /// Whether the step's service has been unavailable for several attempts.
    pub is_unavailable: bool,
    /// Whether the step waits for an operator's decision.
    pub is_held: bool,
    /// Whether the saga has made no progress at this step for as long as its deadline. The step continues.
    pub is_overdue: bool,
    /// Whether the step may have taken effect before it was skipped or, if it is waiting, before a
    /// restore.
    pub may_be_done: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StepStage {
    Done,
    /// The step may have taken effect, and has no undo.
    Unknown,
    /// The request may have been sent, and may have taken effect.
    Running,
    /// The step can start, but no request was delivered. Only a pivot stays here, while its service
    /// is unavailable.
    Ready,
    /// The step was refused and had no effect.
    Refused,
    /// An operator skipped the step or its undo.
    Skipped,
    /// The step must be undone. The undo request may have been sent.
    Undoing,
    Undone,
    /// The step waits for its dependencies.
    #[default]
    Waiting,
}

impl StepEntry {
    pub(crate) fn new(stage: StepStage, now_ms: u64) -> Self {
        Self { stage, stage_entered_ms: now_ms, ..Self::default() }
    }

    /// Whether the step needs an operator, or needs its service to recover.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.is_held
            || self.is_unavailable
            || self.is_overdue
            || self.failures >= STUCK_AFTER_FAILURES
    }
}

impl StepStage {
    /// Whether dependent steps can start.
    pub(crate) fn is_finished(self) -> bool {
        matches!(self, Self::Done | Self::Skipped)
    }

    /// Whether the step has no pending request or undo.
    pub(crate) fn is_settled(self) -> bool {
        !matches!(self, Self::Running | Self::Ready | Self::Undoing)
    }
}

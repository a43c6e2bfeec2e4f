//! What is stored of a saga: enough to go on anywhere.

/// What has failed so often in a row is shown to people, and tried on.
pub const STUCK_AFTER: u32 = 10;

/// What is stored of a saga. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SagaJournal {
    /// When it began.
    pub started_ms: u64,
    /// Why it is being undone, or was given up, if that is so.
    pub abort_reason: Option<AbortReason>,
    /// Whether it was restored from a backup and waits for an operator's decision.
    pub is_restored: bool,
    /// When an operator resumed it after a restore. The deadline counts from then, and any step may have been
    /// attempted between the backup and the restore.
    pub resumed_ms: Option<u64>,
    pub steps: Vec<StepEntry>,
}

/// Why a saga is undone, or goes on no more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortReason {
    /// Somebody gave it up: it ends as it is.
    GivenUp,
    /// Its deadline has passed.
    DeadlineExceeded,
    /// This step was refused.
    Refused(usize),
    /// Somebody wanted it.
    UndoRequested,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepEntry {
    pub stage: StepStage,
    /// How often in a row its present stage has failed.
    pub failures: u32,
    /// When it is tried again at the earliest.
    pub next_ms: u64,
    /// Since when it is in this stage.
    pub since_ms: u64,
    /// Whether nobody has been there for a while to be asked.
    pub is_unavailable: bool,
    /// Whether only a person can say how it goes on.
    pub is_held: bool,
    /// Whether the saga has made no progress at this step for as long as its deadline. The step continues.
    pub is_overdue: bool,
    /// Whether it may have been done before it was skipped, or, if it is waiting, before a restore.
    pub may_be_done: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StepStage {
    Done,
    /// Nobody knows whether it was done, and there is nobody to undo it.
    Unknown,
    /// It may have been asked for, and may have been done.
    Running,
    /// It can be asked for, and was not. Only a pivot stays there, while nobody is there to do it.
    Ready,
    /// It was refused: nothing was done.
    Refused,
    /// Somebody decided that it need not be done, or undone.
    Skipped,
    /// It is to be undone, and somebody may have been asked to.
    Undoing,
    Undone,
    /// Others come first.
    #[default]
    Waiting,
}

impl StepEntry {
    /// The beginning of a stage.
    pub(crate) fn new(stage: StepStage, now_ms: u64) -> Self {
        Self { stage, since_ms: now_ms, ..Self::default() }
    }

    /// Whether it needs a person, or a service that works again.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.is_held || self.is_unavailable || self.is_overdue || self.failures >= STUCK_AFTER
    }
}

impl StepStage {
    /// Whether what follows can begin.
    pub(crate) fn is_finished(self) -> bool {
        matches!(self, Self::Done | Self::Skipped)
    }

    /// Whether nothing is left to undo.
    pub(crate) fn is_settled(self) -> bool {
        !matches!(self, Self::Running | Self::Ready | Self::Undoing)
    }
}

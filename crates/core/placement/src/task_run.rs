//! Scheduled and one-off runs of a task. Each run is one instance, which is never restarted.

/// The runs of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskRuns {
    /// The unfinished runs and the newest finished ones, oldest first.
    pub list: Vec<TaskRun>,
    /// The next occurrence of the schedule, in milliseconds since the Unix epoch.
    pub next_ms: Option<u64>,
}

impl TaskRuns {
    /// The limit on unfinished runs.
    pub const ACTIVE_MAX: usize = 20;

    #[must_use]
    pub fn get(&self, number: u64) -> Option<&TaskRun> {
        self.list.iter().find(|run| run.number == number)
    }

    pub fn active(&self) -> impl Iterator<Item = &TaskRun> {
        self.list.iter().filter(|run| run.end.is_none())
    }

    /// Requests that all unfinished runs stop.
    pub fn cancel_all(&mut self, reason: &str) {
        for run in self.list.iter_mut().filter(|run| run.should_run()) {
            run.cancel_reason = Some(reason.to_owned());
        }
    }

    /// Drops what the old store may have run since the backup: the next occurrence, and the runs
    /// that had not started. It uses no clock, because all members must restore the same state.
    pub fn mark_restored(&mut self) {
        self.next_ms = None;
        for run in self.list.iter_mut().filter(|run| run.should_run() && run.started_ms.is_none()) {
            run.end = Some(RunEnd {
                at_ms: run.created_ms,
                outcome: RunOutcome::Unknown,
                exit_code: None,
                reason: Some("it was restored from a backup, and may have run since".to_owned()),
            });
        }
    }

    /// Returns whether the newest run with a result has failed.
    #[must_use]
    pub fn has_last_failed(&self) -> bool {
        let mut outcomes = self.list.iter().flat_map(|run| &run.end).map(|end| end.outcome);
        outcomes.rfind(|it| matches!(it, RunOutcome::Failed | RunOutcome::Succeeded))
            == Some(RunOutcome::Failed)
    }

    /// Adds a run with the next number.
    pub fn push(&mut self, created_ms: u64) -> &mut TaskRun {
        let number = self.list.last().map_or(1, |last| last.number + 1);
        self.list.push(TaskRun { number, created_ms, ..TaskRun::default() });
        self.list.last_mut().expect("a run was just added")
    }
}

/// Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskRun {
    /// Starts at 1 for each new job.
    pub number: u64,
    pub created_ms: u64,
    /// The occurrence of the schedule; `None` for `synod run`.
    pub scheduled_ms: Option<u64>,
    /// Arguments that follow those of the task's `run`.
    pub args: Vec<String>,
    /// The id of the instance, once it may have started. The run never gets another.
    pub instance: Option<String>,
    pub started_ms: Option<u64>,
    /// Set if the run must stop.
    pub cancel_reason: Option<String>,
    pub end: Option<RunEnd>,
}

impl TaskRun {
    #[must_use]
    pub fn should_run(&self) -> bool {
        self.end.is_none() && self.cancel_reason.is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunEnd {
    pub at_ms: u64,
    pub outcome: RunOutcome,
    /// The program's exit code, or 128 plus the signal that killed it.
    pub exit_code: Option<i32>,
    /// One line about any outcome but success.
    pub reason: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOutcome {
    Cancelled,
    Failed,
    /// The run never started, because of the overlap rule.
    Skipped,
    Succeeded,
    /// The run was lost with its node or its Pod.
    Unknown,
}

impl std::fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Cancelled => "cancelled",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::Succeeded => "succeeded",
            Self::Unknown => "unknown",
        })
    }
}

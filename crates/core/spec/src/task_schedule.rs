//! The schedule of a task.

/// The times at which a task runs. A task with a schedule does not run when it is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskSchedule {
    /// `None` if only `synod run` starts the task.
    pub cron: Option<String>,
    /// The IANA time zone in which `cron` is evaluated.
    pub zone: String,
    pub overlap: RunOverlap,
    /// The number of finished runs to keep.
    pub history: u32,
}

impl TaskSchedule {
    pub const DEFAULT_HISTORY: u32 = 10;
}

/// The handling of a run that is due while another is unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunOverlap {
    /// Starts the run beside the other.
    All,
    /// Stops the other run first.
    Replace,
    Skip,
}

//! The result of a check.

use std::process::{Command, Stdio};

use anyhow::Context;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckOutcome {
    Failed,
    Passed,
    /// A tool or a privilege is missing. The check has printed which.
    Skipped,
}

impl CheckOutcome {
    pub(crate) fn passed_if(has_passed: bool) -> Self {
        if has_passed { Self::Passed } else { Self::Failed }
    }

    /// Runs `command`, which passes if it exits with 0.
    pub(crate) fn from_command(command: &mut Command) -> anyhow::Result<Self> {
        let status = command.stdin(Stdio::null()).status();
        let status = status.with_context(|| format!("failed to start {command:?}"))?;
        Ok(Self::passed_if(status.success()))
    }
}

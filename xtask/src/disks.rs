//! Runs the member crate's disk failure test, which requires root.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

use crate::build;
use crate::outcome::CheckOutcome;

/// The test's exit code if it skipped a case. The test prints the reason.
const EXIT_SKIPPED: i32 = 77;

pub(crate) fn run(root: &Path) -> anyhow::Result<CheckOutcome> {
    let program = build::test(root, "disks")?;
    let status = Command::new(program)
        .stdin(Stdio::null())
        .status()
        .context("failed to start the disk test")?;
    match status.code() {
        Some(0) => Ok(CheckOutcome::Passed),
        Some(EXIT_SKIPPED) => Ok(CheckOutcome::Skipped),
        Some(_) => Ok(CheckOutcome::Failed),
        None => bail!("the test was killed: {status}"),
    }
}

//! Members on file systems whose disks fail: a test of the member's own, which takes root.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

use crate::build;
use crate::outcome::CheckOutcome;

/// What the test ends with when something could not be tried; it has said what.
const SKIPPED: i32 = 77;

pub(crate) fn run(root: &Path) -> anyhow::Result<CheckOutcome> {
    let program = build::test(root, "disks")?;
    let status = Command::new(program).stdin(Stdio::null()).status().context("it can't be run")?;
    match status.code() {
        Some(0) => Ok(CheckOutcome::Passed),
        Some(SKIPPED) => Ok(CheckOutcome::Skipped),
        Some(_) => Ok(CheckOutcome::Failed),
        None => bail!("the test was ended: {status}"),
    }
}

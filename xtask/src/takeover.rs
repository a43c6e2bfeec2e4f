//! Runs the tests of `crates/apps/synod/tests/it/takeover.rs` against the binary of each release.

use std::path::Path;
use std::process::Stdio;

use anyhow::Context;

use crate::cargo;
use crate::outcome::CheckOutcome;
use crate::released::{self, FIRST_RELEASE, RELEASES};

/// Tests that this build can take over the running apps and clusters of each release.
pub(crate) fn run(root: &Path) -> anyhow::Result<CheckOutcome> {
    for commit in RELEASES {
        let Some(program) = released::program(root, commit)? else {
            return Ok(CheckOutcome::Skipped);
        };
        let mut command = cargo::command();
        command.args(["test", "--locked", "--workspace", "--examples", "--test", "it"]);
        command.args(["--", "takeover::"]);
        if commit != FIRST_RELEASE {
            // This test upgrades from a release without streams, and only the first release lacks
            // them.
            command.args(["--skip", "streams_can_be_used_once"]);
        }
        command.current_dir(root).env("SYNOD_RELEASED", program).stdin(Stdio::null());
        if !command.status().context("failed to start cargo")?.success() {
            return Ok(CheckOutcome::Failed);
        }
    }
    Ok(CheckOutcome::Passed)
}

//! Whether a PBFT store answers on while one of its four processes lies, and names the liar.
//!
//! The test is in `crates/apps/synod/tests/it/pbft/liar.rs`; here it gets the build that lies.

use std::path::Path;
use std::process::Stdio;

use anyhow::Context;

use crate::{cargo, overlay_build};

pub(crate) fn run(root: &Path) -> anyhow::Result<bool> {
    let liar = overlay_build::liar(root)?;
    let mut command = cargo::command();
    command
        .current_dir(root)
        .args(["test", "--locked", "--workspace", "--test", "it"])
        .args(["--", "--exact", "pbft::liar::a_member_that_lies_is_outvoted_named_and_convicted"])
        .env("SYNOD_LIAR", liar)
        .stdin(Stdio::null());
    Ok(command.status().context("cargo can't be started")?.success())
}

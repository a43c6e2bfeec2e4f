//! `cargo xtask liar`: checks that a four-member PBFT store tolerates and identifies one Byzantine
//! member.
//!
//! This module builds the Byzantine binary and runs the test in
//! `crates/apps/synod/tests/it/pbft/liar.rs`.

use std::path::Path;
use std::process::Stdio;

use anyhow::Context;

use crate::{cargo, overlay_build};

pub(crate) fn run(root: &Path) -> anyhow::Result<bool> {
    let byzantine_binary = overlay_build::build_byzantine_synod(root)?;
    let mut command = cargo::command();
    command
        .current_dir(root)
        .args(["test", "--locked", "--workspace", "--test", "it"])
        .args(["--", "--exact", "pbft::liar::tolerates_and_identifies_byzantine_member"])
        .env("SYNOD_LIAR", byzantine_binary)
        .stdin(Stdio::null());
    Ok(command.status().context("failed to start cargo")?.success())
}

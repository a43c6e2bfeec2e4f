//! Builds and tests the shop example.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::build;
use crate::outcome::CheckOutcome;

const CHECKS: &str = "python3 examples/shop/smoke.py && python3 examples/shop/count.py --kill";

/// Builds the shop's programs and returns their directory.
pub(crate) fn build(root: &Path, profile: &str) -> anyhow::Result<PathBuf> {
    let args = ["build", "--workspace", "--bin", "shop-*"];
    let program = build::executable(root, &args, "shop-order", profile)?;
    Ok(program.parent().context("the shop's program has no directory")?.to_owned())
}

/// Builds and starts the shop with `synod test`, and places orders. Then changes its prices and
/// its key under load.
pub(crate) fn run(root: &Path, synod: &Path) -> anyhow::Result<CheckOutcome> {
    if build::find_program("python3").is_none() {
        eprintln!("== python3 IS NOT INSTALLED, and the shop needs it");
        return Ok(CheckOutcome::Skipped);
    }
    let dir = tempfile::tempdir()?;
    let orders = CheckOutcome::from_command(
        Command::new(synod)
            .args(["test", "examples/shop/app.toml", "--profile", "dev", "--", "sh", "-c", CHECKS])
            .env("SYNOD_DATA_DIR", dir.path().join("data"))
            .env("SYNOD_GATEWAY_PORT", "0")
            .current_dir(root),
    )?;
    if orders != CheckOutcome::Passed {
        return Ok(orders);
    }
    CheckOutcome::from_command(
        Command::new("python3").arg("examples/shop/reconfigure.py").arg(synod).current_dir(root),
    )
}

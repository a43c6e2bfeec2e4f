//! Runs `interop/mesh/rollouts.py`, which promotes, reverts and scales the shop under load.

use std::path::Path;
use std::process::Command;

use crate::outcome::CheckOutcome;
use crate::{build, shop};

pub(crate) const REQUESTS: u64 = 100_000;

pub(crate) fn run(root: &Path, synod: &Path, requests: u64) -> anyhow::Result<CheckOutcome> {
    let tools = ["curl", "ip", "nsenter", "python3"];
    let lacks_tool = tools.iter().any(|tool| build::find_program(tool).is_none());
    if lacks_tool || !rustix::process::geteuid().is_root() {
        eprintln!("== SKIPPED: the nodes need root, {}", tools.join(", "));
        return Ok(CheckOutcome::Skipped);
    }
    CheckOutcome::from_command(
        Command::new("python3")
            .args([root.join("interop/mesh/harness.py"), "rollouts".into()])
            .env("SYNOD_BINARY", synod)
            .env("SHOP_BIN", shop::build(root, "dev")?)
            .env("REQUESTS", requests.to_string())
            .env("PYTHONDONTWRITEBYTECODE", "1"),
    )
}

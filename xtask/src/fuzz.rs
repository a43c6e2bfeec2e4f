//! Random and mutated bytes for every decoder: builds `fuzz/` and starts it.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Context;

use crate::build;

/// How long `verify` looks, in seconds, for all decoders together.
const VERIFY_SECONDS: u64 = 40;

#[derive(clap::Args)]
pub(crate) struct FuzzOptions {
    /// How long to look, for all decoders together.
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// What the inputs follow from; another one each time unless given.
    #[arg(long)]
    seed: Option<u64>,
    /// Only this round of the seed: for an input that ended the whole process.
    #[arg(long, requires = "seed")]
    round: Option<u64>,
    /// Only this input, in hexadecimal digits.
    #[arg(long, conflicts_with = "round")]
    input: Option<String>,
    /// Which decoders, such as `manifest`; all when none is named, and `list` names them.
    targets: Vec<String>,
}

/// Whether no decoder failed.
pub(crate) fn run(root: &Path, options: &FuzzOptions) -> anyhow::Result<bool> {
    let mut arguments = vec![format!("--seconds={:.0}", options.minutes * 60.0)];
    arguments.extend(options.seed.map(|seed| format!("--seed={seed}")));
    arguments.extend(options.round.map(|round| format!("--round={round}")));
    arguments.extend(options.input.as_ref().map(|input| format!("--input={input}")));
    arguments.extend(options.targets.iter().cloned());
    start(root, &arguments)
}

/// A short look, as a part of `verify`. The inputs are the same each time: no change is to wait for luck.
pub(crate) fn run_briefly(root: &Path) -> anyhow::Result<bool> {
    start(root, &[format!("--seconds={VERIFY_SECONDS}"), "--seed=1".into()])
}

fn start(root: &Path, arguments: &[String]) -> anyhow::Result<bool> {
    // Not for release: arithmetic that overflows is to be seen.
    let program = build::program_as_test(root, "synod-fuzz")?;
    let trail = tempfile::NamedTempFile::new()?;
    let mut command = Command::new(program);
    command.args(arguments).arg("--trail").arg(trail.path()).stdin(Stdio::null());
    let status = command.status().context("the fuzzer can't be started")?;
    if status.code().is_none() {
        let last = fs::read_to_string(trail.path())?;
        println!("FAILED: the whole process ended ({status})\n  again: cargo xtask fuzz {last}");
    }
    Ok(status.success())
}

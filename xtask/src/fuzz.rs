//! Builds and runs `fuzz/`, which feeds random and mutated input to every decoder.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Context;

use crate::build;

/// The total fuzzing time in `verify`.
const VERIFY_SECONDS: u64 = 40;

#[derive(clap::Args)]
pub(crate) struct FuzzOptions {
    /// The total fuzzing time, for all decoders together.
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// The seed for the inputs [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// Runs only this round of the seed, to reproduce a crash of the whole process.
    #[arg(long, requires = "seed")]
    round: Option<u64>,
    /// Only this input, in hexadecimal digits.
    #[arg(long, conflicts_with = "round")]
    input: Option<String>,
    /// The decoders to fuzz, such as `manifest`; `list` prints their names [default: all].
    targets: Vec<String>,
}

/// Runs the fuzzer, and returns whether all decoders passed.
pub(crate) fn run(root: &Path, options: &FuzzOptions) -> anyhow::Result<bool> {
    let mut arguments = vec![format!("--seconds={:.0}", options.minutes * 60.0)];
    arguments.extend(options.seed.map(|seed| format!("--seed={seed}")));
    arguments.extend(options.round.map(|round| format!("--round={round}")));
    arguments.extend(options.input.as_ref().map(|input| format!("--input={input}")));
    arguments.extend(options.targets.iter().cloned());
    start(root, &arguments)
}

/// Fuzzes briefly for `verify`. The seed is fixed, so that a change cannot fail by chance.
pub(crate) fn run_briefly(root: &Path) -> anyhow::Result<bool> {
    start(root, &[format!("--seconds={VERIFY_SECONDS}"), "--seed=1".into()])
}

fn start(root: &Path, arguments: &[String]) -> anyhow::Result<bool> {
    // Use the test profile, which detects arithmetic overflow.
    let program = build::program_as_test(root, "synod-fuzz")?;
    let repro_file = tempfile::NamedTempFile::new()?;
    let mut command = Command::new(program);
    command.args(arguments).arg("--trail").arg(repro_file.path()).stdin(Stdio::null());
    let status = command.status().context("failed to start the fuzzer")?;
    if status.code().is_none() {
        let repro_args = fs::read_to_string(repro_file.path())?;
        println!(
            "FAILED: the fuzzer crashed ({status})\n  to reproduce: cargo xtask fuzz {repro_args}"
        );
    }
    Ok(status.success())
}

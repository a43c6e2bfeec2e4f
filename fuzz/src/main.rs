//! Fuzzes every decoder of bytes from the network, from users or from disk.
//!
//! ```text
//! synod-fuzz [--seconds N] [--seed SEED] [TARGET..]
//! synod-fuzz --input HEX TARGET                      replay one input
//! synod-fuzz --seed SEED --round N TARGET            replay one round
//! ```
//!
//! Run it with `cargo xtask fuzz`. Each input is a mutated valid sample or random bytes, determined
//! by the seed, target and round. The decoder must not panic, hang, or allocate out of proportion
//! to the input. A value in a canonical format must re-encode to the same bytes. A failing input is
//! shrunk before it is printed.

mod checksums;
mod mutation;
mod shrink;
mod target;
mod targets;
mod trial;

use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Parser;

use mutation::generate_input;
use target::FuzzTarget;
use trial::{FuzzWatchdog, try_input};

#[global_allocator]
static HEAP: synod_sys::heap::MeteredAllocator = synod_sys::heap::MeteredAllocator;

#[derive(Parser)]
#[command(about = "Random and mutated bytes for every decoder")]
struct FuzzArgs {
    /// Total time to fuzz, divided among the targets.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Seed for generating inputs; random by default.
    #[arg(long)]
    seed: Option<u64>,
    /// Run only this round of the seed.
    #[arg(long, requires = "seed")]
    round: Option<u64>,
    /// Run only this input, given in hexadecimal.
    #[arg(long, conflicts_with = "round")]
    input: Option<String>,
    /// File in which to record the current round, for reproducing a crash.
    #[arg(long)]
    trail: Option<PathBuf>,
    /// Targets to fuzz; all by default.
    targets: Vec<String>,
}

fn main() -> ExitCode {
    match run(&FuzzArgs::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether all targets passed.
fn run(args: &FuzzArgs) -> anyhow::Result<bool> {
    let targets = select_targets(&args.targets)?;
    let seed = match args.seed {
        Some(seed) => seed,
        None => u64::from(u32::from_le_bytes(synod_sys::random::bytes()?)),
    };
    trial::capture_panics();
    let trail = args.trail.as_ref().map(File::create).transpose()?;
    let watchdog = FuzzWatchdog::start(seed, trail);
    if args.input.is_some() || args.round.is_some() {
        let [target] = targets[..] else { bail!("--input and --round require exactly one target") };
        let bytes = match (&args.input, args.round) {
            (Some(hex), _) => from_hex(hex)?,
            (None, round) => {
                generate_input(&(target.samples)(), target.name, seed, round.unwrap_or(0))
            }
        };
        return Ok(run_and_report(target, seed, &bytes));
    }
    let time_per_target = Duration::from_secs(args.seconds) / u32::try_from(targets.len())?;
    println!(
        "seed {seed}, {:.1} s for each of {} targets",
        time_per_target.as_secs_f64(),
        targets.len()
    );
    let mut all_passed = true;
    for target in targets {
        all_passed &= fuzz_target(target, seed, time_per_target, &watchdog);
    }
    Ok(all_passed)
}

/// Fuzzes one target until its time is up or an input fails. Returns whether it passed.
fn fuzz_target(
    target: &FuzzTarget,
    seed: u64,
    time_per_target: Duration,
    watchdog: &FuzzWatchdog,
) -> bool {
    let samples = (target.samples)();
    // Warm up, so that one-time allocations do not count against the first input.
    samples.iter().for_each(|sample| (target.run)(sample));
    let (start, mut round) = (Instant::now(), 0);
    while start.elapsed() < time_per_target {
        watchdog.start_round(target.name, round);
        let bytes = generate_input(&samples, target.name, seed, round);
        if try_input(target, &bytes).is_err() {
            watchdog.disarm();
            let bytes = shrink::shrink(target, bytes);
            return run_and_report(target, seed, &bytes);
        }
        round += 1;
    }
    watchdog.disarm();
    println!("{:<12} {round:>9} inputs", target.name);
    true
}

/// Runs one input and prints the result, with a command to reproduce a failure. Returns whether it
/// passed.
fn run_and_report(target: &FuzzTarget, seed: u64, bytes: &[u8]) -> bool {
    let Err(failure) = try_input(target, bytes) else {
        println!("{:<12} passed with these {} bytes", target.name, bytes.len());
        return true;
    };
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    println!("{:<12} FAILED with seed {seed}: {failure}", target.name);
    println!("  again: cargo xtask fuzz {} --input '{hex}'", target.name);
    false
}

fn select_targets(names: &[String]) -> anyhow::Result<Vec<&'static FuzzTarget>> {
    if names.is_empty() {
        return Ok(targets::ALL.iter().collect());
    }
    let find = |name: &String| {
        let known = || targets::ALL.iter().map(|target| target.name).collect::<Vec<_>>().join(", ");
        let found = targets::ALL.iter().find(|target| target.name == name);
        found.with_context(|| format!("unknown target {name:?}; available targets: {}", known()))
    };
    names.iter().map(find).collect()
}

fn from_hex(text: &str) -> anyhow::Result<Vec<u8>> {
    ensure!(
        text.len().is_multiple_of(2) && text.is_ascii(),
        "--input must have an even number of hexadecimal digits"
    );
    let pairs =
        (0..text.len()).step_by(2).map(|offset| u8::from_str_radix(&text[offset..offset + 2], 16));
    pairs.collect::<Result<_, _>>().context("--input is not valid hexadecimal")
}

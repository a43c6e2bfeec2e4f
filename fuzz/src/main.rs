//! Gives every decoder of bytes from outside or from disk what it does not expect.
//!
//! ```text
//! synod-fuzz [--seconds N] [--seed SEED] [TARGET..]
//! synod-fuzz --input HEX TARGET                      one input again
//! synod-fuzz --seed SEED --round N TARGET            the same, by its number
//! ```
//!
//! `cargo xtask fuzz` starts it. An input is a changed golden one, or noise; which, follows from seed,
//! target and number of the round. Whatever it is, the decoder must not panic, must come to an end,
//! must not ask for memory out of proportion to the input, and what it does read must encode to the
//! very bytes, where those are canonical. An input that fails is made short before it is shown.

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
    /// How long to look, for all targets together.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// What the inputs follow from; another one each time unless given.
    #[arg(long)]
    seed: Option<u64>,
    /// Only this round of the seed.
    #[arg(long, requires = "seed")]
    round: Option<u64>,
    /// Only this input, in hexadecimal digits.
    #[arg(long, conflicts_with = "round")]
    input: Option<String>,
    /// Where to note which round is under way.
    #[arg(long)]
    trail: Option<PathBuf>,
    /// Which decoders; all when none is named.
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

/// Whether all was well.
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
        let [target] = targets[..] else { bail!("name the one target that the input is for") };
        let bytes = match (&args.input, args.round) {
            (Some(hex), _) => from_hex(hex)?,
            (None, round) => {
                generate_input(&(target.samples)(), target.name, seed, round.unwrap_or(0))
            }
        };
        return Ok(report(target, seed, &bytes));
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

/// Gives a target inputs until its time is over or one fails.
fn fuzz_target(
    target: &FuzzTarget,
    seed: u64,
    time_per_target: Duration,
    watchdog: &FuzzWatchdog,
) -> bool {
    let samples = (target.samples)();
    // What is made once and kept is not the first input's.
    samples.iter().for_each(|sample| (target.run)(sample));
    let (start, mut round) = (Instant::now(), 0);
    while start.elapsed() < time_per_target {
        watchdog.start_round(target.name, round);
        let bytes = generate_input(&samples, target.name, seed, round);
        if try_input(target, &bytes).is_err() {
            watchdog.disarm();
            let bytes = shrink::shrink(target, bytes);
            return report(target, seed, &bytes);
        }
        round += 1;
    }
    watchdog.disarm();
    println!("{:<12} {round:>9} inputs", target.name);
    true
}

/// Tries an input, and shows it if it fails, with the command that does it again.
fn report(target: &FuzzTarget, seed: u64, bytes: &[u8]) -> bool {
    let Err(failure) = try_input(target, bytes) else {
        println!("{:<12} takes these {} bytes", target.name, bytes.len());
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
        found.with_context(|| format!("there is no target {name:?}; there are {}", known()))
    };
    names.iter().map(find).collect()
}

fn from_hex(text: &str) -> anyhow::Result<Vec<u8>> {
    ensure!(text.len().is_multiple_of(2) && text.is_ascii(), "hexadecimal digits come in pairs");
    let pairs =
        (0..text.len()).step_by(2).map(|offset| u8::from_str_radix(&text[offset..offset + 2], 16));
    pairs.collect::<Result<_, _>>().context("the input is no hexadecimal number")
}

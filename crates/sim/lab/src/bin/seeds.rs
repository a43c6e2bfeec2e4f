//! Runs seeds and reports violations: `cargo run --release -p synod-lab --features command --bin
//! seeds -- --profile safety --seeds 1..2000`.
//!
//! This is `synod lab run` without the rest of the binary. With the `marks` feature, it also lists
//! the coverage marks (named places in the code) that no seed reached.

use std::ops::{ControlFlow, RangeInclusive};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Parser;
use synod_lab::{
    FailureReport, FaultClasses, Profile, REPLAYS_MAX, ScriptRunner, SeedReport, SeedSweep, Swarm,
    check_script, read_script, run_script, shrink, write_script,
};
use synod_record::{Script, ScriptedMessageFault, Violation};
use synod_world::RecordingMode;

#[derive(Parser)]
#[command(about = "Runs seeds and reports violations")]
struct SeedsArgs {
    /// The profile to generate scripts from.
    #[arg(long, default_value = "safety")]
    profile: Profile,
    /// Inclusive range of seeds.
    #[arg(long, default_value = "1..1000", value_parser = parse_seeds)]
    seeds: RangeInclusive<u64>,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Stops after this many seconds, even if seeds remain.
    #[arg(long)]
    seconds: Option<u64>,
    /// Initial number of voters. Random by default.
    #[arg(long)]
    members: Option<u32>,
    /// Number of clients. Random by default.
    #[arg(long)]
    clients: Option<u32>,
    /// Number of client calls. Random by default.
    #[arg(long)]
    operations: Option<u32>,
    /// Fault classes that seeds may enable.
    #[arg(long, default_value = "all")]
    faults: FaultClasses,
    /// Fault classes to enable for every seed.
    #[arg(long, default_value = "none")]
    always: FaultClasses,
    /// Continues after a violation.
    #[arg(long)]
    keep_going: bool,
    /// Runs each script twice to check determinism.
    #[arg(long)]
    twice: bool,
    /// Runs a profile over a range, such as `safety=1..8000`. Can be repeated; marks that no seed
    /// hit are listed once, at the end.
    #[arg(long, value_parser = parse_sweep)]
    sweep: Vec<(Profile, RangeInclusive<u64>)>,
    /// Does not shrink the first failing script.
    #[arg(long)]
    no_shrink: bool,
    /// Prints the summary as JSON.
    #[arg(long)]
    json: bool,
    /// Writes the first failing script to this file.
    #[arg(long)]
    save: Option<PathBuf>,
    /// Runs this script instead of seeds.
    #[arg(long)]
    script: Option<PathBuf>,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = SeedsArgs::parse();
    let code = match &options.script {
        Some(path) => replay_pinned_kills(&options, path)?,
        None if options.sweep.is_empty() => {
            sweep(&options, options.profile, options.seeds.clone(), options.twice)?
        }
        None => sweep_all(&options)?,
    };
    #[cfg(feature = "marks")]
    print_marks();
    Ok(code)
}

/// Number of seeds per profile that run twice, to check that a run depends only on its script.
const DETERMINISM_SEEDS: u64 = 50;

/// The sweep fails if the linearizability checker gives up on more than one in this many histories,
/// because too much would go unchecked.
const UNDECIDED_ONE_IN: u64 = 100;

fn sweep_all(options: &SeedsArgs) -> anyhow::Result<ExitCode> {
    let mut code = ExitCode::SUCCESS;
    for (profile, seeds) in &options.sweep {
        let (first, last) = (*seeds.start(), *seeds.end());
        let last_determinism_seed = last.min(first.saturating_add(DETERMINISM_SEEDS - 1));
        for (seeds, checks_determinism) in
            [(first..=last_determinism_seed, true), (last_determinism_seed + 1..=last, false)]
        {
            if !seeds.is_empty()
                && sweep(options, *profile, seeds, checks_determinism)? != ExitCode::SUCCESS
            {
                code = ExitCode::FAILURE;
            }
        }
    }
    Ok(code)
}

fn sweep(
    options: &SeedsArgs,
    profile: Profile,
    seeds: RangeInclusive<u64>,
    checks_determinism: bool,
) -> anyhow::Result<ExitCode> {
    let swarm = Swarm {
        profile,
        members: options.members,
        clients: options.clients,
        operations: options.operations,
        faults: options.faults.clone(),
        always: options.always.clone(),
    };
    let sweep = SeedSweep {
        swarm: swarm.clone(),
        seeds,
        jobs: options.jobs,
        stops_at_violation: !options.keep_going,
        checks_determinism,
    };
    let started = Instant::now();
    let budget = options.seconds.map(Duration::from_secs);
    let mut first_failure: Option<SeedReport> = None;
    let summary = sweep.run(check_script, |report| {
        if let Some(violation) = &report.result.violation {
            eprintln!("seed {}: {violation}", report.seed);
            first_failure.get_or_insert_with(|| report.clone());
        }
        match budget {
            Some(budget) if started.elapsed() >= budget => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    });
    let elapsed = started.elapsed();
    if options.json {
        println!("{}", serde_json::to_string_pretty(&summary)?);
    }
    let rate = summary.seeds as f64 / elapsed.as_secs_f64();
    eprintln!(
        "{} {} seeds, {} failed, {:.1} s, {rate:.0} seeds/s; {} steps, {} messages, {} calls; {} \
         of {} histories undecided",
        summary.seeds,
        summary.profile,
        summary.violations.len(),
        elapsed.as_secs_f64(),
        summary.figures.steps,
        summary.figures.messages,
        summary.figures.calls,
        summary.figures.unknown,
        summary.figures.checked,
    );
    let stats = &summary.figures;
    if stats.unknown * UNDECIDED_ONE_IN > stats.checked {
        eprintln!(
            "too many histories are undecided: the checker needs a larger budget or fewer calls"
        );
        return Ok(ExitCode::FAILURE);
    }
    let Some(report) = first_failure else { return Ok(ExitCode::SUCCESS) };
    let script = swarm.script(report.seed);
    let violation = report.result.violation.expect("only a failing report is kept");
    report_failure(options, Some((profile, report.seed)), &script, &violation)?;
    Ok(ExitCode::FAILURE)
}

fn replay_pinned_kills(options: &SeedsArgs, path: &std::path::Path) -> anyhow::Result<ExitCode> {
    let script = read_script(path)?;
    let checked_run = check_script(&script);
    println!("{:016x} {:?}", checked_run.hash, checked_run.stats);
    let Some(violation) = checked_run.violation else { return Ok(ExitCode::SUCCESS) };
    report_failure(options, None, &script, &violation)?;
    Ok(ExitCode::FAILURE)
}

/// Prints the failure report, after shrinking and saving the script as `options` specify.
fn report_failure(
    options: &SeedsArgs,
    seed: Option<(Profile, u64)>,
    script: &Script,
    violation: &Violation,
) -> anyhow::Result<()> {
    let (mut script, mut violation) = (script.clone(), violation.clone());
    if !options.no_shrink {
        let shrunk = shrink(&script, &violation, REPLAYS_MAX, &mut CleanRunner);
        (script, violation) = (shrunk.script, shrunk.violation);
    }
    if let Some(path) = &options.save {
        write_script(path, &script)?;
    }
    let path = options.save.clone();
    print!("{}", FailureReport { seed, commit: None, mutant: None, script, path, violation });
    Ok(())
}

/// Runs scripts on the unmodified code.
struct CleanRunner;

impl ScriptRunner for CleanRunner {
    fn run(&mut self, script: &Script) -> Option<Violation> {
        check_script(script).violation
    }

    fn message_faults(&mut self, script: &Script) -> Vec<ScriptedMessageFault> {
        run_script(script, RecordingMode::Trace).1.message_faults
    }
}

fn parse_sweep(text: &str) -> anyhow::Result<(Profile, RangeInclusive<u64>)> {
    let (profile, seeds) = text.split_once('=').context("expected PROFILE=FIRST..LAST")?;
    let profile = profile.parse().map_err(|error| anyhow::anyhow!("{profile}: {error}"))?;
    Ok((profile, parse_seeds(seeds)?))
}

fn parse_seeds(text: &str) -> anyhow::Result<RangeInclusive<u64>> {
    let number = |text: &str| text.parse::<u64>().with_context(|| format!("invalid seed {text:?}"));
    let seeds = match text.split_once("..") {
        Some((first, last)) => number(first)?..=number(last.trim_start_matches('='))?,
        None => number(text)?..=number(text)?,
    };
    anyhow::ensure!(!seeds.is_empty(), "seed range {text} is empty; put the smaller seed first");
    Ok(seeds)
}

#[cfg(feature = "marks")]
fn print_marks() {
    let hits: Vec<_> = synod_base::mark_hits().collect();
    let missed: Vec<_> =
        hits.iter().filter(|(_, hits)| *hits == 0).map(|(mark, _)| mark.name()).collect();
    eprintln!("{} of {} marks never hit:", missed.len(), hits.len());
    for name in missed {
        eprintln!("  {name}");
    }
}

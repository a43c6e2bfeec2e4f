//! `synod lab run`.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::{ControlFlow, RangeInclusive};
use std::path::PathBuf;
use std::thread;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use synod_cli_session::CliSession;
use synod_diagram::{Diagram, EventSelection};
use synod_lab::{
    FailureReport, FaultClass, SeedReport, SeedSweep, Swarm, SweepSummary, check_script,
    run_script, trace_with_violation,
};
use synod_record::{Script, Violation};
use synod_term::{Exit, OutputFormat, Table, TableCell, Tone};
use synod_world::RecordingMode;

use crate::failure;
use crate::progress::{SeedProgress, per_second};
use crate::swarm_args::{SwarmArgs, format_options, parse_seeds};

/// Simulate one cluster per seed, each with its own faults, and check its guarantees.
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    swarm: SwarmArgs,

    /// One seed, or a range of seeds that includes both ends
    #[arg(long, value_name = "A..B", default_value = "1..1000", value_parser = parse_seeds)]
    seeds: RangeInclusive<u64>,

    /// The number of threads; each runs one seed at a time [default: one per processor]
    #[arg(long, short, value_name = "N")]
    jobs: Option<NonZeroUsize>,

    /// Continue after a violation
    #[arg(long)]
    keep_going: bool,

    /// Run each seed twice and check that both runs are identical
    #[arg(long)]
    twice: bool,

    /// Do not shrink the first failing script
    #[arg(long)]
    no_shrink: bool,

    /// The directory in which to save the first failing script and its diagram
    #[arg(long, value_name = "DIR", default_value = "lab-failures")]
    dir: PathBuf,

    /// Draw with ASCII characters
    #[arg(long)]
    ascii: bool,

    /// The output format of the summary
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    output: OutputFormat,
}

/// The JSON output.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct RunView {
    #[serde(flatten)]
    summary: SweepSummary,
    /// Per fault class, the number of faults and of seeds that used it.
    faults: BTreeMap<&'static str, FaultCount>,
    elapsed_ms: u64,
    seeds_per_second: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<FailureView>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
struct FaultCount {
    faults: u64,
    seeds: u64,
}

/// The first failure. `replay` is the command that replays the saved script; `replay_as_drawn`
/// regenerates the unshrunk script from the seed.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct FailureView {
    seed: u64,
    oracle: String,
    what: String,
    script: PathBuf,
    svg: PathBuf,
    html: PathBuf,
    replay: Option<String>,
    replay_as_drawn: String,
}

pub(crate) fn run(session: &CliSession, args: &RunArgs) -> Result<Exit> {
    let terminal = session.terminal;
    let swarm = args.swarm.swarm()?;
    let jobs = args.jobs.or_else(|| thread::available_parallelism().ok());
    let sweep = SeedSweep {
        swarm: swarm.clone(),
        seeds: args.seeds.clone(),
        jobs: jobs.map_or(1, NonZeroUsize::get),
        stops_at_violation: !args.keep_going,
        checks_determinism: args.twice,
    };
    let total = (args.seeds.end() - args.seeds.start()).saturating_add(1);
    let mut progress = SeedProgress::new(terminal, args.output == OutputFormat::Table, total);
    let mut faults: BTreeMap<&'static str, FaultCount> = BTreeMap::new();
    let mut first_failure: Option<SeedReport> = None;
    let (mut done, mut failed) = (0, 0);
    let summary = sweep.run(check_script, |report| {
        done += 1;
        count_faults(&swarm.script(report.seed), &mut faults);
        if let Some(violation) = &report.result.violation {
            failed += 1;
            progress.clear();
            let seed = terminal.paint(Tone::Error, &format!("seed {}", report.seed));
            terminal.info(&format!("{seed}: {violation}"));
            first_failure.get_or_insert_with(|| report.clone());
        }
        progress.show(done, failed);
        ControlFlow::Continue(())
    });
    progress.clear();
    let elapsed = progress.elapsed();
    let mut view = RunView {
        faults,
        elapsed_ms: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        seeds_per_second: per_second(summary.seeds, elapsed),
        failure: None,
        summary,
    };
    if args.output == OutputFormat::Table {
        print_summary(session, &view)?;
    }
    if let Some((report, violation)) = first_failure
        .and_then(|report| report.result.violation.clone().map(|violation| (report, violation)))
    {
        view.failure = Some(report_failure(session, args, &swarm, report.seed, &violation)?);
    }
    if args.output == OutputFormat::Json {
        terminal.print(&serde_json::to_string_pretty(&view)?)?;
    }
    Ok(if view.summary.violations.is_empty() { Exit::Success } else { Exit::Failed })
}

fn count_faults(script: &Script, faults: &mut BTreeMap<&'static str, FaultCount>) {
    let mut per_class: BTreeMap<&'static str, u64> = BTreeMap::new();
    for fault in &script.faults {
        *per_class.entry(FaultClass::from_fault(&fault.item).name()).or_default() += 1;
    }
    // Some classes, such as message loss, are a probability rather than scheduled faults. They
    // still count as used by the seed.
    let used = synod_lab::FaultClasses::from_script(script);
    for class in FaultClass::ALL.into_iter().filter(|class| used.contains(*class)) {
        let count = faults.entry(class.name()).or_default();
        count.seeds += 1;
        count.faults += per_class.get(class.name()).copied().unwrap_or_default();
    }
}

fn print_summary(session: &CliSession, view: &RunView) -> Result<()> {
    let terminal = session.terminal.for_stdout();
    let width = if terminal.stdout_is_terminal() { terminal.width() } else { 200 };
    let RunView { summary, .. } = view;
    let stats = &summary.figures;
    let mut table = Table::new([
        "PROFILE",
        "SEEDS",
        "FAILED",
        "CALLS",
        "MESSAGES",
        "STEPS",
        "SIMULATED",
        "UNDECIDED",
        "SEEDS/S",
    ]);
    let failed = summary.violations.len();
    let tone = if failed == 0 { Tone::Success } else { Tone::Error };
    table.add_row([
        summary.profile.to_string().into(),
        summary.seeds.to_string().into(),
        TableCell::styled(failed.to_string(), tone),
        stats.calls.to_string().into(),
        stats.messages.to_string().into(),
        stats.steps.to_string().into(),
        format!("{} s", stats.simulated_us / 1_000_000).into(),
        format!("{} of {}", stats.unknown, stats.checked).into(),
        view.seeds_per_second.to_string().into(),
    ]);
    let mut lines = table.render(&terminal, width);
    if !view.faults.is_empty() {
        let mut table = Table::new(["FAULTS", "SEEDS", "EVENTS"]);
        for (class, count) in &view.faults {
            let events = match count.faults {
                0 => "as rates".to_owned(),
                count => count.to_string(),
            };
            table.add_row([(*class).into(), count.seeds.to_string().into(), events.into()]);
        }
        lines.push(String::new());
        lines.extend(table.render(&terminal, width));
    }
    session.terminal.print(&lines.join("\n"))?;
    Ok(())
}

/// Shrinks, draws and saves the first failure.
fn report_failure(
    session: &CliSession,
    args: &RunArgs,
    swarm: &Swarm,
    seed: u64,
    violation: &Violation,
) -> Result<FailureView> {
    let terminal = session.terminal;
    let mut script = swarm.script(seed);
    let mut violation = violation.clone();
    if !args.no_shrink {
        terminal.info(&format!("shrinking seed {seed}"));
        (script, violation) = failure::shrink_script(&script, &violation);
    }
    let (_, run) = run_script(&script, RecordingMode::Trace);
    let trace = trace_with_violation(run.trace, Some(&violation));
    let mut report = FailureReport {
        seed: Some((swarm.profile, seed)),
        commit: None,
        mutant: None,
        script,
        path: None,
        violation: violation.clone(),
    };
    let name = format!("{}-{seed}", swarm.profile);
    let [script, svg, html] = failure::save(&args.dir, &name, &mut report, &trace)?;
    if args.output == OutputFormat::Table {
        let diagram = Diagram::new(&trace, EventSelection::Ancestors);
        let options = failure::text_options(&terminal, args.ascii);
        terminal.print(&format!("\n{}", diagram.text(&failure::caption(&report), options)))?;
    }
    terminal.info(&format!("saved {}, {} and {}", script.display(), svg.display(), html.display()));
    Ok(FailureView {
        seed,
        oracle: violation.oracle.to_owned(),
        what: violation.message,
        script,
        svg,
        html,
        replay: report.replay_command(),
        replay_as_drawn: format!("synod lab replay {seed} {}", format_options(swarm)),
    })
}

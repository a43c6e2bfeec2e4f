//! Runs the simulator's suites: ranges of seeds on the production code, and mutants (known bugs
//! that a special build inserts, and that the simulator must detect).

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use anyhow::Context;

use crate::{build, cargo, overlay_build};

/// The number of seeds that must pass for each profile.
const SEEDS: [(&str, u32); 15] = [
    ("safety", 8000),
    ("liveness", 5000),
    ("disk", 4000),
    ("membership", 3000),
    ("storage", 1000),
    ("strangers", 1000),
    ("copies", 1000),
    ("streams", 3000),
    ("keyspace", 1000),
    ("snapshots", 1000),
    ("zookeeper", 3000),
    ("multi-paxos", 1000),
    ("paxos", 2000),
    ("byzantine", 20_000),
    ("byzantine-store", 3000),
];

/// Runs all seeds on the unmodified cores.
pub(crate) fn run_all_seeds(root: &Path) -> anyhow::Result<bool> {
    run_seeds(root, &build::lab_in(root, &cargo::target_dir(root), "seeds")?, 100)
}

/// Runs the first quarter of the seeds. It reuses the build of [`replay_mutant_kills`], with every
/// bug switched off.
pub(crate) fn run_first_seeds(root: &Path) -> anyhow::Result<bool> {
    run_seeds(root, &overlay_build::build_lab_program(root, "seeds")?, 25)
}

fn run_seeds(root: &Path, program: &Path, percent: u32) -> anyhow::Result<bool> {
    let sweep = |(profile, count)| format!("--sweep={profile}=1..{}", count * percent / 100).into();
    run(&mut Command::new(program), root, &SEEDS.map(sweep))
}

/// Replays the recorded run that detects (kills) each mutant. The run must fail with the bug and
/// pass without it.
pub(crate) fn replay_mutant_kills(root: &Path) -> anyhow::Result<bool> {
    run(
        &mut Command::new(overlay_build::build_lab_program(root, "mutants")?),
        root,
        &["replay".into()],
    )
}

/// Runs the `mutants` program with `arguments`. By default it searches for seeds that detect each
/// known bug.
pub(crate) fn run_mutants(root: &Path, arguments: &[OsString]) -> anyhow::Result<ExitCode> {
    let hunt = [OsString::from("hunt")];
    let arguments = if arguments.is_empty() { &hunt } else { arguments };
    let mut command = Command::new(overlay_build::build_lab_program(root, "mutants")?);
    Ok(ExitCode::from(u8::from(!run(&mut command, root, arguments)?)))
}

fn run(command: &mut Command, root: &Path, arguments: &[OsString]) -> anyhow::Result<bool> {
    let status = command.args(arguments).current_dir(root).stdin(Stdio::null()).status();
    Ok(status.with_context(|| format!("failed to start {command:?}"))?.success())
}

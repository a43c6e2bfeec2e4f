//! The simulator's suites: seeds over the production cores, and known bugs put back.

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use anyhow::Context;

use crate::overlaid;
use crate::verify::cargo;

/// The seeds that must find nothing, by profile: 28,000 of the store, and Paxos beside them.
const SEEDS: [&str; 11] = [
    "safety=1..8000",
    "liveness=1..5000",
    "disk=1..4000",
    "membership=1..3000",
    "storage=1..1000",
    "strangers=1..1000",
    "copies=1..1000",
    "streams=1..3000",
    "keyspace=1..1000",
    "snapshots=1..1000",
    "paxos=1..2000",
];

const SEEDS_RUN: [&str; 10] = [
    "run",
    "--release",
    "--locked",
    "--package",
    "synod-lab",
    "--features",
    "marks",
    "--bin",
    "seeds",
    "--",
];

/// The seeds with lying members: as many as take half a minute, and all of them.
const BYZANTINE_BRIEFLY: &str = "byzantine=1..6000";
const BYZANTINE_ALL: &str = "byzantine=1..20000";

/// Runs the seeds, the first of each profile twice, and says what none has reached.
pub(crate) fn seeds(root: &Path, all: bool) -> anyhow::Result<bool> {
    let sweeps = SEEDS.into_iter().chain([if all { BYZANTINE_ALL } else { BYZANTINE_BRIEFLY }]);
    let arguments: Vec<OsString> =
        sweeps.flat_map(|sweep| ["--sweep".into(), sweep.into()]).collect();
    let mut command = cargo();
    run(command.args(SEEDS_RUN), root, &arguments)
}

/// Replays the kill matrix: each pinned kill must fail with its bug and pass without.
pub(crate) fn kills(root: &Path) -> anyhow::Result<bool> {
    run(&mut Command::new(overlaid::program(root)?), root, &["replay".into()])
}

/// Runs the command that hunts known bugs, with the arguments given.
pub(crate) fn mutants(root: &Path, arguments: &[OsString]) -> anyhow::Result<ExitCode> {
    let hunt = [OsString::from("hunt")];
    let arguments = if arguments.is_empty() { &hunt } else { arguments };
    let mut command = Command::new(overlaid::program(root)?);
    Ok(ExitCode::from(u8::from(!run(&mut command, root, arguments)?)))
}

fn run(command: &mut Command, root: &Path, arguments: &[OsString]) -> anyhow::Result<bool> {
    let status = command.args(arguments).current_dir(root).stdin(Stdio::null()).status();
    Ok(status.with_context(|| format!("{command:?} cannot be started"))?.success())
}

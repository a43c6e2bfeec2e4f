//! Builds `synod` and runs `synod-torture`, which injects faults into real members or apps.

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context;

use crate::outcome::CheckOutcome;
use crate::{build, released};

/// The arguments for a short run with every fault that the machine supports.
const SHORT_RUN_ARGS: [&str; 2] = ["--minutes", "1.5"];

pub(crate) fn run(root: &Path, arguments: &[OsString]) -> anyhow::Result<ExitCode> {
    let status = command(root, arguments)?.status().context("failed to start synod-torture")?;
    Ok(status
        .code()
        .and_then(|code| u8::try_from(code).ok())
        .map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Upgrades a cluster of the first release under load, and briefly injects faults.
pub(crate) fn run_short(root: &Path, synod: &Path) -> anyhow::Result<CheckOutcome> {
    let mut arguments = SHORT_RUN_ARGS.map(OsString::from).to_vec();
    arguments.extend(["--synod".into(), synod.into()]);
    if let Some(released) = released::program(root, released::FIRST_RELEASE)? {
        arguments.push("--from".into());
        arguments.push(released.into());
    }
    let status = command(root, &arguments)?.status()?;
    Ok(if status.success() { CheckOutcome::Passed } else { CheckOutcome::Failed })
}

/// Replays each regression case. This build must pass, and the first release must produce the
/// case's `# FOUND:` findings, which proves that the rules still detect them.
pub(crate) fn run_app_cases(root: &Path, synod: &Path) -> anyhow::Result<bool> {
    let released = released::program(root, released::FIRST_RELEASE)?;
    let mut has_passed = true;
    for case in std::fs::read_dir(root.join("crates/sim/torture/cases"))? {
        let case = case?.path();
        eprintln!("{}", case.display());
        let case_command = |synod: &Path| {
            command(
                root,
                &[
                    "--apps".into(),
                    "--steps".into(),
                    (&case).into(),
                    "--synod".into(),
                    synod.into(),
                ],
            )
        };
        has_passed &= case_command(synod)?.status()?.success();
        if let Some(released) = &released {
            let output = case_command(released)?.output()?.stdout;
            let (output, steps) =
                (String::from_utf8_lossy(&output), std::fs::read_to_string(&case)?);
            let expected = steps.lines().filter_map(|line| line.strip_prefix("# FOUND: "));
            for missed in expected.filter(|finding| !output.contains(finding)) {
                eprintln!("not found in the first release: {missed}");
                has_passed = false;
            }
        }
    }
    Ok(has_passed)
}

fn command(root: &Path, arguments: &[OsString]) -> anyhow::Result<Command> {
    let is_given = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let mut command = Command::new(build::program(root, "synod-torture", "release")?);
    if !is_given("--synod") && !is_given("--help") {
        command.arg("--synod").arg(build::synod(root, "release")?);
    }
    if !is_given("--dir") {
        command.arg("--dir").arg(root.join("target/torture"));
    }
    if !is_given("--clients") {
        command.arg("--clients").arg(root.join("target/clients"));
    }
    command.args(arguments);
    Ok(command)
}

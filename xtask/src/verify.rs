//! Everything that must hold before a change lands, one step after the other.
//!
//! A failed step does not stop the ones after it: one run shows all there is to repair.

use std::env;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use crate::{
    disks, fuzz, interop, lab, layers, liar, lint, package, takeover, torture, torture_events,
};

/// One step's command: arguments for cargo, and the environment it needs.
struct Step {
    name: &'static str,
    args: &'static [&'static str],
    env: &'static [(&'static str, &'static str)],
    /// The cargo subcommand that must be installed, and how to get it.
    tool: Option<(&'static str, &'static str)>,
}

const fn step(name: &'static str, args: &'static [&'static str]) -> Step {
    Step { name, args, env: &[], tool: None }
}

const FMT: Step = Step {
    tool: Some(("fmt", "rustup component add rustfmt")),
    ..step("fmt", &["fmt", "--all", "--", "--check"])
};
const CLIPPY: Step = Step {
    tool: Some(("clippy", "rustup component add clippy")),
    ..step(
        "clippy",
        &["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"],
    )
};
const DENY: Step = Step {
    tool: Some(("deny", "cargo install --locked cargo-deny")),
    ..step(
        "deny",
        &["deny", "--locked", "check", "--hide-inclusion-graph", "licenses", "bans", "sources"],
    )
};
const TEST: Step = step("test", &["test", "--workspace", "--locked"]);
const DOC: Step = Step {
    env: &[("RUSTDOCFLAGS", "-D warnings")],
    ..step("doc", &["doc", "--workspace", "--no-deps", "--locked"])
};

/// The example app as its users run it: built for release, brought up, ordered from, taken down.
const SHOP: Step = step(
    "shop",
    &[
        "run",
        "--release",
        "--locked",
        "--",
        "test",
        "examples/shop/app.toml",
        "--",
        "sh",
        "-c",
        "python3 examples/shop/smoke.py && python3 examples/shop/count.py --kill",
    ],
);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Failed,
    Passed,
    Skipped,
}

/// Runs every step, prints a summary, and fails if any step did.
pub(crate) fn run(root: &Path, all: bool) -> ExitCode {
    let is_ci = env::var_os("CI").is_some_and(|value| value == "true");
    let run_cargo = |step: Step| (step.name, timed(|| cargo_step(root, &step, is_ci)));
    let mut steps = vec![
        run_cargo(FMT),
        ("layers", timed(|| layers_step(root))),
        ("lint", timed(|| lint_step(root, is_ci))),
        run_cargo(DENY),
        run_cargo(CLIPPY),
    ];
    steps.extend([
        (TEST.name, timed(|| test_step(root, is_ci))),
        ("fuzz", timed(|| suite_step("fuzz", || fuzz::run_briefly(root)))),
        (SHOP.name, timed(|| shop_step(root, is_ci))),
        ("package", timed(|| package_step(root, all, is_ci))),
        ("interop", timed(|| interop_step(root))),
        ("seeds", timed(|| suite_step("seeds", || lab::seeds(root, all)))),
        ("kills", timed(|| suite_step("kills", || lab::kills(root)))),
    ]);
    if all {
        steps.push(("takeover", timed(|| takeover_step(root))));
        // What real processes meet depends on the machine, and no change is to wait for luck.
        let torture = || suite_step("events", || torture_events::run_briefly(root));
        steps.push(("events", timed(torture)));
        steps.push(("torture", timed(|| torture_step(root))));
        steps.push(("apps", timed(|| suite_step("apps", || torture::run_app_cases(root)))));
        steps.push(("liar", timed(|| suite_step("liar", || liar::run(root)))));
        steps.push(("disks", timed(|| disks_step(root))));
        steps.push(run_cargo(DOC));
    }
    eprintln!("\nverify:");
    for (name, (ended, took)) in &steps {
        eprintln!("  {name:<9}{:<9}{}", word(*ended), minutes(*took));
    }
    let total = steps.iter().map(|(_, (_, took))| *took).sum();
    eprintln!("  {:<18}{}", "in all", minutes(total));
    match steps.iter().any(|(_, (ended, _))| *ended == Ended::Failed) {
        true => ExitCode::FAILURE,
        false => ExitCode::SUCCESS,
    }
}

/// The cargo that runs us, as if from a shell. It tells its children which package they are of, and
/// build scripts that look at that would run again with every change between shell and xtask.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

fn timed(step: impl FnOnce() -> Ended) -> (Ended, Duration) {
    let start = Instant::now();
    let ended = step();
    (ended, start.elapsed())
}

fn layers_step(root: &Path) -> Ended {
    eprintln!("\n== layers");
    match layers::check_workspace(root) {
        Ok(summary) => {
            eprintln!("{summary}");
            Ended::Passed
        }
        Err(error) => {
            eprintln!("error: {error:#}");
            Ended::Failed
        }
    }
}

/// Looks at what is not Rust.
fn lint_step(root: &Path, is_ci: bool) -> Ended {
    eprintln!("\n== lint");
    match lint::run(root) {
        Ok(Ended::Skipped) => without_tool(is_ci),
        ended => or_failed(ended),
    }
}

/// Packs the release build that the shop ran on, and runs the example from each package.
fn package_step(root: &Path, all: bool, is_ci: bool) -> Ended {
    eprintln!("\n== package");
    match package::run(root, &package::Options { try_out: true, try_systemd: all }) {
        Ok(Ended::Skipped) if !all => without_tool(is_ci),
        ended => or_failed(ended),
    }
}

fn or_failed(ended: anyhow::Result<Ended>) -> Ended {
    ended.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        Ended::Failed
    })
}

fn suite_step(name: &str, suite: impl FnOnce() -> anyhow::Result<bool>) -> Ended {
    eprintln!("\n== {name}");
    match suite() {
        Ok(true) => Ended::Passed,
        Ok(false) => Ended::Failed,
        Err(error) => {
            eprintln!("error: {error:#}");
            Ended::Failed
        }
    }
}

/// Runs all tests, also those that need an etcd, if one is installed.
fn test_step(root: &Path, is_ci: bool) -> Ended {
    let etcd = interop::etcd(root).filter(|_| env::var_os("SYNOD_ETCD").is_none());
    let own: Vec<_> = etcd.iter().map(|etcd| ("SYNOD_ETCD", etcd.as_os_str())).collect();
    cargo_step_in(root, &TEST, is_ci, &own)
}

/// Lets other people's clients of etcd talk to us.
fn interop_step(root: &Path) -> Ended {
    eprintln!("\n== interop");
    or_failed(interop::run(root, &[]))
}

/// Builds the releases, and takes over from each.
fn takeover_step(root: &Path) -> Ended {
    eprintln!("\n== takeover");
    or_failed(takeover::run(root))
}

/// Kills, cuts and replaces members of a cluster while clients work.
fn torture_step(root: &Path) -> Ended {
    eprintln!("\n== torture");
    or_failed(torture::run_short(root))
}

/// Runs members on disks that fail.
fn disks_step(root: &Path) -> Ended {
    eprintln!("\n== disks");
    or_failed(disks::run(root))
}

/// Runs the shop on a daemon of its own.
fn shop_step(root: &Path, is_ci: bool) -> Ended {
    let python = Command::new("python3").arg("--version").stdout(Stdio::null()).status();
    if !python.is_ok_and(|status| status.success()) {
        eprintln!("\n== shop: python3 IS NOT INSTALLED, and the shop's shipping needs it");
        return without_tool(is_ci);
    }
    let state = env::temp_dir().join(format!("synod-verify-{}", std::process::id()));
    let own = [("SYNOD_DATA_DIR", state.as_os_str()), ("SYNOD_GATEWAY_PORT", "0".as_ref())];
    let ended = cargo_step_in(root, &SHOP, is_ci, &own);
    if let Err(error) = std::fs::remove_dir_all(&state) {
        eprintln!("error: {} was not removed: {error}", state.display());
    }
    ended
}

fn cargo_step(root: &Path, step: &Step, is_ci: bool) -> Ended {
    cargo_step_in(root, step, is_ci, &[])
}

fn cargo_step_in(root: &Path, step: &Step, is_ci: bool, env: &[(&str, &OsStr)]) -> Ended {
    eprintln!("\n== {}: cargo {}", step.name, step.args.join(" "));
    if let Some((tool, remedy)) = step.tool
        && !has_tool(root, tool)
    {
        eprintln!("== {}: cargo {tool} IS NOT INSTALLED; get it with: {remedy}", step.name);
        return without_tool(is_ci);
    }
    let status = cargo()
        .args(step.args)
        .envs(step.env.iter().copied())
        .envs(env.iter().copied())
        .current_dir(root)
        .stdin(Stdio::null())
        .status();
    match status {
        Ok(status) if status.success() => Ended::Passed,
        Ok(_) => Ended::Failed,
        Err(error) => {
            eprintln!("error: cannot run cargo: {error}");
            Ended::Failed
        }
    }
}

/// At a desk a missing tool is a nuisance, in CI a hole.
fn without_tool(is_ci: bool) -> Ended {
    if is_ci { Ended::Failed } else { Ended::Skipped }
}

fn has_tool(root: &Path, tool: &str) -> bool {
    let mut command = cargo();
    command.args([tool, "--version"]).current_dir(root);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

fn word(ended: Ended) -> &'static str {
    match ended {
        Ended::Failed => "FAILED",
        Ended::Passed => "passed",
        Ended::Skipped => "SKIPPED",
    }
}

fn minutes(took: Duration) -> String {
    format!("{:5.1} min", took.as_secs_f64() / 60.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_tool_fails_in_ci_only() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let missing = Step { tool: Some(("no-such-tool", "nothing")), ..FMT };
        assert_eq!(cargo_step(root, &missing, true), Ended::Failed);
        assert_eq!(cargo_step(root, &missing, false), Ended::Skipped);
    }

    #[test]
    fn minutes_are_shown_with_one_decimal() {
        assert_eq!(minutes(Duration::from_secs(90)), "  1.5 min");
    }
}

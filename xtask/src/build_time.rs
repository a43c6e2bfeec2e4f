//! `cargo xtask build-time`: the CPU time that a cold build of Synod spends on each crate.
//!
//! Cargo starts xtask as its `RUSTC_WRAPPER`. Each wrapper process runs rustc and appends a line to a
//! log. CPU time depends less on the machine's load than the wall time of `cargo build --timings`.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;

use anyhow::{Context, ensure};

use crate::cargo;

/// Holds the log's path. If it is set, xtask acts as the wrapper.
pub(crate) const LOG_VARIABLE: &str = "XTASK_BUILD_TIME_LOG";

#[derive(clap::Args)]
pub(crate) struct BuildTimeOptions {
    /// The profile: `release` builds as `cargo install` does, and `dev` as `cargo run` does.
    #[arg(long, default_value = "release")]
    profile: String,
    /// Builds here, and reuses what the directory holds [default: `target/build-time`, emptied first].
    #[arg(long, value_name = "DIR")]
    target_dir: Option<PathBuf>,
}

/// Builds Synod and prints the table. The build and the table stay in the target directory.
pub(crate) fn run(root: &Path, options: &BuildTimeOptions) -> anyhow::Result<()> {
    let target = prepare_target_dir(root, options)?;
    let log = tempfile::NamedTempFile::new()?;
    // Use a copy of xtask as the wrapper, so that it keeps working if xtask is rebuilt during the
    // measurement.
    let wrapper = target.join("build-time-wrapper");
    fs::copy(env::current_exe()?, &wrapper)?;
    let mut build = cargo::command();
    build.args(["build", "--locked", "--profile", &options.profile, "--target-dir"]).arg(&target);
    if options.profile != "dev" {
        build.args(["--package", "synod"]);
    }
    build.env("RUSTC_WRAPPER", &wrapper).env(LOG_VARIABLE, log.path()).current_dir(root);

    // Take a baseline: `cargo xtask` execs this program, so the children's CPU time already
    // includes the build of xtask.
    let (started, cpu_before) = (Instant::now(), children_cpu_seconds()?);
    ensure!(build.status().context("failed to start cargo")?.success(), "the build failed");
    let (cpu, wall) = (children_cpu_seconds()? - cpu_before, started.elapsed().as_secs_f64());
    let table = table(&fs::read_to_string(&log)?, cpu, wall)?;
    let file = target.join(format!("build-time-{}.txt", options.profile));
    fs::write(&file, &table)?;
    print!("{table}");
    eprintln!("saved as {}", file.display());
    Ok(())
}

/// Runs the compiler command in this process's arguments, and logs its CPU time.
pub(crate) fn wrap_rustc(log: &Path) -> anyhow::Result<ExitCode> {
    let mut args = env::args_os().skip(1);
    let rustc = args.next().context("cargo passed no compiler")?;
    let status = Command::new(rustc).args(args).status().context("failed to start rustc")?;
    // Cargo's version queries belong to no package.
    if let Ok(package) = env::var("CARGO_PKG_NAME") {
        // A single write keeps the lines of parallel compilers apart.
        let line = format!("{package} {}\n", children_cpu_seconds()?);
        File::options().append(true).open(log)?.write_all(line.as_bytes())?;
    }
    Ok(ExitCode::from(u8::from(!status.success())))
}

fn prepare_target_dir(root: &Path, options: &BuildTimeOptions) -> anyhow::Result<PathBuf> {
    let default = cargo::target_dir(root).join("build-time");
    if options.target_dir.is_none() && default.exists() {
        fs::remove_dir_all(&default)?;
    }
    let dir = std::path::absolute(options.target_dir.as_ref().unwrap_or(&default))?;
    fs::create_dir_all(&dir).with_context(|| format!("failed to create {}", dir.display()))?;
    Ok(dir)
}

/// Returns the user and system time of all descendants that have exited.
fn children_cpu_seconds() -> anyhow::Result<f64> {
    let ticks = children_ticks(&fs::read_to_string("/proc/self/stat")?);
    let ticks = ticks.context("failed to parse /proc/self/stat")?;
    Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// Adds `cutime` and `cstime`, which are fields 16 and 17 in proc_pid_stat(5).
fn children_ticks(stat: &str) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    after_name.split(' ').skip(13).take(2).map(|field| field.parse::<u64>().ok()).sum()
}

fn table(log: &str, cpu_seconds: f64, wall_seconds: f64) -> anyhow::Result<String> {
    let mut packages = BTreeMap::<&str, f64>::new();
    for (package, seconds) in log.lines().filter_map(|line| line.split_once(' ')) {
        *packages.entry(package).or_default() += seconds.parse::<f64>()?;
    }
    let mut rows = Vec::from_iter(packages);
    rows.sort_by(|a, b| b.1.total_cmp(&a.1));
    let (mut synod_seconds, mut dependency_seconds) = (0.0, 0.0);
    for (package, seconds) in &rows {
        if package.starts_with("synod") {
            synod_seconds += seconds;
        } else {
            dependency_seconds += seconds;
        }
    }
    let totals = [
        ("Synod's crates", synod_seconds),
        ("dependencies", dependency_seconds),
        ("cargo and build scripts", cpu_seconds - synod_seconds - dependency_seconds),
        ("total CPU time", cpu_seconds),
        ("wall time", wall_seconds),
    ];
    let line = |(name, seconds): (&str, f64)| format!("{seconds:7.1} s  {name}\n");
    Ok(rows.into_iter().map(line).chain(["\n".into()]).chain(totals.map(line)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_sums_packages_slowest_first() {
        let table = table("syn 1.5\nsynod-raft 4\nsyn 2\n", 10.0, 6.0).unwrap();
        let expected = [
            "4.0 s  synod-raft",
            "3.5 s  syn",
            "",
            "4.0 s  Synod's crates",
            "3.5 s  dependencies",
            "2.5 s  cargo and build scripts",
            "10.0 s  total CPU time",
            "6.0 s  wall time",
        ];
        assert_eq!(Vec::from_iter(table.lines().map(str::trim)), expected);
    }

    #[test]
    fn the_process_name_may_contain_parentheses() {
        assert_eq!(children_ticks("1 (a) b) R 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18"), Some(33));
    }
}

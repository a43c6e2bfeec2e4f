//! `cargo xtask torture --apps`: runs ordinary `synod` commands in random interleavings.
//!
//! A seed generates [steps](step): commands in three terminals and two projects, edits, and faults.
//! Every service is the same test [program], which appends its start, signals and exit to a journal
//! file. A [round] executes one seed's steps, and its [history] is then checked against five
//! invariants, the [rules]. Rounds mostly wait, so several run concurrently, each in its own
//! process and sandbox.

mod containers;
mod driver;
mod generator;
mod history;
mod intents;
mod leaks;
mod processes;
pub(crate) mod program;
mod project;
mod round;
mod rules;
mod step;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use self::rules::RuleViolation;
use self::step::AppStep;
use crate::options::TortureArgs;
use crate::sandbox;

const WORKERS_PER_CORE: usize = 3;

/// Maximum number of rounds for shrinking one failure.
const SHRINK_ATTEMPTS_MAX: usize = 24;

/// Prefix of the output lines in which a round reports violations.
const VIOLATION_PREFIX: &str = "FOUND: ";

pub(crate) fn run(options: &TortureArgs, seed: u64) -> anyhow::Result<ExitCode> {
    let synod =
        options.synod.canonicalize().with_context(|| options.synod.display().to_string())?;
    fs::create_dir_all(&options.dir).with_context(|| options.dir.display().to_string())?;
    let dir = options.dir.canonicalize()?;
    let has_violations = match &options.steps {
        Some(file) => replay(&synod, &dir, file)?,
        None => {
            let deadline = Instant::now() + Duration::from_secs_f64(options.minutes() * 60.0);
            let doctor = Command::new(&synod)
                .args(["doctor", "--containers"])
                .env("SYNOD_DATA_DIR", &dir)
                .output()?;
            let can_run_containers = doctor.status.success();
            if !can_run_containers {
                println!("SKIPPING CONTAINERS: `synod doctor --containers` names what is missing");
            }
            SeedSearch {
                can_run_containers,
                synod,
                dir,
                deadline,
                next_seed: AtomicU64::new(seed),
                seen_violations: Mutex::default(),
            }
            .run()?
        }
    };
    if !has_violations {
        println!("no violations found");
    }
    Ok(ExitCode::from(u8::from(has_violations)))
}

/// Runs the steps in `file`. Returns whether a rule was violated.
fn replay(synod: &Path, dir: &Path, file: &Path) -> anyhow::Result<bool> {
    let read = || step::parse(&fs::read_to_string(file)?);
    let steps = read().with_context(|| file.display().to_string())?;
    ensure!(
        sandbox::enter()?,
        "--apps needs namespaces for processes and the network: run it as root"
    );
    let round_dir = dir.join(file.file_stem().context("--steps must name a file")?);
    let round_dir = (0..)
        .map(|count| round_dir.with_extension(count.to_string()))
        .find(|candidate| !candidate.exists());
    let round_dir = round_dir.expect("the iterator is infinite");
    sandbox::exit_on_interrupt()?;
    let violations = round::run(synod, &round_dir, &steps)?;
    for violation in &violations {
        println!("{VIOLATION_PREFIX}{violation}");
    }
    match violations.is_empty() {
        true => fs::remove_dir_all(round_dir)?,
        false => {
            println!("timeline.txt, the commands' output and the data: {}", round_dir.display());
        }
    }
    Ok(!violations.is_empty())
}

/// Runs one round per seed until the deadline.
struct SeedSearch {
    synod: PathBuf,
    dir: PathBuf,
    deadline: Instant,
    can_run_containers: bool,
    next_seed: AtomicU64,
    seen_violations: Mutex<BTreeSet<RuleViolation>>,
}

impl SeedSearch {
    fn run(&self) -> anyhow::Result<bool> {
        let first_seed = self.next_seed.load(Ordering::Relaxed);
        let worker_count = WORKERS_PER_CORE * std::thread::available_parallelism()?.get();
        println!("seeds from {first_seed}, {worker_count} at a time");
        let (failures, to_shrink) = mpsc::channel();
        std::thread::scope(|scope| {
            let worker = |failures| scope.spawn(move || self.run_worker(&failures));
            let workers: Vec<_> = std::iter::repeat_n(failures, worker_count).map(worker).collect();
            // Shrink failures here while the workers continue.
            for (number, (seed, violation)) in to_shrink.into_iter().enumerate() {
                self.shrink_and_report(
                    &self.seed_dir(seed),
                    &format!("short-{number}"),
                    &violation,
                    &self.steps(seed),
                )?;
            }
            workers.into_iter().try_for_each(|worker| worker.join().expect("worker panicked"))
        })?;
        let violations = self.seen_violations.lock().expect("worker panicked");
        let rounds = self.next_seed.load(Ordering::Relaxed) - first_seed;
        println!("{rounds} rounds, {} distinct violations", violations.len());
        Ok(!violations.is_empty())
    }

    fn steps(&self, seed: u64) -> Vec<AppStep> {
        let containers = (self.can_run_containers && seed % 2 == 1).then_some(AppStep::Containers);
        containers.into_iter().chain(generator::steps(seed)).collect()
    }

    fn seed_dir(&self, seed: u64) -> PathBuf {
        self.dir.join(format!("apps-{seed}"))
    }

    /// Runs rounds until the deadline. Sends each distinct violation only once, which bounds the
    /// channel.
    fn run_worker(&self, failures: &mpsc::Sender<(u64, RuleViolation)>) -> anyhow::Result<()> {
        while Instant::now() < self.deadline {
            let seed = self.next_seed.fetch_add(1, Ordering::Relaxed);
            let dir = self.seed_dir(seed);
            let steps = self.steps(seed);
            let mut violations = self.run_round(&dir, "all", &steps)?;
            violations.retain(|violation| {
                self.seen_violations.lock().expect("worker panicked").insert(violation.clone())
            });
            if violations.is_empty() {
                fs::remove_dir_all(&dir)?;
            }
            for violation in violations {
                println!("seed {seed}: {violation}");
                failures.send((seed, violation))?;
            }
        }
        Ok(())
    }

    fn shrink_and_report(
        &self,
        dir: &Path,
        name: &str,
        violation: &RuleViolation,
        steps: &[AppStep],
    ) -> anyhow::Result<()> {
        let fails = |steps: &[AppStep]| Ok(self.run_round(dir, name, steps)?.contains(violation));
        let shrunk = step::to_text(&shrink(steps, fails)?);
        let file = dir.join(name).with_extension("steps");
        fs::write(&file, format!("# {violation}\n{shrunk}"))?;
        println!(
            "\n\
             {VIOLATION_PREFIX}{violation}\n\
             {shrunk}rerun: cargo xtask torture --apps --steps {}\n",
            file.display()
        );
        Ok(())
    }

    fn run_round(
        &self,
        dir: &Path,
        name: &str,
        steps: &[AppStep],
    ) -> anyhow::Result<Vec<RuleViolation>> {
        let file = dir.join(name).with_extension("steps");
        fs::create_dir_all(dir)?;
        fs::write(&file, step::to_text(steps))?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("--apps")
            .arg("--steps")
            .arg(&file)
            .arg("--synod")
            .arg(&self.synod)
            .arg("--dir")
            .arg(dir);
        let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output()?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let violations: Vec<_> = stdout
            .lines()
            .filter_map(|line| line.strip_prefix(VIOLATION_PREFIX))
            .map(String::from)
            .collect();
        ensure!(
            output.status.success() || !violations.is_empty(),
            "the round for {} exited unexpectedly",
            file.display()
        );
        Ok(violations)
    }
}

/// Removes ever smaller chunks of steps as long as the rest still fails.
fn shrink(
    steps: &[AppStep],
    mut fails: impl FnMut(&[AppStep]) -> anyhow::Result<bool>,
) -> anyhow::Result<Vec<AppStep>> {
    let mut steps = steps.to_vec();
    let (mut chunk_len, mut end) = (steps.len().div_ceil(3), steps.len());
    for _ in 0..SHRINK_ATTEMPTS_MAX {
        if end == 0 && chunk_len <= 1 {
            break;
        } else if end == 0 {
            (chunk_len, end) = (chunk_len.div_ceil(3), steps.len());
        }
        let start = end.saturating_sub(chunk_len);
        let rest = [&steps[..start], &steps[end..]].concat();
        if fails(&rest)? {
            steps = rest;
        }
        end = start;
    }
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrink_keeps_required_steps() {
        let steps: Vec<AppStep> = (0..18).map(AppStep::Wait).collect();
        let needed = [AppStep::Wait(4), AppStep::Wait(13)];
        let fails = |rest: &[AppStep]| Ok(needed.iter().all(|step| rest.contains(step)));
        assert_eq!(shrink(&steps, fails).unwrap(), needed);
    }
}

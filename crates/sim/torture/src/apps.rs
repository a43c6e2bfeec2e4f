//! `cargo xtask torture --apps`: ordinary use of the real program, in orders that nobody thought of.
//!
//! A seed gives [steps](step): commands in three terminals and two projects, edits, and mishaps. All services are
//! one [program] that writes down what happens to it. A [round] takes the steps, and five [rules] judge its
//! [history]. Rounds mostly wait, so several run at once, each in a process and on a machine of its own.

mod choice;
mod desk;
mod history;
mod processes;
pub(crate) mod program;
mod project;
mod round;
mod rules;
mod step;
mod wishes;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use self::rules::Finding;
use self::step::Step;
use crate::machine;
use crate::options::Options;

const LANES_PER_CORE: usize = 3;

/// How many rounds may be spent on shortening one failure.
const TRIES_MAX: usize = 24;

/// Begins the lines with which a round tells what it found.
const FOUND: &str = "FOUND: ";

pub(crate) fn run(options: &Options, seed: u64) -> anyhow::Result<ExitCode> {
    let synod =
        options.synod.canonicalize().with_context(|| options.synod.display().to_string())?;
    fs::create_dir_all(&options.dir).with_context(|| options.dir.display().to_string())?;
    let dir = options.dir.canonicalize()?;
    let has_found = match &options.steps {
        Some(file) => replay(&synod, &dir, file)?,
        None => {
            let until = Instant::now() + Duration::from_secs_f64(options.minutes() * 60.0);
            Search { synod, dir, until, next: AtomicU64::new(seed), known: Mutex::default() }
                .run()?
        }
    };
    if !has_found {
        println!("nothing was found");
    }
    Ok(ExitCode::from(u8::from(has_found)))
}

/// Takes the steps of a file. Says whether that found something.
fn replay(synod: &Path, dir: &Path, file: &Path) -> anyhow::Result<bool> {
    let read = || step::parse(&fs::read_to_string(file)?);
    let steps = read().with_context(|| file.display().to_string())?;
    ensure!(
        machine::enter()?,
        "--apps needs namespaces for processes and the network: run it as root"
    );
    let folder = dir.join(file.file_stem().context("the file has a name")?);
    let folder =
        (0..).map(|count| folder.with_extension(count.to_string())).find(|free| !free.exists());
    let folder = folder.expect("the numbers have no end");
    machine::end_on_interrupt()?;
    let found = round::run(synod, &folder, &steps)?;
    for finding in &found {
        println!("{FOUND}{finding}");
    }
    match found.is_empty() {
        true => fs::remove_dir_all(folder)?,
        false => println!("timeline.txt, the commands' output and the data: {}", folder.display()),
    }
    Ok(!found.is_empty())
}

/// Rounds of consecutive seeds, until the time is up.
struct Search {
    synod: PathBuf,
    dir: PathBuf,
    until: Instant,
    next: AtomicU64,
    known: Mutex<BTreeSet<Finding>>,
}

impl Search {
    fn run(&self) -> anyhow::Result<bool> {
        let first = self.next.load(Ordering::Relaxed);
        let count = LANES_PER_CORE * std::thread::available_parallelism()?.get();
        println!("seeds from {first}, {count} at a time");
        let (failures, to_shorten) = mpsc::channel();
        std::thread::scope(|scope| {
            let lane = |failures| scope.spawn(move || self.lane(&failures));
            let lanes: Vec<_> = std::iter::repeat_n(failures, count).map(lane).collect();
            // Beside the search, which goes on.
            for (number, (seed, finding)) in to_shorten.into_iter().enumerate() {
                self.report(
                    &self.folder(seed),
                    &format!("short-{number}"),
                    &finding,
                    &choice::steps(seed),
                )?;
            }
            lanes.into_iter().try_for_each(|lane| lane.join().expect("a lane does not panic"))
        })?;
        let known = self.known.lock().expect("a lane does not panic");
        let rounds = self.next.load(Ordering::Relaxed) - first;
        println!("{rounds} rounds, {} different findings", known.len());
        Ok(!known.is_empty())
    }

    fn folder(&self, seed: u64) -> PathBuf {
        self.dir.join(format!("apps-{seed}"))
    }

    /// Sends each finding once, which bounds the channel.
    fn lane(&self, failures: &mpsc::Sender<(u64, Finding)>) -> anyhow::Result<()> {
        while Instant::now() < self.until {
            let seed = self.next.fetch_add(1, Ordering::Relaxed);
            let dir = self.folder(seed);
            let steps = choice::steps(seed);
            let mut found = self.round(&dir, "all", &steps)?;
            found.retain(|finding| {
                self.known.lock().expect("a lane does not panic").insert(finding.clone())
            });
            if found.is_empty() {
                fs::remove_dir_all(&dir)?;
            }
            for finding in found {
                println!("seed {seed}: {finding}");
                failures.send((seed, finding))?;
            }
        }
        Ok(())
    }

    fn report(
        &self,
        dir: &Path,
        name: &str,
        finding: &Finding,
        steps: &[Step],
    ) -> anyhow::Result<()> {
        let fails = |steps: &[Step]| Ok(self.round(dir, name, steps)?.contains(finding));
        let short = step::print(&shorten(steps, fails)?);
        let file = dir.join(name).with_extension("steps");
        fs::write(&file, format!("# {finding}\n{short}"))?;
        println!(
            "\n{FOUND}{finding}\n{short}again: cargo xtask torture --apps --steps {}\n",
            file.display()
        );
        Ok(())
    }

    fn round(&self, dir: &Path, name: &str, steps: &[Step]) -> anyhow::Result<Vec<Finding>> {
        let file = dir.join(name).with_extension("steps");
        fs::create_dir_all(dir)?;
        fs::write(&file, step::print(steps))?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("--apps")
            .arg("--steps")
            .arg(&file)
            .arg("--synod")
            .arg(&self.synod)
            .arg("--dir")
            .arg(dir);
        let ran = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output()?;
        let said = String::from_utf8_lossy(&ran.stdout);
        let found: Vec<_> =
            said.lines().filter_map(|line| line.strip_prefix(FOUND)).map(String::from).collect();
        ensure!(
            ran.status.success() || !found.is_empty(),
            "the round of {} broke off",
            file.display()
        );
        Ok(found)
    }
}

/// Leaves out runs of steps, and then shorter ones, for as long as the rest still fails.
fn shorten(
    steps: &[Step],
    mut fails: impl FnMut(&[Step]) -> anyhow::Result<bool>,
) -> anyhow::Result<Vec<Step>> {
    let mut steps = steps.to_vec();
    let (mut width, mut end) = (steps.len().div_ceil(3), steps.len());
    for _ in 0..TRIES_MAX {
        if end == 0 && width <= 1 {
            break;
        } else if end == 0 {
            (width, end) = (width.div_ceil(3), steps.len());
        }
        let start = end.saturating_sub(width);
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
    fn shortening_leaves_the_steps_that_the_failure_needs() {
        let steps: Vec<Step> = (0..18).map(Step::Wait).collect();
        let needed = [Step::Wait(4), Step::Wait(13)];
        let fails = |rest: &[Step]| Ok(needed.iter().all(|step| rest.contains(step)));
        assert_eq!(shorten(&steps, fails).unwrap(), needed);
    }
}

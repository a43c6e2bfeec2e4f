//! `cargo xtask verify`: the checks that must pass before a change lands.
//!
//! The basic checks always run. The slow suites run if recent changes affect them and time remains.
//! A failed step does not stop later steps, so that one run shows every failure.

mod changes;
mod selection;
mod step;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{env, thread};

use crate::outcome::CheckOutcome;
use step::VerifyStep;

/// No suite starts after this time, unless the user requested it. The longest suite takes about
/// seven minutes, so CI ends within 45.
const TIME_LIMIT: Duration = Duration::from_secs(38 * 60);

#[derive(clap::Args)]
pub(crate) struct VerifyOptions {
    /// Runs only these steps, in this order.
    steps: Vec<VerifyStep>,
    /// Runs every step without a time limit, with all seeds and a `dist` build of Synod.
    #[arg(long)]
    all: bool,
    /// Runs `interop/install.sh` in parallel with the first steps.
    #[arg(long, conflicts_with = "steps")]
    install_clients: bool,
    /// Counts this much time as already spent towards the 38-minute limit.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    elapsed: u64,
}

/// Runs the steps, prints a summary, and fails if any step failed.
pub(crate) fn run(root: &Path, options: &VerifyOptions) -> ExitCode {
    let is_ci = env::var_os("CI").is_some_and(|value| value == "true");
    let runner = StepRunner { root, options, started: Instant::now() };
    let reports = match options.steps.as_slice() {
        [] => runner.run_default_steps(),
        named => runner.run_in_series(named),
    };
    eprintln!("\nverify:");
    for report in &reports {
        eprintln!("  {:<11}{}", report.step.name(), report.status.summary(is_ci));
    }
    eprintln!("  {:<20}{}", "elapsed", format_minutes(runner.elapsed()));
    ExitCode::from(u8::from(reports.iter().any(|report| report.status.is_failure(is_ci))))
}

struct StepRunner<'a> {
    root: &'a Path,
    options: &'a VerifyOptions,
    started: Instant,
}

impl StepRunner<'_> {
    fn run_default_steps(&self) -> Vec<StepReport> {
        let suites = self.select_suites();
        let clients = self.options.install_clients.then_some(VerifyStep::Clients);
        let mut reports = in_parallel(
            || self.run_in_series(&VerifyStep::WITHOUT_CLIENTS),
            || self.run_in_series(clients.as_slice()),
        );
        // The tests have timeouts and use every core, so nothing runs beside them.
        reports.extend(self.run_in_series(&VerifyStep::WITH_CLIENTS));
        reports.extend(self.run_suites(&suites));
        let unaffected = selection::all_suites().into_iter().filter(|step| !suites.contains(step));
        reports.extend(unaffected.map(|step| StepReport { step, status: StepStatus::Unaffected }));
        if self.options.all {
            reports.extend(self.run_in_series(&VerifyStep::ONLY_WITH_ALL));
        } else if !suites.contains(&VerifyStep::Kubernetes) {
            reports
                .push(StepReport { step: VerifyStep::Kubernetes, status: StepStatus::Unaffected });
        }
        reports
    }

    fn select_suites(&self) -> Vec<VerifyStep> {
        if self.options.all {
            return selection::all_suites();
        }
        let selected = changes::recent_files(self.root)
            .and_then(|files| Ok(selection::select(&files, &changes::crate_graph(self.root)?)));
        selected.unwrap_or_else(|error| {
            eprintln!("selecting every suite: {error:#}");
            [selection::all_suites(), vec![VerifyStep::Kubernetes]].concat()
        })
    }

    /// Runs the simulator's suites at low priority, in parallel with the others. They have no
    /// timeouts, so they can use whatever CPU time is left.
    fn run_suites(&self, suites: &[VerifyStep]) -> Vec<StepReport> {
        let (simulated, real): (Vec<_>, Vec<_>) = suites
            .iter()
            .copied()
            .partition(|step| matches!(step, VerifyStep::Kills | VerifyStep::Seeds));
        in_parallel(
            || self.run_in_series(&real),
            || {
                // On Linux, this affects only the calling thread and the processes that it starts.
                if let Err(error) = rustix::process::nice(19) {
                    eprintln!("warning: failed to lower the simulator's priority: {error}");
                }
                self.run_in_series(&simulated)
            },
        )
    }

    fn run_in_series(&self, steps: &[VerifyStep]) -> Vec<StepReport> {
        steps.iter().map(|&step| StepReport { step, status: self.run_step(step) }).collect()
    }

    fn run_step(&self, step: VerifyStep) -> StepStatus {
        if is_too_late(step, self.options, self.elapsed()) {
            return StepStatus::OutOfTime;
        }
        eprintln!("\n== {}", step.name());
        let started = Instant::now();
        let outcome = step.run(self.root, self.options.all).unwrap_or_else(|error| {
            eprintln!("error: {}: {error:#}", step.name());
            CheckOutcome::Failed
        });
        StepStatus::Finished(outcome, started.elapsed())
    }

    fn elapsed(&self) -> Duration {
        Duration::from_secs(self.options.elapsed).saturating_add(self.started.elapsed())
    }
}

fn is_too_late(step: VerifyStep, options: &VerifyOptions, elapsed: Duration) -> bool {
    let is_requested = options.all || options.steps.contains(&step);
    let is_suite = step == VerifyStep::Kubernetes || selection::all_suites().contains(&step);
    elapsed >= TIME_LIMIT && !is_requested && is_suite
}

/// Runs `background` on a new thread.
fn in_parallel(
    foreground: impl FnOnce() -> Vec<StepReport>,
    background: impl FnOnce() -> Vec<StepReport> + Send,
) -> Vec<StepReport> {
    thread::scope(|scope| {
        let background = scope.spawn(background);
        let mut reports = foreground();
        reports.extend(background.join().expect("steps return errors instead of panicking"));
        reports
    })
}

struct StepReport {
    step: VerifyStep,
    status: StepStatus,
}

#[derive(Clone, Copy)]
enum StepStatus {
    Finished(CheckOutcome, Duration),
    OutOfTime,
    Unaffected,
}

impl StepStatus {
    fn is_failure(self, is_ci: bool) -> bool {
        match self {
            Self::Finished(CheckOutcome::Failed, _) => true,
            Self::Finished(CheckOutcome::Skipped, _) => is_ci,
            Self::Finished(CheckOutcome::Passed, _) | Self::OutOfTime | Self::Unaffected => false,
        }
    }

    fn summary(self, is_ci: bool) -> String {
        match self {
            Self::Finished(_, duration) if self.is_failure(is_ci) => {
                format!("FAILED   {}", format_minutes(duration))
            }
            Self::Finished(CheckOutcome::Skipped, duration) => {
                format!("SKIPPED  {}", format_minutes(duration))
            }
            Self::Finished(_, duration) => format!("passed   {}", format_minutes(duration)),
            Self::OutOfTime => "left to `verify --all`: the time limit was reached".into(),
            Self::Unaffected => "left to `verify --all`: no recent change affects it".into(),
        }
    }
}

fn format_minutes(duration: Duration) -> String {
    format!("{:5.1} min", duration.as_secs_f64() / 60.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(steps: &[VerifyStep], all: bool) -> VerifyOptions {
        VerifyOptions { steps: steps.to_vec(), all, install_clients: false, elapsed: 0 }
    }

    #[test]
    fn missing_tool_fails_only_in_ci() {
        let outcome = step::cargo_plugin(Path::new("."), "no-such-tool", "", "nothing").unwrap();
        let status = StepStatus::Finished(outcome, Duration::ZERO);
        assert!(status.is_failure(true));
        assert!(!status.is_failure(false));
    }

    #[test]
    fn time_limit_skips_only_unrequested_suites() {
        let default = options(&[], false);
        assert!(is_too_late(VerifyStep::Shop, &default, TIME_LIMIT));
        assert!(!is_too_late(VerifyStep::Shop, &default, TIME_LIMIT - Duration::from_secs(1)));
        assert!(!is_too_late(VerifyStep::Test, &default, TIME_LIMIT));
        assert!(!is_too_late(VerifyStep::Shop, &options(&[], true), TIME_LIMIT));
        assert!(!is_too_late(VerifyStep::Shop, &options(&[VerifyStep::Shop], false), TIME_LIMIT));
    }

    #[test]
    fn time_spent_before_verify_counts_towards_the_limit() {
        let options = VerifyOptions { elapsed: TIME_LIMIT.as_secs(), ..options(&[], false) };
        let root = tempfile::tempdir().unwrap();
        let runner = StepRunner { root: root.path(), options: &options, started: Instant::now() };
        let reports = runner.run_suites(&[VerifyStep::Seeds, VerifyStep::Shop]);
        assert_eq!(reports.len(), 2);
        assert!(reports.iter().all(|report| matches!(report.status, StepStatus::OutOfTime)));
    }

    #[test]
    fn every_step_belongs_to_one_phase() {
        let suites = selection::all_suites();
        let basic =
            [&[VerifyStep::Clients][..], &VerifyStep::WITHOUT_CLIENTS, &VerifyStep::WITH_CLIENTS]
                .concat();
        let all = [&basic[..], &suites, &VerifyStep::ONLY_WITH_ALL].concat();
        assert_eq!(all, <VerifyStep as clap::ValueEnum>::value_variants());
    }

    #[test]
    fn minutes_are_shown_with_one_decimal() {
        assert_eq!(format_minutes(Duration::from_secs(90)), "  1.5 min");
    }
}

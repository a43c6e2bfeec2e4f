//! Runs ranges of seeds on several threads.
//!
//! Each run is single-threaded and shares no state. Results are reported in seed order, so the
//! first violation is the same for any number of threads.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

use serde::Serialize;
use synod_record::{Script, Violation};

use crate::{CheckedRun, Profile, RunCounters, Swarm};

/// A range of seeds to run.
#[derive(Clone, Debug)]
pub struct SeedSweep {
    /// Generates the script for each seed.
    pub swarm: Swarm,
    pub seeds: RangeInclusive<u64>,
    /// Number of threads; at least one is used.
    pub jobs: usize,
    /// Whether to stop at the first violation.
    pub stops_at_violation: bool,
    /// Whether to run each script twice and compare the results.
    pub checks_determinism: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedReport {
    pub seed: u64,
    pub profile: Profile,
    pub result: CheckedRun,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct SweepSummary {
    pub profile: Profile,
    /// Number of seeds run.
    pub seeds: u64,
    /// The last seed run. The sweep may have stopped before the end of its range.
    pub last_seed: Option<u64>,
    /// The failing seeds, in order.
    pub violations: Vec<FailedSeed>,
    /// Totals across all seeds.
    pub figures: RunCounters,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FailedSeed {
    pub seed: u64,
    pub oracle: String,
    #[serde(rename = "what")]
    pub message: String,
}

impl SeedSweep {
    /// Runs the seeds with `run` and calls `on_report` for each, in seed order. `on_report` may
    /// stop the sweep, for example to keep a time limit.
    ///
    /// A panic in `run` is reported as a violation, so that its seed is known.
    pub fn run(
        &self,
        run: impl Fn(&Script) -> CheckedRun + Sync,
        mut on_report: impl FnMut(&SeedReport) -> ControlFlow<()>,
    ) -> SweepSummary {
        let next_seed = AtomicU64::new(*self.seeds.start());
        let should_stop = AtomicBool::new(false);
        let (sender, receiver) = mpsc::sync_channel::<SeedReport>(REPORTS_MAX);
        let mut summary = SweepSummary {
            profile: self.swarm.profile,
            seeds: 0,
            last_seed: None,
            violations: Vec::new(),
            figures: RunCounters::default(),
        };
        thread::scope(|scope| {
            for _ in 0..self.jobs.max(1) {
                let sender = sender.clone();
                scope.spawn(|| {
                    let sender = sender;
                    while !should_stop.load(Ordering::Relaxed) {
                        let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                        if seed > *self.seeds.end()
                            || sender.send(self.run_seed(seed, &run)).is_err()
                        {
                            break;
                        }
                    }
                });
            }
            drop(sender);
            self.collect(&receiver, &mut summary, &mut on_report);
            // Dropping the receiver wakes workers that are blocked in `send`.
            should_stop.store(true, Ordering::Relaxed);
            drop(receiver);
        });
        summary
    }

    fn collect(
        &self,
        receiver: &mpsc::Receiver<SeedReport>,
        summary: &mut SweepSummary,
        on_report: &mut impl FnMut(&SeedReport) -> ControlFlow<()>,
    ) {
        let mut next_seed = *self.seeds.start();
        // Buffers reports that arrive while an earlier seed is still running.
        let mut pending = BTreeMap::new();
        for report in receiver {
            pending.insert(report.seed, report);
            while let Some(report) = pending.remove(&next_seed) {
                next_seed += 1;
                summary.add(&report);
                let has_violation = report.result.violation.is_some();
                if on_report(&report).is_break() || (has_violation && self.stops_at_violation) {
                    return;
                }
            }
        }
    }

    fn run_seed(&self, seed: u64, run: &(impl Fn(&Script) -> CheckedRun + Sync)) -> SeedReport {
        let script = self.swarm.script(seed);
        let run_catching_panic = || {
            panic::catch_unwind(AssertUnwindSafe(|| run(&script))).unwrap_or_else(|panic| {
                CheckedRun {
                    violation: Some(Violation {
                        oracle: "lab",
                        message: format!("the run itself panicked: {}", panic_text(panic.as_ref())),
                        nodes: Vec::new(),
                    }),
                    ..CheckedRun::default()
                }
            })
        };
        let mut result = run_catching_panic();
        if self.checks_determinism && result.violation.is_none() {
            let second_result = run_catching_panic();
            if second_result != result {
                result.violation = Some(Violation {
                    oracle: "determinism",
                    message: format!(
                        "two runs of one script differ: {:016x} and {:016x}",
                        result.hash, second_result.hash
                    ),
                    nodes: Vec::new(),
                });
            }
        }
        SeedReport { seed, profile: self.swarm.profile, result }
    }
}

/// Capacity of the report channel: enough that a seed ten times slower than the others blocks no
/// worker.
const REPORTS_MAX: usize = 64;

impl SweepSummary {
    fn add(&mut self, report: &SeedReport) {
        self.seeds += 1;
        self.last_seed = Some(report.seed);
        self.figures.add(&report.result.stats);
        if let Some(violation) = &report.result.violation {
            self.violations.push(FailedSeed {
                seed: report.seed,
                oracle: violation.oracle.to_owned(),
                message: violation.message.clone(),
            });
        }
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no text")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sweep(jobs: usize) -> SeedSweep {
        SeedSweep {
            swarm: Swarm::new(Profile::Safety),
            seeds: 1..=200,
            jobs,
            stops_at_violation: true,
            checks_determinism: false,
        }
    }

    fn fail_from_seed_50(script: &Script) -> CheckedRun {
        let violation = Violation { oracle: "fake", message: "broken".into(), nodes: Vec::new() };
        CheckedRun {
            violation: (script.seed >= 50).then_some(violation),
            hash: script.seed,
            stats: RunCounters { calls: 1, ..RunCounters::default() },
        }
    }

    #[test]
    fn first_violation_is_independent_of_thread_count() {
        for jobs in [1, 2, 5] {
            let mut seen = Vec::new();
            let summary = sweep(jobs).run(fail_from_seed_50, |report| {
                seen.push(report.seed);
                ControlFlow::Continue(())
            });
            assert_eq!(seen, (1..=50).collect::<Vec<_>>());
            assert_eq!(summary.violations.len(), 1);
            assert_eq!(summary.violations[0].seed, 50);
            assert_eq!(summary.figures.calls, 50);
        }
    }

    #[test]
    fn continues_until_callback_breaks() {
        let keep_going = SeedSweep { stops_at_violation: false, ..sweep(2) };
        let summary = keep_going.run(fail_from_seed_50, |_| ControlFlow::Continue(()));
        assert_eq!((summary.seeds, summary.violations.len()), (200, 151));
        let summary = keep_going.run(fail_from_seed_50, |report| {
            if report.seed == 70 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        assert_eq!((summary.seeds, summary.last_seed), (70, Some(70)));
    }

    #[test]
    fn reports_nondeterminism() {
        let twice = SeedSweep { checks_determinism: true, ..sweep(1) };
        let runs = AtomicU64::new(0);
        let nondeterministic = |_: &Script| CheckedRun {
            hash: runs.fetch_add(1, Ordering::Relaxed),
            ..CheckedRun::default()
        };
        let summary = twice.run(nondeterministic, |_| ControlFlow::Continue(()));
        assert_eq!(summary.violations[0].oracle, "determinism");
    }

    #[test]
    fn reports_panic_with_seed() {
        let panicking = |script: &Script| {
            assert!(script.seed != 3, "three is too much");
            CheckedRun::default()
        };
        let summary = sweep(2).run(panicking, |_| ControlFlow::Continue(()));
        assert_eq!(summary.violations[0].seed, 3);
        assert!(summary.violations[0].message.contains("three is too much"));
    }
}

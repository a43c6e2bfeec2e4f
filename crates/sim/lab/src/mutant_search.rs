//! Searches for a seed that kills (detects) a mutant.

use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use synod_record::{Script, ScriptedMessageFault, Violation};

use crate::catalogue::KnownBug;
use crate::{CheckedRun, Profile, ScriptRunner, SeedSweep, ShrunkFailure, Swarm, shrink};

/// Runs scripts with and without a mutant.
pub trait MutantRunner: Sync {
    /// Runs the script with the mutant. Called concurrently from several threads.
    fn run_mutated(&self, script: &Script) -> CheckedRun;

    /// Runs the script without the mutant. Never called concurrently with another run.
    fn run_clean(&self, script: &Script) -> CheckedRun;

    /// Returns whether searching and shrinking should stop with the results so far.
    fn is_timed_out(&self) -> bool {
        false
    }

    /// Runs the script with the mutant and returns the delivery outcome of every message.
    fn message_faults(&self, script: &Script) -> Vec<ScriptedMessageFault>;
}

/// A search for one bug.
#[derive(Clone, Debug)]
pub struct MutantSearch<'a> {
    pub bug: &'a KnownBug,
    pub swarms: Vec<Swarm>,
    /// Seed limit per swarm.
    pub seeds_max: u64,
    /// Number of threads.
    pub jobs: usize,
    /// Replay limit for shrinking the first failure.
    pub replays_max: u32,
}

/// Records the script and the oracle that detect a mutant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct MutantKill {
    /// The bug's id.
    pub id: String,
    #[serde(rename = "found")]
    pub source: KillSource,
    pub oracle: String,
    /// The violation's message after shrinking.
    #[serde(rename = "what")]
    pub message: String,
    /// Number of seeds run up to the kill, across all profiles.
    pub seeds_tried: u64,
    #[serde(rename = "left")]
    pub shrunk_size: ScriptSize,
}

/// The origin of the script that kills a mutant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KillSource {
    /// A file in `testdata/scenarios`.
    Scenario(String),
    /// A script generated from a seed.
    Seed { profile: Profile, seed: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ScriptSize {
    /// Initial number of voters.
    pub members: u32,
    pub calls: usize,
    pub faults: usize,
    #[serde(rename = "fates")]
    pub message_faults: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub enum SearchOutcome {
    /// A script fails with the mutant and passes without it.
    Killed(Box<MutantKill>, Box<ShrunkFailure>),
    /// No seed detected the mutant.
    Survived {
        seeds_tried: u64,
        /// Seeds that also fail without the mutant, and so show real bugs in Synod.
        baseline_failures: Vec<(Profile, u64)>,
    },
}

impl MutantSearch<'_> {
    /// Seeds run per profile before moving to the next, so that a mutant that only one profile
    /// kills does not wait for all seeds of the others.
    const BATCH_SIZE: u64 = 50;

    /// Returns the profiles in which to search for `bug`.
    #[must_use]
    pub fn profiles_for(bug: &KnownBug) -> Vec<Profile> {
        if bug.id.starts_with('P') {
            return vec![Profile::Paxos];
        }
        if bug.id.starts_with('M') {
            return vec![Profile::MultiPaxos];
        }
        if bug.id.starts_with('Z') {
            return vec![Profile::ZooKeeper];
        }
        // These bugs are outside the PBFT core, which is all that `Byzantine` runs.
        if matches!(bug.id, "B26" | "B27" | "B28" | "B29") {
            return vec![Profile::ByzantineStore];
        }
        if bug.id.starts_with('B') {
            return vec![Profile::Byzantine];
        }
        match bug.id {
            // Only this profile keeps the bytes of a failed sync in the page cache.
            "R62" => vec![Profile::Storage],
            // Only this profile loses whole log segments.
            "R90" => vec![Profile::Storage],
            // Only this profile runs the peer identity checks, which this bug breaks.
            "R63" => vec![Profile::Strangers],
            // Only this profile mixes stored and new records, drops records and evicts streams.
            "R92" | "R93" | "R94" => vec![Profile::Streams],
            _ => vec![
                Profile::Safety,
                Profile::Disk,
                Profile::Membership,
                Profile::Liveness,
                Profile::Keyspace,
                Profile::Snapshots,
            ],
        }
    }

    /// Runs batches of seeds, rotating through the profiles, until one kills the mutant.
    pub fn run(&self, runner: &impl MutantRunner) -> SearchOutcome {
        let mut seeds_tried = 0;
        let mut baseline_failures = Vec::new();
        let mut start = 1;
        while start <= self.seeds_max && !runner.is_timed_out() {
            let end = (start + Self::BATCH_SIZE - 1).min(self.seeds_max);
            for swarm in &self.swarms {
                let outcome = self.run_batch(swarm, start, end, &mut seeds_tried, runner);
                match outcome {
                    BatchOutcome::BaselineFailure(seed) => {
                        baseline_failures.push((swarm.profile, seed));
                    }
                    BatchOutcome::Killed(seed, violation) => {
                        return self.killed_by_seed(swarm, seed, &violation, seeds_tried, runner);
                    }
                    BatchOutcome::Survived => {}
                }
            }
            start = end + 1;
        }
        SearchOutcome::Survived { seeds_tried, baseline_failures }
    }

    /// Runs a script that was written for the bug. Returns `None` unless it kills the mutant.
    pub fn run_scenario(
        &self,
        name: &str,
        script: &Script,
        runner: &impl MutantRunner,
    ) -> Option<SearchOutcome> {
        let violation = runner.run_mutated(script).violation?;
        if !self.bug.is_detected_by(violation.oracle)
            || runner.run_clean(script).violation.is_some()
        {
            return None;
        }
        let source = KillSource::Scenario(name.to_owned());
        Some(self.shrink_kill(source, script, &violation, 0, runner))
    }

    fn run_batch(
        &self,
        swarm: &Swarm,
        start: u64,
        end: u64,
        seeds_tried: &mut u64,
        runner: &impl MutantRunner,
    ) -> BatchOutcome {
        let mut start = start;
        let mut outcome = BatchOutcome::Survived;
        while start <= end {
            let sweep = SeedSweep {
                swarm: swarm.clone(),
                seeds: start..=end,
                jobs: self.jobs,
                stops_at_violation: true,
                checks_determinism: false,
            };
            let mut first_failure = None;
            let summary = sweep.run(
                |script| runner.run_mutated(script),
                |report| {
                    let violation = report.result.violation.clone();
                    first_failure = violation.map(|violation| (report.seed, violation));
                    ControlFlow::Continue(())
                },
            );
            *seeds_tried += summary.seeds;
            let Some((seed, violation)) = first_failure else { break };
            start = seed + 1;
            if !self.bug.is_detected_by(violation.oracle) {
                continue;
            }
            if runner.run_clean(&sweep.swarm.script(seed)).violation.is_none() {
                return BatchOutcome::Killed(seed, violation);
            }
            outcome = BatchOutcome::BaselineFailure(seed);
        }
        outcome
    }

    fn killed_by_seed(
        &self,
        swarm: &Swarm,
        seed: u64,
        violation: &Violation,
        seeds_tried: u64,
        runner: &impl MutantRunner,
    ) -> SearchOutcome {
        let script = swarm.script(seed);
        let source = KillSource::Seed { profile: swarm.profile, seed };
        self.shrink_kill(source, &script, violation, seeds_tried, runner)
    }

    fn shrink_kill(
        &self,
        source: KillSource,
        script: &Script,
        violation: &Violation,
        seeds_tried: u64,
        runner: &impl MutantRunner,
    ) -> SearchOutcome {
        let shrunk = shrink(script, violation, self.replays_max, &mut ShrinkAdapter(runner));
        let kill = MutantKill {
            id: self.bug.id.to_owned(),
            source,
            oracle: violation.oracle.to_owned(),
            message: shrunk.violation.message.clone(),
            seeds_tried,
            shrunk_size: ScriptSize {
                members: shrunk.script.members,
                calls: shrunk.script.calls.len(),
                faults: shrunk.script.faults.len(),
                message_faults: shrunk.script.message_faults.len(),
            },
        };
        SearchOutcome::Killed(Box::new(kill), Box::new(shrunk))
    }
}

enum BatchOutcome {
    BaselineFailure(u64),
    Killed(u64, Violation),
    Survived,
}

/// Lets the shrinker run scripts with the mutant.
struct ShrinkAdapter<'a, A>(&'a A);

impl<A: MutantRunner> ScriptRunner for ShrinkAdapter<'_, A> {
    fn run(&mut self, script: &Script) -> Option<Violation> {
        // After the timeout, report no violation, so that the shrinker rejects every candidate.
        if self.0.is_timed_out() { None } else { self.0.run_mutated(script).violation }
    }

    fn message_faults(&mut self, script: &Script) -> Vec<ScriptedMessageFault> {
        self.0.message_faults(script)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue;

    /// With the mutant, seeds of the disk profile fail from 61 on. Seed 61 also fails without it.
    struct FakeRunner;

    fn failed_run() -> CheckedRun {
        let violation = Violation { oracle: "fake", message: "broken".into(), nodes: Vec::new() };
        CheckedRun { violation: Some(violation), ..CheckedRun::default() }
    }

    impl MutantRunner for FakeRunner {
        fn run_mutated(&self, script: &Script) -> CheckedRun {
            let is_disk = *script == Swarm::new(Profile::Disk).script(script.seed);
            let is_shrunk = script.calls.is_empty();
            let is_failing_seed = script.seed >= 61;
            if is_failing_seed && (is_disk || is_shrunk) {
                failed_run()
            } else {
                CheckedRun::default()
            }
        }

        fn run_clean(&self, script: &Script) -> CheckedRun {
            if script.seed == 61 { failed_run() } else { CheckedRun::default() }
        }

        fn message_faults(&self, _: &Script) -> Vec<ScriptedMessageFault> {
            Vec::new()
        }
    }

    fn search(seeds_max: u64) -> MutantSearch<'static> {
        let bug = catalogue::find("R10").expect("bug is in the catalogue");
        let swarms = MutantSearch::profiles_for(bug).into_iter().map(Swarm::new).collect();
        MutantSearch { bug, swarms, seeds_max, jobs: 2, replays_max: 2_000 }
    }

    #[test]
    fn kill_requires_passing_clean_run() {
        let SearchOutcome::Killed(kill, shrunk) = search(200).run(&FakeRunner) else {
            panic!("mutant survived")
        };
        assert_eq!(kill.source, KillSource::Seed { profile: Profile::Disk, seed: 62 });
        // One batch of 50 for each of the six profiles, then a second batch of safety, then disk
        // seeds 51 to 62.
        assert_eq!(kill.seeds_tried, 300 + 50 + 12);
        assert_eq!((kill.shrunk_size.calls, shrunk.event_count()), (0, 0));
    }

    #[test]
    fn reports_baseline_failures() {
        let outcome = search(61).run(&FakeRunner);
        let baseline_failures = vec![(Profile::Disk, 61)];
        assert_eq!(outcome, SearchOutcome::Survived { seeds_tried: 6 * 61, baseline_failures });
    }
}

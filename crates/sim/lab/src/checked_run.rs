//! One run of one script.

use serde::Serialize;
use synod_oracle::{OracleVerdict, Oracles};
use synod_record::{ConsensusProtocol, Script, Violation};
use synod_world::{RecordingMode, RunResult, run};

/// What came of running a script once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckedRun {
    /// What must not have happened, if something did.
    pub violation: Option<Violation>,
    /// Folded over everything that happened: equal for equal runs.
    pub hash: u64,
    /// How much happened.
    pub stats: RunCounters,
}

/// How much happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct RunCounters {
    /// Inputs that members took.
    pub steps: u64,
    pub messages: u64,
    /// Client calls that ended.
    pub calls: u64,
    /// Simulated time, in microseconds.
    pub simulated_us: u64,
    /// Histories of single keys that were checked for linearizability.
    pub checked: u64,
    /// Those among them that were too entangled to be judged within the budget.
    pub unknown: u64,
}

impl RunCounters {
    /// Adds another run's.
    pub fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        self.messages += other.messages;
        self.calls += other.calls;
        self.simulated_us += other.simulated_us;
        self.checked += other.checked;
        self.unknown += other.unknown;
    }
}

/// Runs a script once, with all oracles watching.
#[must_use]
pub fn check_script(script: &Script) -> CheckedRun {
    run_script(script, RecordingMode::Off).0
}

/// Runs a script once, with all oracles watching, and keeps its story if told to.
#[must_use]
pub fn run_script(script: &Script, recording: RecordingMode) -> (CheckedRun, RunResult) {
    let mut oracles = Oracles::new(script);
    let run = run(script, &mut oracles, recording);
    // The world of PBFT has its own oracles, and leaves no store to scan.
    let verdict = if script.protocol == ConsensusProtocol::Pbft {
        OracleVerdict { violation: None, checked_partitions: 0, unknown_partitions: 0 }
    } else {
        oracles.finish(&run.end)
    };
    let stats = RunCounters {
        steps: run.stats.steps,
        messages: run.stats.messages,
        calls: run.stats.calls,
        simulated_us: run.stats.simulated.as_nanos() / 1000,
        checked: verdict.checked_partitions,
        unknown: verdict.unknown_partitions,
    };
    // What the run itself ended with came first; the end it then has is that of an ended run.
    let violation = run.violation.clone().or(verdict.violation);
    (CheckedRun { violation, hash: run.trace_hash, stats }, run)
}

//! Reports the medians of all runs and compares them with the targets.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::load::{CALLERS, PutStats, VALUE_BYTES};
use crate::{CASES, ClientSharing, ConsensusCase, SLOW_DUTY_CYCLE};

/// The targets: PBFT's share of Raft's rate, its latency, the share of its rate that a slow or silent
/// member may cost, and the time from the timeout to the first commit.
const SHARE_MIN: f64 = 0.2;
const P50_MS_MAX: f64 = 40.0;
const COST_MAX: f64 = 0.2;
const VIEW_CHANGE_S_MAX: f64 = 1.0;

#[derive(Default)]
pub(crate) struct ComparisonReport {
    pub(crate) runs: BTreeMap<(ClientSharing, ConsensusCase), Vec<PutStats>>,
    /// From the primary's death to the first commit.
    pub(crate) outages: Vec<Duration>,
}

impl ComparisonReport {
    fn median_stats(&self, clients: ClientSharing, case: ConsensusCase) -> PutStats {
        let median_of =
            |figure: fn(&PutStats) -> f64| median(self.runs[&(clients, case)].iter().map(figure));
        PutStats {
            rate: median_of(|it| it.rate),
            p50_ms: median_of(|it| it.p50_ms),
            p99_ms: median_of(|it| it.p99_ms),
        }
    }

    fn against_target(&self, clients: ClientSharing, case: ConsensusCase) -> String {
        let PutStats { rate, p50_ms, .. } = self.median_stats(clients, case);
        match case {
            ConsensusCase::Raft => String::new(),
            ConsensusCase::Pbft => {
                let share = rate / self.median_stats(clients, ConsensusCase::Raft).rate;
                let (fast, prompt) = (verdict(share >= SHARE_MIN), verdict(p50_ms <= P50_MS_MAX));
                format!(
                    "{share:.2} × Raft (≥ {SHARE_MIN}: {fast}); p50 ≤ {P50_MS_MAX} ms: {prompt}"
                )
            }
            ConsensusCase::SilentBackup
            | ConsensusCase::SlowBackup
            | ConsensusCase::SlowPrimary => {
                let (share, min) =
                    (rate / self.median_stats(clients, ConsensusCase::Pbft).rate, 1.0 - COST_MAX);
                format!("{share:.2} × PBFT (≥ {min}: {})", verdict(share >= min))
            }
        }
    }
}

impl fmt::Display for ComparisonReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (clients, title) in [
            (ClientSharing::Separate, format!("{CALLERS} separate clients")),
            (ClientSharing::Shared, format!("{CALLERS} callers, one client")),
        ] {
            writeln!(f, "\n{title:<26}{:>9}{:>9}{:>9}", "puts/s", "p50 ms", "p99 ms")?;
            for case in CASES {
                let PutStats { rate, p50_ms, p99_ms } = self.median_stats(clients, case);
                let (name, target) = (name(case), self.against_target(clients, case));
                writeln!(f, "{name:<26}{rate:>9.0}{p50_ms:>9.1}{p99_ms:>9.1}  {target}")?;
            }
        }
        let timeout = synod_pbft::PbftOptions::default().timeout;
        let past = median(self.outages.iter().map(Duration::as_secs_f64)) - timeout.as_secs_f64();
        let met = verdict(past <= VIEW_CHANGE_S_MAX);
        writeln!(
            f,
            "\nprimary killed: first commit {past:.2} s past the timeout of {timeout:?} \
             (≤ {VIEW_CHANGE_S_MAX} s: {met})"
        )?;
        let [still, running] = SLOW_DUTY_CYCLE;
        writeln!(
            f,
            "values have {VALUE_BYTES} bytes; a slow member is stopped for {still:?} of every {:?}",
            still + running
        )
    }
}

fn name(case: ConsensusCase) -> &'static str {
    match case {
        ConsensusCase::Pbft => "PBFT, 4 members",
        ConsensusCase::Raft => "Raft, 3 members",
        ConsensusCase::SilentBackup => "PBFT, a backup silent",
        ConsensusCase::SlowBackup => "PBFT, a backup slow",
        ConsensusCase::SlowPrimary => "PBFT, the primary slow",
    }
}

fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "MISSED" }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

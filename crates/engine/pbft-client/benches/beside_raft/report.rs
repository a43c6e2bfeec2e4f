//! Reports the medians of all runs and compares them with the targets.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::load::{CALLERS, PutStats, VALUE_BYTES};
use crate::{CASES, ClientSharing, ConsensusCase, SLOW_DUTY_CYCLE};

/// The target for PBFT's put rate, as a fraction of Raft's.
const RATE_RATIO_MIN: f64 = 0.2;
/// The target for PBFT's median latency.
const P50_MS_MAX: f64 = 40.0;
/// The fraction of PBFT's put rate that a slow or silent member may cost.
const RATE_LOSS_MAX: f64 = 0.2;
/// The target for the seconds from the view change timeout to the first commit.
const VIEW_CHANGE_S_MAX: f64 = 1.0;

#[derive(Default)]
pub(crate) struct ComparisonReport {
    pub(crate) runs: BTreeMap<(ClientSharing, ConsensusCase), Vec<PutStats>>,
    /// The times from killing the primary to the first commit.
    pub(crate) failover_times: Vec<Duration>,
}

impl ComparisonReport {
    fn median_stats(&self, sharing: ClientSharing, case: ConsensusCase) -> PutStats {
        let median_of =
            |figure: fn(&PutStats) -> f64| median(self.runs[&(sharing, case)].iter().map(figure));
        PutStats {
            rate: median_of(|it| it.rate),
            p50_ms: median_of(|it| it.p50_ms),
            p99_ms: median_of(|it| it.p99_ms),
        }
    }

    fn compare_with_target(&self, sharing: ClientSharing, case: ConsensusCase) -> String {
        let PutStats { rate, p50_ms, .. } = self.median_stats(sharing, case);
        match case {
            ConsensusCase::Raft => String::new(),
            ConsensusCase::Pbft => {
                let ratio = rate / self.median_stats(sharing, ConsensusCase::Raft).rate;
                let (rate_verdict, latency_verdict) =
                    (verdict(ratio >= RATE_RATIO_MIN), verdict(p50_ms <= P50_MS_MAX));
                format!(
                    "{ratio:.2} × Raft (≥ {RATE_RATIO_MIN}: {rate_verdict}); p50 ≤ {P50_MS_MAX} \
                     ms: {latency_verdict}"
                )
            }
            ConsensusCase::SilentBackup
            | ConsensusCase::SlowBackup
            | ConsensusCase::SlowPrimary => {
                let (ratio, min) = (
                    rate / self.median_stats(sharing, ConsensusCase::Pbft).rate,
                    1.0 - RATE_LOSS_MAX,
                );
                format!("{ratio:.2} × PBFT (≥ {min}: {})", verdict(ratio >= min))
            }
        }
    }
}

impl fmt::Display for ComparisonReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (sharing, title) in [
            (ClientSharing::Separate, format!("{CALLERS} separate clients")),
            (ClientSharing::Shared, format!("{CALLERS} callers, one client")),
        ] {
            writeln!(f, "\n{title:<26}{:>9}{:>9}{:>9}", "puts/s", "p50 ms", "p99 ms")?;
            for case in CASES {
                let PutStats { rate, p50_ms, p99_ms } = self.median_stats(sharing, case);
                let (name, target) = (case_label(case), self.compare_with_target(sharing, case));
                writeln!(f, "{name:<26}{rate:>9.0}{p50_ms:>9.1}{p99_ms:>9.1}  {target}")?;
            }
        }
        let timeout = synod_pbft::PbftOptions::default().timeout;
        let seconds_past_timeout =
            median(self.failover_times.iter().map(Duration::as_secs_f64)) - timeout.as_secs_f64();
        let failover_verdict = verdict(seconds_past_timeout <= VIEW_CHANGE_S_MAX);
        writeln!(
            f,
            "\nprimary killed: first commit {seconds_past_timeout:.2} s past the timeout of {timeout:?} \
             (≤ {VIEW_CHANGE_S_MAX} s: {failover_verdict})"
        )?;
        let [stopped, running] = SLOW_DUTY_CYCLE;
        writeln!(
            f,
            "values have {VALUE_BYTES} bytes; a slow member is stopped for {stopped:?} of every \
             {:?}",
            stopped + running
        )
    }
}

fn case_label(case: ConsensusCase) -> &'static str {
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

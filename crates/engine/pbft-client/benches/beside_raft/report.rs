//! The medians of all turns, beside the targets.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::load::{CALLERS, Figures, VALUE_BYTES};
use crate::{CASES, Case, Clients, SLOW};

/// The targets: PBFT's share of Raft's rate, its latency, the share of its rate that a slow or silent
/// member may cost, and the time from the timeout to the first commit.
const SHARE_MIN: f64 = 0.2;
const P50_MS_MAX: f64 = 40.0;
const COST_MAX: f64 = 0.2;
const VIEW_CHANGE_S_MAX: f64 = 1.0;

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) turns: BTreeMap<(Clients, Case), Vec<Figures>>,
    /// From the primary's death to the first commit.
    pub(crate) outages: Vec<Duration>,
}

impl Report {
    fn figures(&self, clients: Clients, case: Case) -> Figures {
        let of =
            |figure: fn(&Figures) -> f64| median(self.turns[&(clients, case)].iter().map(figure));
        Figures { rate: of(|it| it.rate), p50_ms: of(|it| it.p50_ms), p99_ms: of(|it| it.p99_ms) }
    }

    fn against_target(&self, clients: Clients, case: Case) -> String {
        let Figures { rate, p50_ms, .. } = self.figures(clients, case);
        match case {
            Case::Raft => String::new(),
            Case::Pbft => {
                let share = rate / self.figures(clients, Case::Raft).rate;
                let (fast, prompt) = (verdict(share >= SHARE_MIN), verdict(p50_ms <= P50_MS_MAX));
                format!(
                    "{share:.2} × Raft (≥ {SHARE_MIN}: {fast}); p50 ≤ {P50_MS_MAX} ms: {prompt}"
                )
            }
            Case::SilentBackup | Case::SlowBackup | Case::SlowPrimary => {
                let (share, min) = (rate / self.figures(clients, Case::Pbft).rate, 1.0 - COST_MAX);
                format!("{share:.2} × PBFT (≥ {min}: {})", verdict(share >= min))
            }
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (clients, title) in [
            (Clients::Separate, format!("{CALLERS} separate clients")),
            (Clients::Shared, format!("{CALLERS} callers, one client")),
        ] {
            writeln!(f, "\n{title:<26}{:>9}{:>9}{:>9}", "puts/s", "p50 ms", "p99 ms")?;
            for case in CASES {
                let Figures { rate, p50_ms, p99_ms } = self.figures(clients, case);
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
        let [still, running] = SLOW;
        writeln!(
            f,
            "values have {VALUE_BYTES} bytes; a slow member is stopped for {still:?} of every {:?}",
            still + running
        )
    }
}

fn name(case: Case) -> &'static str {
    match case {
        Case::Pbft => "PBFT, 4 members",
        Case::Raft => "Raft, 3 members",
        Case::SilentBackup => "PBFT, a backup silent",
        Case::SlowBackup => "PBFT, a backup slow",
        Case::SlowPrimary => "PBFT, the primary slow",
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

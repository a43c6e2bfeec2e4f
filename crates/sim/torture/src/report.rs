//! Summary statistics of a run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::fault::ClusterFault;
use crate::history::{ClientHistory, KvOutcome, Micros, OpRecord};

/// Counts over all rounds.
#[derive(Debug, Default)]
pub(crate) struct TortureReport {
    /// Counts of completed, rejected and unknown calls, by client kind.
    calls: BTreeMap<String, [usize; 3]>,
    watch_events: usize,
    watch_reconnects: u32,
    leases: usize,
    locks: usize,
    consul_locks: usize,
    pub(crate) consul_reads: usize,
    pub(crate) curator_holds: usize,
    longest_write_gap: Duration,
    pub(crate) faults: BTreeMap<ClusterFault, u32>,
}

impl TortureReport {
    /// Adds a round's history, given its start and end time.
    pub(crate) fn add(&mut self, history: &ClientHistory, (started, ended): (Micros, Micros)) {
        for op in &history.ops {
            let kind = op.client.split('-').next().unwrap_or_default().to_owned();
            let column = match op.outcome {
                KvOutcome::Read { .. } | KvOutcome::Written { .. } => 0,
                KvOutcome::Refused(_) => 1,
                KvOutcome::Unknown(_) => 2,
            };
            self.calls.entry(kind).or_default()[column] += 1;
        }
        self.watch_events +=
            history.watches.iter().map(|record| record.events.len()).sum::<usize>();
        self.watch_reconnects += history.watches.iter().map(|record| record.resumed).sum::<u32>();
        self.leases += history.leases.len();
        self.locks += history.locks.len();
        self.consul_locks += history.consul.locks.len();
        self.consul_reads += history.consul.reads.len();
        self.longest_write_gap =
            self.longest_write_gap.max(longest_write_gap(&history.ops, started, ended));
    }
}

/// Returns the longest interval without a successful write.
fn longest_write_gap(ops: &[OpRecord], started: Micros, ended: Micros) -> Duration {
    let is_written = |op: &&OpRecord| {
        op.serial().is_some() && matches!(op.outcome, KvOutcome::Written { is_applied: true, .. })
    };
    let mut times: Vec<Micros> = ops.iter().filter(is_written).map(|op| op.completed).collect();
    // The clients are stopping after `ended`, so ignore later writes.
    times.retain(|time| *time < ended);
    times.extend([started, ended]);
    times.sort_unstable();
    let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max();
    Duration::from_micros(longest.unwrap_or_default())
}

impl fmt::Display for TortureReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<12}{:>9}{:>9}{:>9}", "client", "ok", "rejected", "unknown")?;
        for (kind, [completed, rejected, unknown]) in &self.calls {
            writeln!(f, "{kind:<12}{completed:>9}{rejected:>9}{unknown:>9}")?;
        }
        let faults: Vec<String> =
            self.faults.iter().map(|(fault, count)| format!("{} {count}", fault.name())).collect();
        writeln!(
            f,
            "watchers saw {} events and reconnected {} times",
            self.watch_events, self.watch_reconnects
        )?;
        writeln!(f, "{} leases and {} locks were held", self.leases, self.locks)?;
        if self.consul_reads > 0 {
            writeln!(
                f,
                "Consul's clients held {} locks and read {} indexes",
                self.consul_locks, self.consul_reads
            )?;
        }
        match self.curator_holds {
            0 => writeln!(f, "Curator's lock was NOT TESTED")?,
            holds => writeln!(f, "Curator's lock was held {holds} times")?,
        }
        writeln!(f, "faults: {}", faults.join(", "))?;
        write!(
            f,
            "longest time without a successful write: {:.1} s",
            self.longest_write_gap.as_secs_f64()
        )
    }
}

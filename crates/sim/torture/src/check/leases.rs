//! Checks that a lease lasts its full TTL after a renewal, even across leader changes.

use crate::committed_log::CommittedLog;
use crate::history::{ClientHistory, LeaseRecord, Micros};

/// Allowed early expiry, because timers have only millisecond resolution.
const TOLERANCE: Micros = 5_000;

/// Checks every lease whose key was deleted.
pub(crate) fn check(history: &ClientHistory, log: &CommittedLog) -> Vec<String> {
    let revision_times = RevisionTimes::new(history);
    history
        .leases
        .iter()
        .filter_map(|record| check_lease(record, &revision_times, log).err())
        .collect()
}

fn check_lease(
    record: &LeaseRecord,
    revision_times: &RevisionTimes,
    log: &CommittedLog,
) -> Result<(), String> {
    let deletion =
        log.events().iter().find(|event| event.key == record.key && event.serial.is_none());
    let Some((deletion, deleted_at)) =
        deletion.and_then(|event| Some((event, revision_times.first_seen(event.modified)?)))
    else {
        return Ok(());
    };
    let last_renewal = record.renewed.iter().max().copied().unwrap_or(0);
    let valid_until = (last_renewal + record.ttl).min(record.revoked.unwrap_or(Micros::MAX));
    if deleted_at + TOLERANCE >= valid_until {
        return Ok(());
    }
    Err(format!(
        "{}: the lease of {} was renewed at {last_renewal} µs for {} µs, but its key was deleted at \
         revision {}, seen at {deleted_at} µs, {} µs too early",
        record.client,
        record.key,
        record.ttl,
        deletion.modified,
        valid_until - deleted_at
    ))
}

/// The time at which any client first observed each revision: an upper bound on its commit time.
struct RevisionTimes(Vec<(Micros, u64)>);

impl RevisionTimes {
    fn new(history: &ClientHistory) -> Self {
        let from_responses =
            history.ops.iter().filter_map(|op| Some((op.completed, op.outcome.revision()?)));
        let from_watches =
            history.watches.iter().flat_map(|record| record.arrivals.iter().copied());
        let mut observations: Vec<_> = from_responses.chain(from_watches).collect();
        observations.sort_unstable();
        let mut newest = 0;
        observations.retain(|(_, revision)| {
            let is_newer = *revision > newest;
            newest = newest.max(*revision);
            is_newer
        });
        Self(observations)
    }

    fn first_seen(&self, revision: u64) -> Option<Micros> {
        let index = self.0.partition_point(|(_, known)| *known < revision);
        self.0.get(index).map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::committed_log::tests::event;
    use crate::history::WatchRecord;

    #[test]
    fn detects_early_expiry() {
        let log = CommittedLog::new(vec![event("l", 1, 5), event("l", None, 6)]).unwrap();
        let violation_count = |gone_at, revoked| {
            let lease = LeaseRecord {
                client: "c".into(),
                key: "l".into(),
                ttl: 2_000_000,
                renewed: vec![0, 1_000_000],
                revoked,
            };
            let arrivals = vec![(gone_at, 6)];
            let watches = vec![WatchRecord { arrivals, ..WatchRecord::default() }];
            let history =
                ClientHistory { leases: vec![lease], watches, ..ClientHistory::default() };
            check(&history, &log).len()
        };
        assert_eq!(violation_count(2_900_000, None), 1);
        assert_eq!(violation_count(3_000_000, None), 0);
        assert_eq!(violation_count(2_900_000, Some(2_800_000)), 0);
    }
}

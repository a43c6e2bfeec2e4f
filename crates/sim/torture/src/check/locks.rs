//! Checks mutual exclusion and fencing of locks.

use std::collections::BTreeMap;

use crate::committed_log::CommittedLog;
use crate::history::LockRecord;

pub(crate) fn check(held: &[LockRecord], log: &CommittedLog) -> Vec<String> {
    let mut locks: BTreeMap<&str, Vec<&LockRecord>> = BTreeMap::new();
    held.iter().for_each(|held| locks.entry(&held.lock).or_default().push(held));
    locks
        .into_values()
        .flat_map(|held| [check_exclusion(held.clone()), check_fencing(&held, log)])
        .flatten()
        .collect()
}

fn check_exclusion(mut held: Vec<&LockRecord>) -> Option<String> {
    // Skip clients whose lease may have expired before their lock call returned. They could never
    // assume that they held the lock.
    held.retain(|held| held.from < held.until);
    held.sort_unstable_by_key(|held| held.from);
    let pair = held
        .windows(2)
        .find(|pair| pair[0].until > pair[1].from || pair[0].token >= pair[1].token)?;
    let describe = |held: &LockRecord| {
        format!("{} from {} to {} µs with token {}", held.client, held.from, held.until, held.token)
    };
    Some(format!("{} was held by {} and by {}", pair[0].lock, describe(pair[0]), describe(pair[1])))
}

/// Checks that no guarded write commits after one with a higher fencing token.
fn check_fencing(held: &[&LockRecord], log: &CommittedLog) -> Option<String> {
    let writes =
        held.iter().flat_map(|held| held.guarded.iter().map(move |serial| (*serial, held)));
    let mut applied: Vec<_> =
        writes.filter_map(|(serial, held)| Some((log.revision_of(serial)?, held))).collect();
    applied.sort_unstable_by_key(|(revision, _)| *revision);
    let pair = applied.windows(2).find(|pair| pair[0].1.token > pair[1].1.token)?;
    Some(format!(
        "{}: {} wrote at revision {} with token {}, after {} did with {}",
        pair[1].1.lock,
        pair[1].1.client,
        pair[1].0,
        pair[1].1.token,
        pair[0].1.client,
        pair[0].1.token
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::committed_log::tests::event;

    fn lock_record(token: u64, from: u64, until: u64, guarded: u64) -> LockRecord {
        let (client, lock) = (format!("c{token}"), "l".into());
        LockRecord { client, lock, token, from, until, guarded: vec![guarded] }
    }

    #[test]
    fn detects_overlap_and_stale_token() {
        let log = CommittedLog::new(vec![event("g", 1, 11), event("g", 2, 12)]).unwrap();
        let violation_count = |held: [LockRecord; 2]| check(&held, &log).len();
        assert_eq!(violation_count([lock_record(5, 0, 10, 1), lock_record(6, 10, 20, 2)]), 0);
        assert_eq!(
            violation_count([lock_record(5, 0, 11, 1), lock_record(6, 10, 20, 2)]),
            1,
            "both hold it"
        );
        assert_eq!(
            violation_count([lock_record(5, 0, 10, 2), lock_record(6, 10, 20, 1)]),
            1,
            "the first wrote last"
        );
    }
}

//! Checks that each watcher received every event in its range once, in order, and in whole
//! revisions.

use crate::committed_log::CommittedLog;
use crate::history::{KeyVersion, WatchRecord};

pub(crate) fn check(records: &[WatchRecord], log: &CommittedLog) -> Vec<String> {
    records.iter().filter_map(|record| check_watcher(record, log).err()).collect()
}

fn check_watcher(record: &WatchRecord, log: &CommittedLog) -> Result<(), String> {
    let name = &record.client;
    let last_revision = log.events().last().map_or(0, |event| event.modified);
    let is_in_range = |event: &&KeyVersion| {
        let (from, range_end) = &record.range;
        (record.from..=last_revision).contains(&event.modified)
            && event.key >= *from
            && event.key < *range_end
    };
    let mut expected = log.events().iter().filter(is_in_range);
    for (index, event) in
        record.events.iter().filter(|event| event.modified <= last_revision).enumerate()
    {
        match expected.next() {
            Some(expected) if expected == event => (),
            Some(expected) => {
                return Err(format!("{name}: event {index} is {event:?}, not {expected:?}"));
            }
            None => return Err(format!("{name}: event {index}, {event:?}, never happened")),
        }
    }
    if let Some(missing) = expected.next() {
        return Err(format!("{name}: {missing:?} was never delivered"));
    }
    if let Some(pair) = record.arrivals.windows(2).find(|pair| pair[1].1 <= pair[0].1) {
        return Err(format!(
            "{name}: a batch ends with revision {}, the next with {}",
            pair[0].1, pair[1].1
        ));
    }
    let early_bookmark = record.bookmarks.iter().find(|(revision, count)| {
        record.events.get(*count).is_some_and(|event| event.modified <= *revision)
    });
    match early_bookmark {
        Some((revision, count)) => Err(format!(
            "{name}: a progress notification for revision {revision} was followed by {:?}",
            record.events[*count]
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::committed_log::tests::event;

    fn violation_count(change: impl FnOnce(&mut WatchRecord)) -> usize {
        let events =
            vec![event("a", 1, 5), event("b", 2, 6), event("z", 3, 7), event("a", None, 8)];
        let log = CommittedLog::new(events.clone()).unwrap();
        let mut record = WatchRecord {
            range: ("a".into(), "c".into()),
            from: 5,
            events: events.into_iter().filter(|event| event.key != "z").collect(),
            arrivals: vec![(0, 6), (1, 8)],
            bookmarks: vec![(7, 2)],
            ..WatchRecord::default()
        };
        change(&mut record);
        check(&[record], &log).len()
    }

    #[test]
    fn detects_lost_repeated_and_reordered_events() {
        assert_eq!(violation_count(|_| ()), 0);
        assert_eq!(violation_count(|record| drop(record.events.remove(1))), 1, "lost");
        assert_eq!(violation_count(|record| drop(record.events.pop())), 1, "lost at the end");
        assert_eq!(violation_count(|record| record.events.insert(1, event("a", 1, 5))), 1, "twice");
        assert_eq!(violation_count(|record| record.events.swap(0, 1)), 1, "order");
        assert_eq!(violation_count(|record| record.from = 6), 1, "too old");
    }

    #[test]
    fn detects_split_revision_and_early_bookmark() {
        assert_eq!(violation_count(|record| record.arrivals = vec![(0, 6), (1, 6)]), 1);
        assert_eq!(violation_count(|record| record.bookmarks = vec![(8, 2)]), 1);
    }
}

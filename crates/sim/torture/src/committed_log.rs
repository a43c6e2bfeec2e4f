//! A round's committed events, read from a member. The checks use them as ground truth.

use std::collections::BTreeMap;

use crate::history::{INTERNAL_SERIAL, KeyVersion, Serial};

/// All events of a range of revisions, in order. Keys written before that range are unknown.
#[derive(Clone, Debug)]
pub(crate) struct CommittedLog {
    events: Vec<KeyVersion>,
    by_key: BTreeMap<String, Vec<usize>>,
    by_serial: BTreeMap<Serial, u64>,
}

impl CommittedLog {
    /// Indexes the events. Fails if they are out of order or a write was applied twice.
    pub(crate) fn new(events: Vec<KeyVersion>) -> Result<Self, String> {
        let mut by_key: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        let mut by_serial = BTreeMap::new();
        let mut newest = 0;
        for (index, event) in events.iter().enumerate() {
            if event.modified < newest {
                return Err(format!("revision {} comes after {newest}", event.modified));
            }
            newest = event.modified;
            by_key.entry(event.key.clone()).or_default().push(index);
            let Some(serial) = event.serial.filter(|serial| *serial != INTERNAL_SERIAL) else {
                continue;
            };
            let first = *by_serial.entry(serial).or_insert(event.modified);
            if first != event.modified {
                return Err(format!("write {serial} was applied twice, at {first} and {newest}"));
            }
        }
        Ok(Self { events, by_key, by_serial })
    }

    pub(crate) fn events(&self) -> &[KeyVersion] {
        &self.events
    }

    pub(crate) fn events_at(&self, revision: u64) -> &[KeyVersion] {
        let from = self.events.partition_point(|event| event.modified < revision);
        let len = self.events[from..].partition_point(|event| event.modified == revision);
        &self.events[from..from + len]
    }

    /// Returns the key's version at `revision`, or `None` if it was absent.
    pub(crate) fn get_at(&self, key: &str, revision: u64) -> Option<&KeyVersion> {
        let indexes = self.by_key.get(key)?;
        let versions_until_revision =
            indexes.partition_point(|index| self.events[*index].modified <= revision);
        let last = &self.events[*indexes.get(versions_until_revision.checked_sub(1)?)?];
        last.serial.is_some().then_some(last)
    }

    /// Returns the versions at `revision` of all keys with `prefix`.
    pub(crate) fn prefix_at(&self, prefix: &str, revision: u64) -> Vec<&KeyVersion> {
        let from = self.by_key.range(prefix.to_owned()..);
        let keys = from.map(|(key, _)| key).take_while(|key| key.starts_with(prefix));
        keys.filter_map(|key| self.get_at(key, revision)).collect()
    }

    /// Returns the revision at which a write was applied.
    pub(crate) fn revision_of(&self, serial: Serial) -> Option<u64> {
        self.by_serial.get(&serial).copied()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a put event, or a deletion if `serial` is `None`.
    pub(crate) fn event(key: &str, serial: impl Into<Option<u64>>, revision: u64) -> KeyVersion {
        let serial = serial.into();
        let (created, version) = if serial.is_some() { (revision, 1) } else { (0, 0) };
        KeyVersion { key: key.into(), serial, created, modified: revision, version }
    }

    #[test]
    fn reads_keys_at_revision() {
        let events = vec![event("a", 1, 5), event("b", 1, 5), event("a", None, 7)];
        let log = CommittedLog::new(events).unwrap();
        let serial = |key, revision| log.get_at(key, revision).and_then(|version| version.serial);
        assert_eq!([serial("a", 4), serial("a", 6), serial("a", 7)], [None, Some(1), None]);
        assert_eq!(log.prefix_at("", 6).len(), 2);
        assert_eq!((log.events_at(5).len(), log.events_at(6).len()), (2, 0));
    }

    #[test]
    fn rejects_duplicate_write() {
        assert!(CommittedLog::new(vec![event("a", 1, 5), event("a", 1, 6)]).is_err());
    }
}

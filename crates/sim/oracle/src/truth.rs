//! The ground truth of the clients' keys: each revision as applied by the first member to reach it.
//!
//! The oracles read these events directly from the members, and compare every later report of a
//! revision with them. Watch batches can supply the same events, which lets tests run the oracles
//! without a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_base::{LeaseId, Revision};
use synod_keyspace::Event;
use synod_record::{Key, KeyRead, Serial, decode_serial, parse_key};

/// The key changes of one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RevisionChange {
    pub(crate) revision: Revision,
    /// Sorted by key.
    pub(crate) events: Vec<KeyChange>,
}

/// One revision's change to one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyChange {
    pub(crate) key: Key,
    /// The write that the new value comes from; `None` for a deletion.
    pub(crate) serial: Option<Serial>,
    /// The revision that created the key; zero in a deletion.
    pub(crate) create_revision: Revision,
    /// The lease that the key is attached to.
    pub(crate) lease: Option<LeaseId>,
}

impl RevisionChange {
    /// Decodes the events of one revision, skipping keys that clients do not use.
    pub(crate) fn from_events(revision: Revision, events: &[Arc<Event>]) -> Self {
        let mut events: Vec<KeyChange> =
            events.iter().filter_map(|event| decode_event(event)).collect();
        events.sort_unstable_by_key(|event| event.key);
        Self { revision, events }
    }
}

fn decode_event(event: &Event) -> Option<KeyChange> {
    let key = parse_key(&event.kv.key)?;
    if event.kv.is_tombstone() {
        return Some(KeyChange { key, serial: None, create_revision: Revision::ZERO, lease: None });
    }
    // An undecodable value gets an unused serial, which the serial oracle reports.
    let serial = Some(decode_serial(&event.kv.value).unwrap_or(Serial::MAX));
    Some(KeyChange {
        key,
        serial,
        create_revision: event.kv.create_revision,
        lease: event.kv.lease,
    })
}

/// The clients' keys over all revisions.
#[derive(Debug, Default)]
pub(crate) struct GroundTruth {
    /// Starts at revision 2; `None` for an unknown revision.
    changes: Vec<Option<RevisionChange>>,
    versions: BTreeMap<Key, Vec<(Revision, KeyChange)>>,
    /// The first revision that holds each serial.
    written: BTreeMap<Serial, Revision>,
    /// Ranges of revisions that were compacted before they were observed.
    gaps: Vec<(Revision, Revision)>,
    /// Whether members are observed directly, so that no client can know a newer revision.
    is_authoritative: bool,
}

impl GroundTruth {
    /// Returns the newest known revision. A keyspace starts at 1, without an event.
    pub(crate) fn newest(&self) -> Revision {
        Revision::new(self.changes.len() as u64 + 1)
    }

    pub(crate) fn set_authoritative(&mut self) {
        self.is_authoritative = true;
    }

    /// Returns whether no client can know a revision beyond the newest.
    pub(crate) fn is_authoritative(&self) -> bool {
        self.is_authoritative
    }

    /// Appends the next revision.
    pub(crate) fn push(&mut self, change: RevisionChange) {
        debug_assert_eq!(change.revision, self.newest().next());
        for event in &change.events {
            self.versions.entry(event.key).or_default().push((change.revision, *event));
            if let Some(serial) = event.serial {
                self.written.entry(serial).or_insert(change.revision);
            }
        }
        self.changes.push(Some(change));
    }

    /// Jumps to the state `live` at `revision`, and marks the skipped revisions as unknown.
    pub(crate) fn skip_to(&mut self, revision: Revision, live: &[KeyRead]) {
        let newest = self.newest();
        self.gaps.push((newest.next(), revision));
        for (key, versions) in &mut self.versions {
            let is_live = versions.last().is_some_and(|(_, event)| event.serial.is_some());
            if is_live && !live.iter().any(|read| read.key == *key) {
                let deletion = KeyChange {
                    key: *key,
                    serial: None,
                    create_revision: Revision::ZERO,
                    lease: None,
                };
                versions.push((revision, deletion));
            }
        }
        for read in live.iter().filter(|read| read.mod_revision > newest) {
            let (key, serial, create_revision) =
                (read.key, Some(read.serial), read.create_revision);
            let event = KeyChange { key, serial, create_revision, lease: None };
            self.versions.entry(key).or_default().push((read.mod_revision, event));
            self.written.entry(read.serial).or_insert(read.mod_revision);
        }
        while self.newest() < revision {
            self.changes.push(None);
        }
    }

    /// Returns the first revision that holds this serial.
    pub(crate) fn written_at(&self, serial: Serial) -> Option<Revision> {
        self.written.get(&serial).copied()
    }

    /// Returns the changes of a revision, if known.
    pub(crate) fn change(&self, revision: Revision) -> Option<&RevisionChange> {
        let index = usize::try_from(revision.get().checked_sub(2)?).ok()?;
        self.changes.get(index)?.as_ref()
    }

    /// Returns whether the state at a revision is known.
    pub(crate) fn is_known(&self, revision: Revision) -> bool {
        revision <= self.newest()
            && !self.gaps.iter().any(|(from, until)| (*from..*until).contains(&revision))
    }

    /// Returns whether a later revision was compacted before it was observed.
    pub(crate) fn has_gap_after(&self, revision: Revision) -> bool {
        self.gaps.last().is_some_and(|(_, until)| *until > revision)
    }

    /// Returns a key's version at a known revision, or `None` if the key was absent.
    pub(crate) fn get(&self, key: Key, revision: Revision) -> Option<KeyRead> {
        let (mod_revision, event) = self.version(key, revision)?;
        Some(KeyRead {
            key,
            serial: event.serial?,
            mod_revision,
            create_revision: event.create_revision,
        })
    }

    /// Returns the newest version of a key at or before a revision, including deletions.
    pub(crate) fn version(&self, key: Key, revision: Revision) -> Option<(Revision, KeyChange)> {
        let versions = self.versions.get(&key)?;
        let after = versions.partition_point(|(mod_revision, _)| *mod_revision <= revision);
        versions[..after].last().copied()
    }

    /// Returns all keys at a known revision, in ascending order.
    pub(crate) fn keys_at(&self, revision: Revision) -> impl Iterator<Item = KeyRead> {
        self.versions.keys().filter_map(move |key| self.get(*key, revision))
    }
}

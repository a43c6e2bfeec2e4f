//! What truly happened to the clients' keys: each revision, as the first member applied it.
//!
//! The simulator may look where clients cannot. When a member's state reaches a revision that none
//! had reached, its events are written down here; from then on everything that anybody says of that
//! revision is compared with this. A watcher's batches teach the same, which is how the oracles are
//! tested without a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_base::{LeaseId, Revision};
use synod_keyspace::Event;
use synod_record::{Key, KeyRead, Serial, decode_serial, parse_key};

/// One revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RevisionChange {
    pub(crate) revision: Revision,
    /// In order of key.
    pub(crate) events: Vec<KeyChange>,
}

/// What a revision did to one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyChange {
    pub(crate) key: Key,
    /// The write that the new value comes from; `None` for a deletion.
    pub(crate) serial: Option<Serial>,
    /// The revision that created the key; zero in a deletion.
    pub(crate) created: Revision,
    /// The lease that the key is attached to.
    pub(crate) lease: Option<LeaseId>,
}

impl RevisionChange {
    /// From the events of one revision. Keys and values that no client writes are passed over.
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
        return Some(KeyChange { key, serial: None, created: Revision::ZERO, lease: None });
    }
    // A value that nobody wrote gets a serial that nobody has: the serial oracle objects.
    let serial = Some(decode_serial(&event.kv.value).unwrap_or(Serial::MAX));
    Some(KeyChange { key, serial, created: event.kv.create_revision, lease: event.kv.lease })
}

/// The clients' keys over all revisions.
#[derive(Debug, Default)]
pub(crate) struct GroundTruth {
    /// Revision 2 first; `None` where it is not known.
    changes: Vec<Option<RevisionChange>>,
    versions: BTreeMap<Key, Vec<(Revision, KeyChange)>>,
    /// Where each serial was written first.
    written: BTreeMap<Serial, Revision>,
    /// Revisions were lost to compaction before anyone looked: states in between are not known.
    gaps: Vec<(Revision, Revision)>,
    /// Members are looked at: nobody can know of a revision that is not written down here.
    is_authoritative: bool,
}

impl GroundTruth {
    /// The newest revision known. A keyspace is born at 1, without an event.
    pub(crate) fn newest(&self) -> Revision {
        Revision::new(self.changes.len() as u64 + 1)
    }

    /// Members are looked at from now on.
    pub(crate) fn set_authoritative(&mut self) {
        self.is_authoritative = true;
    }

    /// Whether nobody can know of revisions that are not known here.
    pub(crate) fn is_authoritative(&self) -> bool {
        self.is_authoritative
    }

    /// Writes down the revision after the newest.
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

    /// The state at `revision` is known, and nothing of what lies between it and the newest.
    pub(crate) fn skip_to(&mut self, revision: Revision, live: &[KeyRead]) {
        let newest = self.newest();
        self.gaps.push((newest.next(), revision));
        for (key, versions) in &mut self.versions {
            let is_live = versions.last().is_some_and(|(_, event)| event.serial.is_some());
            if is_live && !live.iter().any(|read| read.key == *key) {
                let gone =
                    KeyChange { key: *key, serial: None, created: Revision::ZERO, lease: None };
                versions.push((revision, gone));
            }
        }
        for read in live.iter().filter(|read| read.mod_revision > newest) {
            let (key, serial, created) = (read.key, Some(read.serial), read.create_revision);
            let event = KeyChange { key, serial, created, lease: None };
            self.versions.entry(key).or_default().push((read.mod_revision, event));
            self.written.entry(read.serial).or_insert(read.mod_revision);
        }
        while self.newest() < revision {
            self.changes.push(None);
        }
    }

    /// The first revision that holds this serial.
    pub(crate) fn written_at(&self, serial: Serial) -> Option<Revision> {
        self.written.get(&serial).copied()
    }

    /// What happened at a revision, if it is known.
    pub(crate) fn change(&self, revision: Revision) -> Option<&RevisionChange> {
        let index = usize::try_from(revision.get().checked_sub(2)?).ok()?;
        self.changes.get(index)?.as_ref()
    }

    /// Whether the state at a revision is known.
    pub(crate) fn knows(&self, revision: Revision) -> bool {
        revision <= self.newest()
            && !self.gaps.iter().any(|(from, until)| (*from..*until).contains(&revision))
    }

    /// Whether a revision after this one was lost to compaction before anyone looked.
    pub(crate) fn has_gap_after(&self, revision: Revision) -> bool {
        self.gaps.last().is_some_and(|(_, until)| *until > revision)
    }

    /// What a key was at a revision, which must be known; `None` if it was not there.
    pub(crate) fn get(&self, key: Key, revision: Revision) -> Option<KeyRead> {
        let (at, event) = self.version(key, revision)?;
        Some(KeyRead {
            key,
            serial: event.serial?,
            mod_revision: at,
            create_revision: event.created,
        })
    }

    /// The newest version of a key at or before a revision, deletions included.
    pub(crate) fn version(&self, key: Key, revision: Revision) -> Option<(Revision, KeyChange)> {
        let versions = self.versions.get(&key)?;
        let after = versions.partition_point(|(at, _)| *at <= revision);
        versions[..after].last().copied()
    }

    /// All keys at a revision, which must be known, ascending.
    pub(crate) fn state(&self, revision: Revision) -> impl Iterator<Item = KeyRead> {
        self.versions.keys().filter_map(move |key| self.get(*key, revision))
    }
}

//! Tracks the last known revision of each target key, to detect writes by other clients.

use std::cell::RefCell;
use std::collections::HashMap;

use synod_store::{Bytes, Compare, CompareOp, KeyCheck, KeyRange, KeyValue, Revision, SYNOD};

/// Maps each key's checksum to its mod revision. A key without an entry is expected not to exist.
#[derive(Default)]
pub(crate) struct KnownRevisions(RefCell<HashMap<u64, Revision>>);

/// Marks a write whose outcome is unknown.
const UNKNOWN: Revision = Revision::ZERO;

impl KnownRevisions {
    /// Returns whether `kv` has the recorded revision, or the recorded revision is unknown.
    pub(crate) fn is_unchanged(&self, kv: &KeyValue) -> bool {
        let known = self.0.borrow().get(&checksum(&kv.key)).copied();
        known.is_some_and(|known| known == UNKNOWN || known == kv.mod_revision)
    }

    /// Records a key's current state. `None` means that it does not exist.
    pub(crate) fn record_state(&self, key: &Bytes, kv: Option<&KeyValue>) {
        match kv {
            Some(kv) => self.record_write(key, kv.mod_revision),
            None => drop(self.0.borrow_mut().remove(&checksum(key))),
        }
    }

    pub(crate) fn record_write(&self, key: &Bytes, revision: Revision) {
        self.0.borrow_mut().insert(checksum(key), revision);
    }

    /// Records that `key` is about to be written.
    pub(crate) fn record_pending_write(&self, key: &Bytes) {
        self.record_write(key, UNKNOWN);
    }

    /// Returns a compare that holds if no other client has written `key`, or `None` if its revision
    /// is unknown.
    pub(crate) fn condition(&self, key: &Bytes) -> Option<Compare> {
        let check = match self.0.borrow().get(&checksum(key)) {
            None => KeyCheck::Absent,
            Some(&UNKNOWN) => return None,
            Some(revision) => KeyCheck::ModRevision(CompareOp::Equal, *revision),
        };
        Some(Compare { keyspace: SYNOD, range: KeyRange::Key(key.clone()), check })
    }
}

fn checksum(key: &Bytes) -> u64 {
    synod_base::checksum(0, key)
}

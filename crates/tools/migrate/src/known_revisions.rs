//! How the target's keys were when they were read or written last, so that it shows when somebody else
//! writes them.

use std::cell::RefCell;
use std::collections::HashMap;

use synod_store::{Bytes, Compare, CompareOp, KeyCheck, KeyRange, KeyValue, Revision, SYNOD};

/// The revision that wrote each key, by the key's checksum. Those that are not here are not there.
#[derive(Default)]
pub(crate) struct KnownRevisions(RefCell<HashMap<u64, Revision>>);

/// Stands for a write whose answer is not known.
const UNKNOWN: Revision = Revision::ZERO;

impl KnownRevisions {
    /// Whether the key is as it was, as far as is known.
    pub(crate) fn is_unchanged(&self, kv: &KeyValue) -> bool {
        let known = self.0.borrow().get(&checksum(&kv.key)).copied();
        known.is_some_and(|known| known == UNKNOWN || known == kv.mod_revision)
    }

    /// The key was found like this.
    pub(crate) fn record_state(&self, key: &Bytes, kv: Option<&KeyValue>) {
        match kv {
            Some(kv) => self.record_write(key, kv.mod_revision),
            None => drop(self.0.borrow_mut().remove(&checksum(key))),
        }
    }

    /// The key was written at this revision.
    pub(crate) fn record_write(&self, key: &Bytes, revision: Revision) {
        self.0.borrow_mut().insert(checksum(key), revision);
    }

    /// The key is about to be written.
    pub(crate) fn record_pending_write(&self, key: &Bytes) {
        self.record_write(key, UNKNOWN);
    }

    /// Holds if nobody else has written the key. `None` where that can't be told.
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

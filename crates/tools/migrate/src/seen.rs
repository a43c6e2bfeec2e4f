//! How the target's keys were when they were read or written last, so that it shows when somebody else
//! writes them.

use std::cell::RefCell;
use std::collections::HashMap;

use synod_store::{Bytes, Compare, CompareOp, KeyCheck, KeyRange, KeyValue, Revision, SYNOD};

/// The revision that wrote each key, by the key's checksum. Those that are not here are not there.
#[derive(Default)]
pub(crate) struct Seen(RefCell<HashMap<u64, Revision>>);

/// Stands for a write whose answer is not known.
const UNKNOWN: Revision = Revision::ZERO;

impl Seen {
    /// Whether the key is as it was, as far as is known.
    pub(crate) fn is_same(&self, kv: &KeyValue) -> bool {
        let seen = self.0.borrow().get(&checksum(&kv.key)).copied();
        seen.is_some_and(|seen| seen == UNKNOWN || seen == kv.mod_revision)
    }

    /// The key was found like this.
    pub(crate) fn found(&self, key: &Bytes, kv: Option<&KeyValue>) {
        match kv {
            Some(kv) => self.wrote(key, kv.mod_revision),
            None => drop(self.0.borrow_mut().remove(&checksum(key))),
        }
    }

    /// The key was written at this revision.
    pub(crate) fn wrote(&self, key: &Bytes, at: Revision) {
        self.0.borrow_mut().insert(checksum(key), at);
    }

    /// The key is about to be written.
    pub(crate) fn writes(&self, key: &Bytes) {
        self.wrote(key, UNKNOWN);
    }

    /// Holds if nobody else has written the key. `None` where that can't be told.
    pub(crate) fn condition(&self, key: &Bytes) -> Option<Compare> {
        let check = match self.0.borrow().get(&checksum(key)) {
            None => KeyCheck::Absent,
            Some(&UNKNOWN) => return None,
            Some(at) => KeyCheck::ModRevision(CompareOp::Equal, *at),
        };
        Some(Compare { keyspace: SYNOD, range: KeyRange::Key(key.clone()), check })
    }
}

fn checksum(key: &Bytes) -> u64 {
    synod_base::checksum(0, key)
}

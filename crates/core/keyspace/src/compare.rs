//! Evaluation of transaction conditions.

use core::cmp;

use crate::keyspace::Keyspace;
use crate::{Compare, CompareOp, KeyCheck, KeyRange, KeyValue};

impl Compare {
    /// Evaluates the condition. `keyspace` must be the one that `self.keyspace` names.
    pub(crate) fn holds(&self, keyspace: &Keyspace) -> bool {
        if let KeyRange::Key(key) = &self.range {
            return self.check.holds(keyspace.index.newest(key).map(|kv| &**kv));
        }
        let mut found = keyspace.index.live(&self.range).peekable();
        if found.peek().is_none() {
            return self.check.holds(None);
        }
        found.all(|kv| self.check.holds(Some(kv)))
    }
}

impl KeyCheck {
    /// Evaluates the check on one key. A missing key has no value, and its other fields are zero.
    fn holds(&self, kv: Option<&KeyValue>) -> bool {
        match self {
            Self::Absent => kv.is_none(),
            Self::CreateRevision(op, expected) => {
                op.holds(kv.map(|kv| kv.create_revision).unwrap_or_default().cmp(expected))
            }
            Self::Lease(op, expected) => {
                let lease = kv.and_then(|kv| kv.lease).map_or(0, synod_base::LeaseId::get);
                op.holds(lease.cmp(expected))
            }
            Self::ModRevision(op, expected) => {
                op.holds(kv.map(|kv| kv.mod_revision).unwrap_or_default().cmp(expected))
            }
            Self::Value(op, expected) => kv.is_some_and(|kv| op.holds(kv.value.cmp(expected))),
            Self::Version(op, expected) => op.holds(kv.map_or(0, |kv| kv.version).cmp(expected)),
        }
    }
}

impl CompareOp {
    fn holds(self, actual: cmp::Ordering) -> bool {
        match self {
            Self::Equal => actual.is_eq(),
            Self::Greater => actual.is_gt(),
            Self::Less => actual.is_lt(),
            Self::NotEqual => actual.is_ne(),
        }
    }
}

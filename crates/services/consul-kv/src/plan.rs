//! Evaluates operations against a view, and builds the store transaction for their net effect.

use std::collections::{BTreeMap, BTreeSet};

use synod_controller::CorruptValueError;
use synod_store::{
    Bytes, Compare, CompareOp, KeyCheck, KeyRange, KeyspaceId, LeaseAttachment, LeaseChange,
    OnExpiry, Op, Put, Txn,
};
use tokio::time::Instant;

use crate::entry::{FINGERPRINT_LEN, KvEntry, KvValue};
use crate::keys::{self, ENTRIES, FORMAT, KEY_TOMBSTONES, LOCKS, TREE_TOMBSTONES, join};
use crate::op::{KvAction, KvFailure, KvOp, KvOutcome};
use crate::session::{LOCK_DELAY_MAX, SessionBehavior, SessionId};
use crate::view::{KvView, with_prefix};

/// Stands for the transaction's revision in results, until it is known.
pub(crate) const PENDING: u64 = u64::MAX;

/// Returns the outcome of `ops`, and a transaction that commits it if what they read is unchanged.
/// The transaction is empty if they fail or change nothing.
pub(crate) fn plan(
    view: &KvView,
    keyspace: KeyspaceId,
    ops: &[KvOp],
    now: Instant,
) -> (KvOutcome, Txn) {
    let mut planner = KvPlanner {
        view,
        keyspace,
        now,
        written: BTreeMap::new(),
        deleted_trees: BTreeSet::new(),
        compares: Vec::new(),
    };
    let (mut results, mut failures) = (Vec::new(), Vec::new());
    for (position, op) in ops.iter().enumerate() {
        match planner.evaluate(op) {
            Ok(entries) => results.extend(entries),
            Err(failure) => failures.push((position, failure)),
        }
    }
    if failures.is_empty() {
        (Ok(results), planner.finish())
    } else {
        (Err(failures), Txn::default())
    }
}

/// Returns a transaction that sets a key without a prior read. It fails if the key is locked.
pub(crate) fn set_unlocked(keyspace: KeyspaceId, key: &str, value: &KvValue) -> Txn {
    let (key, encoded) = (join(ENTRIES, key), value.encode(0));
    let compare = |check| Compare { keyspace, range: KeyRange::Key(key.clone()), check };
    let fingerprint = &encoded[..FINGERPRINT_LEN];
    let is_unchanged = vec![
        compare(KeyCheck::Value(CompareOp::Greater, fingerprint.into())),
        compare(KeyCheck::Value(CompareOp::Less, keys::prefix_end(fingerprint))),
    ];
    let put = unless(is_unchanged, Put::new(keyspace, key.clone(), encoded));
    Txn::new(vec![put]).when(compare(KeyCheck::Lease(CompareOp::Equal, 0)))
}

struct KvPlanner<'a> {
    view: &'a KvView,
    keyspace: KeyspaceId,
    now: Instant,
    /// The keys written so far, which override `deleted_trees`. `None` is a deletion.
    written: BTreeMap<String, Option<KvEntry>>,
    deleted_trees: BTreeSet<&'a str>,
    compares: Vec<Compare>,
}

impl<'a> KvPlanner<'a> {
    fn evaluate(&mut self, op: &'a KvOp) -> Result<Vec<KvEntry>, KvFailure> {
        use KvAction as A;
        let key = &*op.key;
        let is_tree = matches!(op.action, A::GetTree | A::DeleteTree);
        let old = if is_tree { None } else { self.read(key)? };
        let (index, lock_index, holder) = old
            .as_ref()
            .map_or((0, 0, None), |old| (old.modify_index, old.lock_index, old.session));
        let is_holder = |id: &str| holder.is_some() && holder == SessionId::parse(id);
        let conflict = |reason| Err(KvFailure::Conflict(reason));
        match (&op.action, old) {
            (A::Cas(_, expected), _) if *expected != index => {
                conflict(format!("failed to set key {key:?}, index is stale"))
            }
            (A::Set(new) | A::Cas(new, _), _) => self.write(key, new, 0, holder),
            (A::Lock(_, id) | A::Unlock(_, id), _) if id.is_empty() => {
                Err(KvFailure::Invalid("missing session".into()))
            }
            (A::Lock(new, id), _) if is_holder(id) => self.write(key, new, lock_index, holder),
            (A::Lock(new, id), _) => {
                let session = self.check_acquire(key, id)?;
                if holder.is_some() {
                    return conflict(format!("failed to lock key {key:?}, lock is already held"));
                }
                self.write(key, new, lock_index.saturating_add(1), Some(session))
            }
            (A::Unlock(new, id), _) if is_holder(id) => self.write(key, new, lock_index, None),
            (A::Unlock(..), _) => conflict(format!(
                "failed to unlock key {key:?}, lock isn't held, or is held by another session"
            )),
            (A::DeleteCas(expected), Some(_)) if *expected != index => {
                conflict(format!("failed to delete key {key:?}, index is stale"))
            }
            (A::Delete | A::DeleteCas(_), Some(_)) => {
                self.written.insert(key.into(), None);
                Ok(Vec::new())
            }
            (A::Delete | A::DeleteCas(_) | A::CheckNotExists, None) => Ok(Vec::new()),
            (A::DeleteTree, _) => {
                let inside =
                    self.written.iter_mut().filter(|(written, _)| written.starts_with(key));
                inside.for_each(|(_, entry)| *entry = None);
                self.deleted_trees.insert(key);
                self.require_unwritten(join(LOCKS, key));
                Ok(Vec::new())
            }
            (A::Get | A::GetOrEmpty, Some(old)) => Ok(vec![old]),
            (A::Get, None) => conflict(format!("key {key:?} doesn't exist")),
            (A::GetOrEmpty, None) => Ok(vec![KvEntry { key: key.into(), ..KvEntry::default() }]),
            (A::GetTree, _) => self.read_tree(key),
            (A::CheckIndex(_), None) => {
                conflict(format!("failed to check index, key {key:?} doesn't exist"))
            }
            (A::CheckIndex(expected), _) if *expected != index => conflict(format!(
                "failed index check for key {key:?}, current modify index {} != {expected}",
                index.min(self.view.revision + 1)
            )),
            (A::CheckSession(_), None) => {
                conflict(format!("failed to check session, key {key:?} doesn't exist"))
            }
            (A::CheckSession(id), _) if !(is_holder(id) || holder.is_none() && id.is_empty()) => {
                let holder = holder.map(|id| id.to_string()).unwrap_or_default();
                conflict(format!(
                    "failed session check for key {key:?}, current session {holder:?} != {id:?}"
                ))
            }
            (A::CheckIndex(_) | A::CheckSession(_), Some(old)) => Ok(vec![old.without_value()]),
            (A::CheckNotExists, Some(_)) => conflict(format!("key {key:?} exists")),
        }
    }

    /// Checks that the key is not in a lock delay, and that the session is live.
    fn check_acquire(&mut self, key: &str, id: &str) -> Result<SessionId, KvFailure> {
        if self.view.lock_delays.get(key).is_some_and(|delay| self.now < delay.until) {
            return Err(KvFailure::Conflict(format!(
                "failed to lock key {key:?} due to lock delay"
            )));
        }
        let Some((&id, session)) = self.view.session(id) else {
            return Err(KvFailure::Invalid(format!("invalid session {id:?}")));
        };
        let lock = KeyRange::Key(join(LOCKS, key));
        self.compares.push(keys::not_written_after(self.keyspace, lock, self.view.revision));
        self.compares.push(keys::written_at(self.keyspace, id.key(), session.modify_index));
        Ok(id)
    }

    fn is_in_deleted_tree(&self, key: &str) -> bool {
        self.deleted_trees.iter().any(|prefix| key.starts_with(prefix))
    }

    fn require_unwritten(&mut self, prefix: Bytes) {
        let range = KeyRange::prefix(prefix);
        self.compares.push(keys::not_written_after(self.keyspace, range, self.view.revision));
    }

    fn read(&mut self, key: &str) -> Result<Option<KvEntry>, KvFailure> {
        if let Some(entry) = self.written.get(key) {
            return Ok(entry.clone());
        }
        let stored = self.view.get(key)?;
        let index = stored.as_ref().map_or(0, |entry| entry.modify_index);
        let compare = keys::written_at(self.keyspace, join(ENTRIES, key), index);
        if !self.compares.contains(&compare) {
            self.compares.push(compare);
        }
        Ok(stored.filter(|_| !self.is_in_deleted_tree(key)))
    }

    fn read_tree(&mut self, prefix: &str) -> Result<Vec<KvEntry>, KvFailure> {
        // A compare cannot see a deleted key, so this covers every record that a deletion writes.
        for records in [ENTRIES, LOCKS, KEY_TOMBSTONES] {
            self.require_unwritten(join(records, prefix));
        }
        self.require_unwritten(TREE_TOMBSTONES.into());
        self.require_unwritten(keys::FLOOR.into());
        let mut entries = self.view.tree(prefix)?;
        entries.retain(|old| {
            !self.written.contains_key(&old.key) && !self.is_in_deleted_tree(&old.key)
        });
        entries.extend(with_prefix(&self.written, prefix).filter_map(|(_, entry)| entry.clone()));
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(entries)
    }

    fn write(
        &mut self,
        key: &str,
        new: &KvValue,
        lock_index: u64,
        session: Option<SessionId>,
    ) -> Result<Vec<KvEntry>, KvFailure> {
        let encoded = new.encode(lock_index);
        if let Some(same) =
            self.read(key)?.filter(|old| old.encoded == encoded && old.session == session)
        {
            return Ok(vec![same.without_value()]);
        }
        // The store writes a key once per revision, so deleting and setting it is an update.
        let create_index = self.view.get(key)?.map_or(PENDING, |stored| stored.create_index);
        let entry = KvEntry {
            key: key.into(),
            flags: new.flags,
            lock_index,
            session,
            create_index,
            modify_index: PENDING,
            encoded,
        };
        self.written.insert(key.into(), Some(entry.clone()));
        Ok(vec![entry.without_value()])
    }

    fn finish(self) -> Txn {
        let mut ops = Vec::new();
        for (key, entry) in &self.written {
            self.push_key_ops(key, entry.as_ref(), &mut ops);
        }
        for prefix in &self.deleted_trees {
            self.push_tree_ops(prefix, &mut ops);
        }
        Txn { compares: self.compares, ..Txn::new(ops) }
    }

    fn push_key_ops(&self, key: &str, entry: Option<&KvEntry>, ops: &mut Vec<Op>) {
        let put = |records, value: Bytes, lease| {
            Op::Put(Put { lease, ..Put::new(self.keyspace, join(records, key), value) })
        };
        let delete = |records| keys::delete(self.keyspace, KeyRange::Key(join(records, key)));
        let holder = entry.and_then(|entry| entry.session);
        let mut lease = if holder.is_some() { LeaseChange::Keep } else { LeaseChange::Clear };
        if holder != self.view.get(key).ok().flatten().and_then(|stored| stored.session) {
            if let Some((id, session)) = holder.and_then(|id| self.view.session(&id.to_string())) {
                let attach =
                    |on_expiry| LeaseChange::Set(LeaseAttachment { lease: id.0, on_expiry });
                let delay =
                    keys::encode_number(session.lock_delay.min(LOCK_DELAY_MAX).as_nanos() as u64);
                ops.push(put(LOCKS, delay.into(), attach(OnExpiry::Detach)));
                lease = attach(match session.behavior {
                    SessionBehavior::Release => OnExpiry::Detach,
                    SessionBehavior::Delete => OnExpiry::Delete,
                });
            } else {
                ops.push(delete(LOCKS));
            }
        }
        match entry {
            Some(entry) => ops.push(put(ENTRIES, entry.encoded.clone(), lease)),
            None => {
                ops.extend([delete(ENTRIES), put(KEY_TOMBSTONES, Bytes::from(&[FORMAT]), lease)]);
            }
        }
    }

    /// Deletes a tree, except for its lock delays and the keys that have their own operations.
    fn push_tree_ops(&self, prefix: &str, ops: &mut Vec<Op>) {
        let keyspace = self.keyspace;
        let mut delete_except = |records, kept: &BTreeSet<&String>| {
            let mut start = join(records, prefix);
            let end = keys::prefix_end(&start);
            for key in kept {
                ops.push(keys::delete(keyspace, KeyRange::Span(start, join(records, key))));
                start = format!("{records}{key}\0").into();
            }
            ops.push(keys::delete(keyspace, KeyRange::Span(start, end)));
        };
        let mut kept = with_prefix(&self.written, prefix).map(|(key, _)| key).collect();
        delete_except(ENTRIES, &kept);
        kept.extend(with_prefix(&self.view.lock_delays, prefix).map(|(key, _)| key));
        delete_except(LOCKS, &kept);
        let range = KeyRange::prefix(join(ENTRIES, prefix));
        let is_empty = vec![Compare { keyspace, range, check: KeyCheck::Absent }];
        ops.push(unless(is_empty, Put::new(keyspace, join(TREE_TOMBSTONES, prefix), &[FORMAT])));
    }
}

/// Like all compares, those of a nested transaction see the state before the outer one.
fn unless(compares: Vec<Compare>, put: Put) -> Op {
    Op::Txn(Txn { compares, then: Vec::new(), otherwise: vec![Op::Put(put)] })
}

impl From<CorruptValueError> for KvFailure {
    fn from(error: CorruptValueError) -> Self {
        Self::Invalid(error.to_string())
    }
}

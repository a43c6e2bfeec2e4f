//! Plans a transaction in full before its first write.
//!
//! All compares, including nested ones, are evaluated on the state before the transaction, which
//! fixes the path through its branches. Then every operation on that path is checked. Execution
//! cannot fail afterwards, so a rejected transaction has no effect.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId, Time};

use crate::check::suffixed_key;
use crate::event::weight;
use crate::history::EventHistory;
use crate::write_set::WriteSet;
use crate::{Error, KeySuffix, Keyspaces, LeaseChange, Op, Put, StoredRecord, Txn, ValueChange};

const COUNTER_DIGITS: usize = 10;
const REVISION_DIGITS: usize = 20;

/// The decisions along a transaction's path, in the order of execution.
#[derive(Debug, Default)]
pub(crate) struct TxnPlan {
    /// Whether the compares held, for each transaction on the path.
    pub(crate) succeeded: BranchDecisions,
    /// The keys of puts with a suffix.
    pub(crate) suffixed_keys: VecDeque<Bytes>,
    /// The next numbers of the counters used.
    pub(crate) counters: BTreeMap<(KeyspaceId, Bytes), u64>,
    /// The timestamp for appended records.
    pub(crate) now: Time,
    pub(crate) appended: Vec<StoredRecord>,
    /// Bytes that puts may add, by keyspace.
    key_growth: BTreeMap<KeyspaceId, u64>,
    /// Bytes of records that appends may add.
    record_growth: BTreeMap<KeyspaceId, u64>,
}

/// A list of booleans that stores the first 64 inline.
#[derive(Debug, Default)]
pub(crate) struct BranchDecisions {
    len: usize,
    inline_bits: u64,
    overflow: Vec<bool>,
}

impl BranchDecisions {
    fn push(&mut self, decision: bool) {
        if self.len < u64::BITS as usize {
            self.inline_bits |= u64::from(decision) << self.len;
        } else {
            self.overflow.push(decision);
        }
        self.len += 1;
    }

    /// Returns the decision at `txn_index` and increments the index.
    pub(crate) fn read_next(&self, txn_index: &mut usize) -> bool {
        assert!(*txn_index < self.len, "each transaction on the path was decided");
        let decision = match txn_index.checked_sub(u64::BITS as usize) {
            Some(rest) => self.overflow[rest],
            None => self.inline_bits >> *txn_index & 1 == 1,
        };
        *txn_index += 1;
        decision
    }
}

impl Keyspaces {
    /// Chooses the branches and checks their operations. `txn` must have passed stateless
    /// validation.
    pub(crate) fn plan(&self, txn: &Txn) -> Result<TxnPlan, Error> {
        self.check_keyspaces(txn)?;
        let mut plan = TxnPlan::default();
        self.choose_branches(txn, &mut plan);
        self.check_path(txn, &mut 0, &mut plan)?;
        if !plan.suffixed_keys.is_empty() {
            let mut keys = plan.suffixed_keys.iter();
            path_writes(txn, &mut 0, &plan.succeeded, &mut keys, &mut WriteSet::default())?;
        }
        self.check_quotas(&plan)?;
        Ok(plan)
    }

    /// Checks that every referenced keyspace exists, even in branches that are not taken.
    fn check_keyspaces(&self, txn: &Txn) -> Result<(), Error> {
        for compare in &txn.compares {
            self.keyspace(compare.keyspace)?;
        }
        for op in txn.then.iter().chain(&txn.otherwise) {
            match op {
                Op::Append(append) => self.keyspace(append.keyspace).map(drop)?,
                Op::Delete(delete) => self.keyspace(delete.keyspace).map(drop)?,
                Op::Put(put) => self.keyspace(put.keyspace).map(drop)?,
                Op::Range(range) => self.keyspace(range.keyspace).map(drop)?,
                Op::Txn(nested) => self.check_keyspaces(nested)?,
            }
        }
        Ok(())
    }

    fn choose_branches(&self, txn: &Txn, plan: &mut TxnPlan) {
        let succeeded = txn.compares.iter().all(|compare| {
            self.keyspace(compare.keyspace).is_ok_and(|keyspace| compare.holds(keyspace))
        });
        plan.succeeded.push(succeeded);
        for op in txn.branch(succeeded) {
            if let Op::Txn(nested) = op {
                self.choose_branches(nested, plan);
            }
        }
    }

    fn check_path(
        &self,
        txn: &Txn,
        txn_index: &mut usize,
        plan: &mut TxnPlan,
    ) -> Result<(), Error> {
        let succeeded = plan.succeeded.read_next(txn_index);
        for op in txn.branch(succeeded) {
            match op {
                Op::Append(append) => {
                    let planned = plan.record_growth.entry(append.keyspace).or_default();
                    self.keyspace(append.keyspace)?.streams.check(append, planned)?;
                }
                Op::Delete(_) => {}
                Op::Put(put) => self.check_put(put, plan)?,
                Op::Range(range) => self.keyspace(range.keyspace)?.check_range(range)?,
                Op::Txn(nested) => self.check_path(nested, txn_index, plan)?,
            }
        }
        Ok(())
    }

    fn check_put(&self, put: &Put, plan: &mut TxnPlan) -> Result<(), Error> {
        let keyspace = self.keyspace(put.keyspace)?;
        let resolved = put.suffix.map(|suffix| match suffix {
            KeySuffix::Counter => {
                suffixed_key(&put.key, self.next_counter_value(put, plan), COUNTER_DIGITS)
            }
            KeySuffix::Revision => {
                suffixed_key(&put.key, keyspace.pending_revision().get(), REVISION_DIGITS)
            }
        });
        let key = resolved.as_ref().unwrap_or(&put.key);
        if let LeaseChange::Set(attach) = put.lease {
            self.leases.get(attach.lease).ok_or(Error::LeaseNotFound(attach.lease))?;
        }
        let value_len = match &put.value {
            ValueChange::Set(value) => value.len(),
            ValueChange::Keep => keyspace.index.newest(key).ok_or(Error::KeyNotFound)?.value.len(),
        };
        if put.lease == LeaseChange::Keep {
            keyspace.index.newest(key).ok_or(Error::KeyNotFound)?;
        }
        if keyspace.quota_bytes > 0 {
            let growth = weight(key.len(), value_len) + EventHistory::base_cost();
            *plan.key_growth.entry(put.keyspace).or_default() += growth;
        }
        plan.suffixed_keys.extend(resolved);
        Ok(())
    }

    /// Reserves the next value of the counter that `put` uses.
    fn next_counter_value(&self, put: &Put, plan: &mut TxnPlan) -> u64 {
        let counter = (put.keyspace, put.key.clone());
        let stored = self.counters.get(&counter).copied();
        if stored.is_none() {
            // A counter is never removed, and counts as live bytes.
            let growth = weight(put.key.len(), 0);
            if !plan.counters.contains_key(&counter) {
                *plan.key_growth.entry(put.keyspace).or_default() += growth;
            }
        }
        let next = plan.counters.entry(counter).or_insert(stored.unwrap_or(0));
        let number = *next;
        *next = number.checked_add(1).expect("a counter stays below u64::MAX");
        number
    }

    fn check_quotas(&self, plan: &TxnPlan) -> Result<(), Error> {
        for (id, growth) in &plan.key_growth {
            let keyspace = self.keyspace(*id)?;
            let used = keyspace.used_bytes(self.config.feature_level);
            let quota = keyspace.quota_bytes;
            if quota > 0 && used + growth > quota {
                return Err(Error::QuotaExceeded { keyspace: *id, used, quota });
            }
        }
        Ok(())
    }
}

impl Txn {
    /// Returns the operations of the chosen branch.
    pub(crate) fn branch(&self, succeeded: bool) -> &[Op] {
        if succeeded { &self.then } else { &self.otherwise }
    }
}

/// Collects the writes on the path with their resolved keys; rejects a key written twice.
fn path_writes<'a>(
    txn: &Txn,
    txn_index: &mut usize,
    decisions: &BranchDecisions,
    keys: &mut impl Iterator<Item = &'a Bytes>,
    set: &mut WriteSet,
) -> Result<(), Error> {
    let succeeded = decisions.read_next(txn_index);
    for op in txn.branch(succeeded) {
        match op {
            Op::Delete(delete) => set.delete(delete.keyspace, &delete.range)?,
            Op::Put(put) if put.suffix.is_some() => {
                set.put(put.keyspace, keys.next().expect("one key per suffix"))?;
            }
            Op::Put(put) => set.put(put.keyspace, &put.key)?,
            Op::Append(_) | Op::Range(_) => {}
            Op::Txn(nested) => path_writes(nested, txn_index, decisions, keys, set)?,
        }
    }
    Ok(())
}

//! Execution of transactions. Once a transaction is planned, its writes cannot fail.

use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId, LogIndex, Time};

use crate::check::check_txn;
use crate::event::weight;
use crate::keyspaces::counter_digest_item;
use crate::plan::TxnPlan;
use crate::{
    ApplyEffects, CommandOutcome, DeleteRange, Error, Keyspaces, LeaseChange, Op, OpResponse, Put,
    Txn, TxnResponse, ValueChange,
};

impl Keyspaces {
    pub(crate) fn apply_txn(
        &mut self,
        index: LogIndex,
        now: Time,
        txn: &Txn,
    ) -> Result<ApplyEffects, Error> {
        check_txn(txn, &self.config.limits)?;
        let mut plan = self.plan(txn)?;
        for (counter, next) in core::mem::take(&mut plan.counters) {
            self.set_counter(&counter, next);
        }
        plan.now = now;
        let mut response = self.execute(index, txn, &mut 0, &mut plan);
        let changed = self.commit(now);
        response.changed.clone_from(&changed);
        let appended = plan.appended;
        Ok(ApplyEffects {
            outcome: CommandOutcome::Txn(response),
            changed,
            appended,
            ..ApplyEffects::default()
        })
    }

    /// Runs the branch that the plan chose. Only the outermost response sets `changed`, because
    /// nested transactions write the same revision.
    fn execute(
        &mut self,
        index: LogIndex,
        txn: &Txn,
        txn_index: &mut usize,
        plan: &mut TxnPlan,
    ) -> TxnResponse {
        let succeeded = plan.succeeded.read_next(txn_index);
        let ops = txn.branch(succeeded);
        let mut responses = Vec::with_capacity(ops.len());
        for op in ops {
            responses.push(match op {
                Op::Append(append) => {
                    let streams = &mut self.keyspace_mut(append.keyspace).streams;
                    streams.append(append, plan.now, &mut plan.appended)
                }
                Op::Delete(delete) => self.execute_delete(index, delete),
                Op::Put(put) => self.execute_put(index, put, plan),
                Op::Range(range) => {
                    OpResponse::Range(self.keyspace_mut(range.keyspace).range(range))
                }
                Op::Txn(nested) => OpResponse::Txn(self.execute(index, nested, txn_index, plan)),
            });
        }
        TxnResponse { succeeded, changed: Vec::new(), responses }
    }

    fn execute_put(&mut self, index: LogIndex, put: &Put, plan: &mut TxnPlan) -> OpResponse {
        let key = match put.suffix {
            Some(_) => plan.suffixed_keys.pop_front().expect("one key per suffix"),
            None => put.key.clone(),
        };
        let keyspace = self.keyspace_mut(put.keyspace);
        let needs_current = put.value == ValueChange::Keep || put.lease == LeaseChange::Keep;
        let current = if needs_current { keyspace.index.newest(&key) } else { None };
        let value = match &put.value {
            ValueChange::Set(value) => value.clone(),
            ValueChange::Keep => current.expect("the plan checked the key").value.clone(),
        };
        let lease = match put.lease {
            LeaseChange::Clear => None,
            LeaseChange::Keep => current.expect("the plan checked the key").lease,
            LeaseChange::Set(attachment) => Some(attachment.lease),
        };
        let prev = keyspace.put(index, &key, value, lease);
        let old_lease = prev.as_ref().and_then(|prev| prev.lease);
        if let Some(old_lease) = old_lease.filter(|old_lease| Some(*old_lease) != lease) {
            self.leases.detach(put.keyspace, &key, old_lease);
        }
        if let LeaseChange::Set(attachment) = put.lease {
            self.leases.attach(put.keyspace, &key, attachment);
        }
        OpResponse::Put { key, prev: prev.filter(|_| put.return_prev) }
    }

    fn execute_delete(&mut self, index: LogIndex, delete: &DeleteRange) -> OpResponse {
        let keyspace = self.keyspace_mut(delete.keyspace);
        let keys: Vec<Bytes> =
            keyspace.index.live(&delete.range).map(|kv| kv.key.clone()).collect();
        let mut prev = Vec::new();
        for key in &keys {
            let keyspace = self.keyspace_mut(delete.keyspace);
            let last = keyspace.delete(index, key).expect("the key was live");
            if let Some(lease) = last.lease {
                self.leases.detach(delete.keyspace, key, lease);
            }
            if delete.return_prev {
                prev.push(last);
            }
        }
        OpResponse::Delete { deleted: keys.len(), prev }
    }

    /// Sets the next number of a suffix counter.
    pub(crate) fn set_counter(&mut self, counter: &(KeyspaceId, Bytes), next: u64) {
        let (keyspace, prefix) = counter;
        self.counters_digest.add(&counter_digest_item(counter, next));
        match self.counters.insert(counter.clone(), next) {
            Some(old) => self.counters_digest.remove(&counter_digest_item(counter, old)),
            None => self.keyspace_mut(*keyspace).live_bytes += weight(prefix.len(), 0),
        }
    }
}

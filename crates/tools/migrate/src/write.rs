//! Writes changes to the target, in transactions that fit the default limits.

use futures_util::{StreamExt, TryStreamExt, stream};
use synod_keyspace::Error as KeyspaceError;
use synod_operation::{Failure, FailureKind};
use synod_store::{
    Bytes, Compare, CompareOp, DeleteRange, Error, KeyCheck, KeyRange, KeyValue, LeaseAttachment,
    LeaseChange, LeaseId, OnExpiry, Op, OpResponse, Put, RangeRequest, SYNOD, Store, Txn,
    TxnResponse,
};

use crate::Migration;
use crate::client::{MigrationClient, MigrationError, with_retries};

/// By default, a server accepts 128 operations and 1.5 MiB per request.
pub(crate) const OPS_MAX: usize = 100;
const BYTES_MAX: usize = 1 << 20;

/// The number of overwritten keys that are reported by name.
const REPORTED_CONFLICTS_MAX: u64 = 10;

/// Transactions in flight.
const CONCURRENCY: usize = 8;

#[derive(Clone, Debug)]
pub(crate) enum KeyChange {
    Delete(Bytes),
    Put(KeyValue),
}

impl KeyChange {
    pub(crate) fn key(&self) -> &Bytes {
        match self {
            Self::Delete(key) => key,
            Self::Put(kv) => &kv.key,
        }
    }

    pub(crate) fn lease(&self) -> Option<LeaseId> {
        match self {
            Self::Delete(_) => None,
            Self::Put(kv) => kv.lease,
        }
    }

    fn size(&self) -> usize {
        match self {
            Self::Delete(key) => key.len(),
            Self::Put(kv) => kv.key.len() + kv.value.len(),
        }
    }

    /// Returns whether the target's key already has the desired state.
    fn is_applied(&self, existing: Option<&KeyValue>) -> bool {
        match self {
            Self::Delete(_) => existing.is_none(),
            Self::Put(kv) => existing
                .is_some_and(|existing| (&kv.value, kv.lease) == (&existing.value, existing.lease)),
        }
    }

    fn op(&self) -> Op {
        match self {
            Self::Delete(key) => Op::Delete(DeleteRange::new(SYNOD, KeyRange::Key(key.clone()))),
            Self::Put(KeyValue { key, value, lease, .. }) => {
                let mut put = Put::new(SYNOD, key.clone(), value.clone());
                if let Some(lease) = *lease {
                    put.lease =
                        LeaseChange::Set(LeaseAttachment { lease, on_expiry: OnExpiry::Delete });
                }
                Op::Put(put)
            }
        }
    }
}

/// A change, with a compare that holds if no other client has written the key.
struct GuardedWrite {
    change: KeyChange,
    condition: Option<Compare>,
}

impl Migration<'_> {
    /// Applies changes to distinct keys, in any order. They are atomic if they fit into one
    /// transaction.
    pub(crate) async fn commit_all(&self, changes: Vec<KeyChange>) -> Result<(), MigrationError> {
        let txns = into_batches(changes).into_iter().map(|changes| self.commit(changes));
        stream::iter(txns).buffer_unordered(CONCURRENCY).try_collect().await
    }

    /// Applies changes in one transaction, and splits it if the target has lower limits.
    async fn commit(&self, changes: Vec<KeyChange>) -> Result<(), MigrationError> {
        let writes: Vec<GuardedWrite> =
            changes.into_iter().map(|change| self.guard(change)).collect();
        let mut pending = vec![writes];
        while let Some(mut writes) = pending.pop() {
            let txn = build_txn(&writes);
            match with_retries(async || self.target.store.txn(txn.clone()).await).await {
                Ok(response) if response.succeeded => self.record_writes(&writes, &response),
                Ok(response) => {
                    self.lock.renew().await?;
                    pending.extend(self.resolve_conflicts(writes, &response)?);
                }
                Err(Error::TooLarge { .. } | Error::Unsupported { .. }) if writes.len() > 1 => {
                    pending.push(writes.split_off(writes.len() / 2));
                    pending.push(writes);
                }
                Err(error) => return Err(write_error(&self.target, writes[0].change.key(), error)),
            }
        }
        Ok(())
    }

    fn guard(&self, change: KeyChange) -> GuardedWrite {
        // A large change leaves no space for a compare in its request.
        let is_small = change.size() <= BYTES_MAX;
        let condition = self.known_revisions.condition(change.key()).filter(|_| is_small);
        self.known_revisions.record_pending_write(change.key());
        GuardedWrite { change, condition }
    }

    /// Records the revisions of the written keys.
    fn record_writes(&self, writes: &[GuardedWrite], response: &TxnResponse) {
        let written_at = response.changed.first().map(|(_, revision)| *revision);
        for GuardedWrite { change, .. } in writes {
            match (change, written_at) {
                (KeyChange::Put(kv), Some(written_at)) => {
                    self.known_revisions.record_write(&kv.key, written_at);
                }
                _ => self.known_revisions.record_state(change.key(), None),
            }
        }
    }

    /// Handles a transaction whose compares failed, and returns the writes to retry.
    fn resolve_conflicts(
        &self,
        writes: Vec<GuardedWrite>,
        response: &TxnResponse,
    ) -> Result<Option<Vec<GuardedWrite>>, MigrationError> {
        let mut remaining = Vec::new();
        for (mut write, response) in writes.into_iter().zip(&response.responses) {
            let OpResponse::Range(found) = response else { continue };
            let (key, existing) = (write.change.key(), found.kvs.first().map(|kv| &**kv));
            if write.change.is_applied(existing) {
                // An earlier attempt succeeded, but its response was lost.
                self.known_revisions.record_state(key, existing);
                continue;
            }
            if let Some(existing) = existing.filter(|existing| !write.expects(existing)) {
                self.on_conflicting_write(existing)?;
            }
            if write.condition.is_some() {
                self.known_revisions.record_state(key, existing);
                write.condition = self.known_revisions.condition(key);
                self.known_revisions.record_pending_write(key);
            }
            remaining.push(write);
        }
        Ok(Some(remaining).filter(|remaining| !remaining.is_empty()))
    }

    /// Handles a target key that another client wrote. Fails without `--replace`, and otherwise
    /// reports the overwrite.
    pub(crate) fn on_conflicting_write(&self, existing: &KeyValue) -> Result<(), MigrationError> {
        let (key, target) = (existing.key.to_text_lossy(), &self.target);
        if !self.options.replace {
            let message = format!(
                "another client has written {key:?} to {target}, and the key was left \
                     unchanged"
            );
            return Err(MigrationError::Failed(
                Failure::new(FailureKind::Conflict, message).into(),
            ));
        }
        let count = self.overwritten_keys.get() + 1;
        self.overwritten_keys.set(count);
        if count <= REPORTED_CONFLICTS_MAX {
            let suffix = if count == REPORTED_CONFLICTS_MAX {
                "; further conflicts are not listed"
            } else {
                ""
            };
            self.progress.print(&format!(
                "another client has written {key:?} to {target}; changing it to match {}{suffix}",
                self.source
            ));
        }
        Ok(())
    }
}

impl GuardedWrite {
    /// Returns whether `existing` satisfies the write's compare, if it has one.
    fn expects(&self, existing: &KeyValue) -> bool {
        match &self.condition {
            None => true,
            Some(Compare { check, .. }) => {
                *check == KeyCheck::ModRevision(CompareOp::Equal, existing.mod_revision)
            }
        }
    }
}

/// Builds a transaction that applies all writes, or reads their keys if a compare fails.
fn build_txn(writes: &[GuardedWrite]) -> Txn {
    let compares: Vec<_> = writes.iter().filter_map(|write| write.condition.clone()).collect();
    let read = |write: &GuardedWrite| {
        Op::Range(RangeRequest::new(SYNOD, KeyRange::Key(write.change.key().clone())))
    };
    let otherwise =
        if compares.is_empty() { Vec::new() } else { writes.iter().map(read).collect() };
    Txn { compares, then: writes.iter().map(|write| write.change.op()).collect(), otherwise }
}

/// Groups changes into as few transactions as the limits allow.
fn into_batches(changes: Vec<KeyChange>) -> Vec<Vec<KeyChange>> {
    let (mut txns, mut bytes): (Vec<Vec<KeyChange>>, usize) = (Vec::new(), 0);
    for change in changes {
        let size = change.size();
        match txns.last_mut() {
            Some(txn) if txn.len() < OPS_MAX && bytes + size <= BYTES_MAX => {
                bytes += size;
                txn.push(change);
            }
            _ => {
                bytes = size;
                txns.push(vec![change]);
            }
        }
    }
    txns
}

/// Converts a write error, and adds a hint if a limit of the target must be raised.
fn write_error(target: &MigrationClient, key: &Bytes, error: Error) -> MigrationError {
    let message = match error {
        Error::TooLarge { len, max } => format!(
            "{:?} needs a request of {len} bytes, but the limit of {target} is {max}; to raise \
             it, run its members under the name etcd with --max-request-bytes={}",
            key.to_text_lossy(),
            len.next_multiple_of(1 << 20)
        ),
        Error::Rejected(KeyspaceError::QuotaExceeded { .. }) => format!(
            "{target} is full ({error}); to raise the quota, run its members under the name etcd \
             with --quota-backend-bytes"
        ),
        error => return error.into(),
    };
    MigrationError::Failed(Failure::new(FailureKind::Failed, message).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_respect_limits() {
        let delete = |len: usize| KeyChange::Delete(vec![b'k'; len].into());
        let counts = |changes: Vec<KeyChange>| -> Vec<usize> {
            into_batches(changes).iter().map(Vec::len).collect()
        };
        assert!(into_batches(vec![]).is_empty());
        assert_eq!(counts(vec![delete(1); 250]), [100, 100, 50]);
        assert_eq!(counts(vec![delete(BYTES_MAX / 2); 5]), [2, 2, 1]);
        assert_eq!(counts(vec![delete(1), delete(2 * BYTES_MAX), delete(1)]), [1, 1, 1]);
    }
}

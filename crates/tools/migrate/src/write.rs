//! Writing to the target: many keys at a time, in transactions that every server takes.

use futures_util::{StreamExt, TryStreamExt, stream};
use synod_keyspace::Error as Refusal;
use synod_operation::{Failure, FailureKind};
use synod_store::{
    Bytes, Compare, CompareOp, DeleteRange, Error, KeyCheck, KeyRange, KeyValue, LeaseAttachment,
    LeaseChange, LeaseId, OnExpiry, Op, OpResponse, Put, RangeRequest, SYNOD, Store, Txn,
    TxnResponse,
};

use crate::Migration;
use crate::client::{MigrationClient, MigrationError, with_retries};

/// A server takes 128 operations and 1.5 MiB at once, unless it is told otherwise.
pub(crate) const OPS_MAX: usize = 100;
const BYTES_MAX: usize = 1 << 20;

/// Keys that others wrote and that are named before the rest is not.
const REPORTED_CONFLICTS_MAX: u64 = 10;

/// Transactions under way at once.
const CONCURRENCY: usize = 8;

/// What is to become of one key.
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

    /// Whether the key is what it is to become.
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

/// A change, and what holds if nobody else has written the key.
struct GuardedWrite {
    change: KeyChange,
    condition: Option<Compare>,
}

impl Migration<'_> {
    /// Makes these changes, each of another key, in any order. Few and short ones happen at once.
    pub(crate) async fn commit_all(&self, changes: Vec<KeyChange>) -> Result<(), MigrationError> {
        let txns = into_batches(changes).into_iter().map(|changes| self.commit(changes));
        stream::iter(txns).buffer_unordered(CONCURRENCY).try_collect().await
    }

    /// Makes these changes at once, or in several parts where the target was told to take no more.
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
        // A long one leaves no room for more in its request.
        let is_small = change.size() <= BYTES_MAX;
        let condition = self.known_revisions.condition(change.key()).filter(|_| is_small);
        self.known_revisions.record_pending_write(change.key());
        GuardedWrite { change, condition }
    }

    /// Remembers the keys as they were written.
    fn record_writes(&self, writes: &[GuardedWrite], response: &TxnResponse) {
        let written_at = response.changed.first().map(|(_, revision)| *revision);
        for GuardedWrite { change, .. } in writes {
            match (change, written_at) {
                (KeyChange::Put(kv), Some(written_at)) => {
                    self.known_revisions.record_write(&kv.key, written_at)
                }
                _ => self.known_revisions.record_state(change.key(), None),
            }
        }
    }

    /// What is left of changes of which nothing was done, because a key is not as it was left.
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
                // The answer to an earlier try was lost.
                self.known_revisions.record_state(key, existing);
                continue;
            }
            if let Some(existing) = existing.filter(|existing| !write.expects(existing)) {
                self.on_foreign_write(existing)?;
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

    /// Somebody else has written this to the target. That stays, unless the operator wants otherwise.
    pub(crate) fn on_foreign_write(&self, existing: &KeyValue) -> Result<(), MigrationError> {
        let (key, target) = (existing.key.to_text_lossy(), &self.target);
        if !self.options.replace {
            let message =
                format!("somebody else has written {key:?} to {target}, and it was left as it is");
            return Err(MigrationError::Failed(
                Failure::new(FailureKind::Conflict, message).into(),
            ));
        }
        let count = self.replaced.get() + 1;
        self.replaced.set(count);
        if count <= REPORTED_CONFLICTS_MAX {
            let suffix =
                if count == REPORTED_CONFLICTS_MAX { "; further ones are not named" } else { "" };
            self.progress.print(&format!(
                "somebody else has written {key:?} to {target}: it becomes what {} has{suffix}",
                self.source
            ));
        }
        Ok(())
    }
}

impl GuardedWrite {
    fn expects(&self, existing: &KeyValue) -> bool {
        match &self.condition {
            None => true,
            Some(Compare { check, .. }) => {
                *check == KeyCheck::ModRevision(CompareOp::Equal, existing.mod_revision)
            }
        }
    }
}

/// Makes all changes, or tells how their keys are if one is not as it was left.
fn build_txn(writes: &[GuardedWrite]) -> Txn {
    let compares: Vec<_> = writes.iter().filter_map(|write| write.condition.clone()).collect();
    let read = |write: &GuardedWrite| {
        Op::Range(RangeRequest::new(SYNOD, KeyRange::Key(write.change.key().clone())))
    };
    let otherwise =
        if compares.is_empty() { Vec::new() } else { writes.iter().map(read).collect() };
    Txn { compares, then: writes.iter().map(|write| write.change.op()).collect(), otherwise }
}

/// As few transactions as these changes fit in.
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

/// Says what to do where the target has to be started otherwise.
fn write_error(target: &MigrationClient, key: &Bytes, error: Error) -> MigrationError {
    let message = match error {
        Error::TooLarge { len, max } => format!(
            "{:?} needs a request of {len} bytes, and {target} takes {max}: called by the name etcd, its \
             members take more with --max-request-bytes={}",
            key.to_text_lossy(),
            len.next_multiple_of(1 << 20)
        ),
        Error::Rejected(Refusal::QuotaExceeded { .. }) => format!(
            "{target} is full ({error}): called by the name etcd, its members hold more with \
             --quota-backend-bytes"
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

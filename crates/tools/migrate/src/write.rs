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
use crate::side::{Side, Stop, patiently};

/// A server takes 128 operations and 1.5 MiB at once, unless it is told otherwise.
pub(crate) const OPS_MAX: usize = 100;
const BYTES_MAX: usize = 1 << 20;

/// Keys that others wrote and that are named before the rest is not.
const NAMED_MAX: u64 = 10;

/// Transactions under way at once.
const FLIGHTS_MAX: usize = 8;

/// What is to become of one key.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Delete(Bytes),
    Put(KeyValue),
}

impl Change {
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
    fn is_made(&self, there: Option<&KeyValue>) -> bool {
        match self {
            Self::Delete(_) => there.is_none(),
            Self::Put(kv) => {
                there.is_some_and(|there| (&kv.value, kv.lease) == (&there.value, there.lease))
            }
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
struct Step {
    change: Change,
    condition: Option<Compare>,
}

impl Migration<'_> {
    /// Makes these changes, each of another key, in any order. Few and short ones happen at once.
    pub(crate) async fn make(&self, changes: Vec<Change>) -> Result<(), Stop> {
        let txns = pack(changes).into_iter().map(|changes| self.commit(changes));
        stream::iter(txns).buffer_unordered(FLIGHTS_MAX).try_collect().await
    }

    /// Makes these changes at once, or in several parts where the target was told to take no more.
    async fn commit(&self, changes: Vec<Change>) -> Result<(), Stop> {
        let steps: Vec<Step> = changes.into_iter().map(|change| self.step(change)).collect();
        let mut waiting = vec![steps];
        while let Some(mut steps) = waiting.pop() {
            let txn = txn(&steps);
            match patiently(async || self.target.store.txn(txn.clone()).await).await {
                Ok(done) if done.succeeded => self.note(&steps, &done),
                Ok(done) => {
                    self.mark.look().await?;
                    waiting.extend(self.still_to_do(steps, &done)?);
                }
                Err(Error::TooLarge { .. } | Error::Unsupported { .. }) if steps.len() > 1 => {
                    waiting.push(steps.split_off(steps.len() / 2));
                    waiting.push(steps);
                }
                Err(error) => return Err(refused(&self.target, steps[0].change.key(), error)),
            }
        }
        Ok(())
    }

    fn step(&self, change: Change) -> Step {
        // A long one leaves no room for more in its request.
        let is_short = change.size() <= BYTES_MAX;
        let condition = self.seen.condition(change.key()).filter(|_| is_short);
        self.seen.writes(change.key());
        Step { change, condition }
    }

    /// Remembers the keys as they were written.
    fn note(&self, steps: &[Step], done: &TxnResponse) {
        let at = done.changed.first().map(|(_, revision)| *revision);
        for Step { change, .. } in steps {
            match (change, at) {
                (Change::Put(kv), Some(at)) => self.seen.wrote(&kv.key, at),
                _ => self.seen.found(change.key(), None),
            }
        }
    }

    /// What is left of changes of which nothing was done, because a key is not as it was left.
    fn still_to_do(&self, steps: Vec<Step>, done: &TxnResponse) -> Result<Option<Vec<Step>>, Stop> {
        let mut left = Vec::new();
        for (mut step, response) in steps.into_iter().zip(&done.responses) {
            let OpResponse::Range(found) = response else { continue };
            let (key, there) = (step.change.key(), found.kvs.first().map(|kv| &**kv));
            if step.change.is_made(there) {
                // The answer to an earlier try was lost.
                self.seen.found(key, there);
                continue;
            }
            if let Some(there) = there.filter(|there| !step.expects(there)) {
                self.replaces_other(there)?;
            }
            if step.condition.is_some() {
                self.seen.found(key, there);
                step.condition = self.seen.condition(key);
                self.seen.writes(key);
            }
            left.push(step);
        }
        Ok(Some(left).filter(|left| !left.is_empty()))
    }

    /// Somebody else has written this to the target. That stays, unless the operator wants otherwise.
    pub(crate) fn replaces_other(&self, there: &KeyValue) -> Result<(), Stop> {
        let (key, target) = (there.key.to_text_lossy(), &self.target);
        if !self.options.replace {
            let message =
                format!("somebody else has written {key:?} to {target}, and it was left as it is");
            return Err(Stop::Failed(Failure::new(FailureKind::Conflict, message).into()));
        }
        let count = self.replaced.get() + 1;
        self.replaced.set(count);
        if count <= NAMED_MAX {
            let last = if count == NAMED_MAX { "; further ones are not named" } else { "" };
            self.progress.say(&format!(
                "somebody else has written {key:?} to {target}: it becomes what {} has{last}",
                self.source
            ));
        }
        Ok(())
    }
}

impl Step {
    fn expects(&self, there: &KeyValue) -> bool {
        match &self.condition {
            None => true,
            Some(Compare { check, .. }) => {
                *check == KeyCheck::ModRevision(CompareOp::Equal, there.mod_revision)
            }
        }
    }
}

/// Makes all changes, or tells how their keys are if one is not as it was left.
fn txn(steps: &[Step]) -> Txn {
    let compares: Vec<_> = steps.iter().filter_map(|step| step.condition.clone()).collect();
    let read =
        |step: &Step| Op::Range(RangeRequest::new(SYNOD, KeyRange::Key(step.change.key().clone())));
    let otherwise = if compares.is_empty() { Vec::new() } else { steps.iter().map(read).collect() };
    Txn { compares, then: steps.iter().map(|step| step.change.op()).collect(), otherwise }
}

/// As few transactions as these changes fit in.
fn pack(changes: Vec<Change>) -> Vec<Vec<Change>> {
    let (mut txns, mut bytes): (Vec<Vec<Change>>, usize) = (Vec::new(), 0);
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
fn refused(target: &Side, key: &Bytes, error: Error) -> Stop {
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
    Stop::Failed(Failure::new(FailureKind::Failed, message).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_as_full_as_a_server_takes_it() {
        let delete = |len: usize| Change::Delete(vec![b'k'; len].into());
        let counts =
            |changes: Vec<Change>| -> Vec<usize> { pack(changes).iter().map(Vec::len).collect() };
        assert!(pack(vec![]).is_empty());
        assert_eq!(counts(vec![delete(1); 250]), [100, 100, 50]);
        assert_eq!(counts(vec![delete(BYTES_MAX / 2); 5]), [2, 2, 1]);
        assert_eq!(counts(vec![delete(1), delete(2 * BYTES_MAX), delete(1)]), [1, 1, 1]);
    }
}

//! One write of a checkpoint, with the dead letters and copies that belong to it.

use std::sync::Arc;

use synod_delivery::Checkpoint;
use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Compare, CompareOp, DeleteRange, Error, KeyCheck, KeyRange, KeyspaceId, Op, Position, Put,
    Revision, Store, Txn,
};

use super::{PendingDeadLetter, SaveResult};
use crate::dispatcher::copies::CopyBatch;
use crate::event_cache::fetch_event;
use crate::keyspaces::has_free_space;
use crate::storage::{
    DeadLetter, checkpoint_key, commit_checkpoint, copy_key, dead_letter_key, encode_checkpoint,
    encode_value,
};

/// The maximum number of unused copies that one write deletes.
const COPY_DELETES_MAX: usize = 500;

/// Replaces the checkpoint `base` of a subscription, if the store still has it at `version`.
pub(super) struct CheckpointCommit {
    pub(super) store: Arc<dyn Store>,
    pub(super) keyspace: KeyspaceId,
    pub(super) name: Arc<str>,
    pub(super) version: Revision,
    pub(super) base: Arc<Checkpoint>,
}

impl CheckpointCommit {
    /// Stores the checkpoint, dead letters and copies, or only the checkpoint if the events exceed
    /// the app's quota.
    pub(super) async fn run(
        &self,
        mut checkpoint: Checkpoint,
        dead_letters: Vec<PendingDeadLetter>,
        copies: CopyBatch,
    ) -> SaveResult {
        let has_events = !dead_letters.is_empty() || !copies.is_empty();
        if has_events {
            let mut checkpoint = checkpoint.clone();
            let version = match has_free_space(&*self.store, self.keyspace).await {
                Ok(true) => {
                    Some(self.write_with_events(&mut checkpoint, &dead_letters, copies).await)
                }
                Ok(false) => None,
                Err(error) => Some(Err(error)),
            };
            match version {
                None | Some(Err(Error::Rejected(KeyspaceError::QuotaExceeded { .. }))) => {}
                Some(version) => {
                    return SaveResult {
                        dead_letters: dead_letters.len(),
                        quota_exceeded: false,
                        checkpoint,
                        version,
                    };
                }
            }
        }
        dead_letters.iter().for_each(|pending| pending.mark_open(&mut checkpoint));
        let version = self.write(&mut checkpoint, Vec::new()).await;
        SaveResult { dead_letters: 0, quota_exceeded: has_events, checkpoint, version }
    }

    async fn write_with_events(
        &self,
        checkpoint: &mut Checkpoint,
        dead_letters: &[PendingDeadLetter],
        copies: CopyBatch,
    ) -> Result<Option<Revision>, Error> {
        let (store, keyspace, name) = (&*self.store, self.keyspace, &*self.name);
        let mut ops = copies.into_ops(store, keyspace, name, checkpoint).await?;
        for PendingDeadLetter { letter: dead, cached } in dead_letters {
            let mut dead = dead.clone();
            let position = Position::new(dead.position);
            let cached = match cached {
                None => fetch_event(store, keyspace, position).await?,
                cached => cached.clone(),
            };
            if let Some(cached) = cached {
                dead.event = DeadLetter::event_json(&cached.record);
            }
            ops.push(Op::Put(Put::new(
                keyspace,
                dead_letter_key(name, position),
                encode_value(&dead),
            )));
        }
        self.write(checkpoint, ops).await
    }

    /// Returns the checkpoint's version, or `None` if another writer changed it first.
    async fn write(
        &self,
        checkpoint: &mut Checkpoint,
        mut ops: Vec<Op>,
    ) -> Result<Option<Revision>, Error> {
        let (keyspace, name) = (self.keyspace, &*self.name);
        let unused = checkpoint.take_unused_copies(COPY_DELETES_MAX).into_iter();
        ops.extend(unused.map(|position| {
            Op::Delete(DeleteRange::new(keyspace, KeyRange::key(copy_key(name, position))))
        }));
        // Skip a write that would change nothing, such as after a failing event has failed again.
        if ops.is_empty() && *checkpoint == *self.base {
            return Ok(Some(self.version));
        }
        let key = checkpoint_key(name);
        let check = KeyCheck::ModRevision(CompareOp::Equal, self.version);
        let is_unchanged = Compare { keyspace, range: KeyRange::key(&*key), check };
        ops.push(Op::Put(Put::new(keyspace, key, encode_checkpoint(checkpoint))));
        let response = commit_checkpoint(&*self.store, Txn::new(ops).when(is_unchanged)).await?;
        let changed = response.changed.iter().find(|(changed, _)| *changed == keyspace);
        Ok(changed.filter(|_| response.succeeded).map(|(_, revision)| *revision))
    }
}

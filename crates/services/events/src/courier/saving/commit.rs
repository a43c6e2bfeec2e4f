//! One write of a checkpoint, with the dead letters and copies that belong to it.

use std::sync::Arc;

use synod_delivery::Checkpoint;
use synod_keyspace::Error as Refused;
use synod_store::{
    Compare, CompareOp, DeleteRange, Error, KeyCheck, KeyRange, KeyspaceId, Op, Position, Put,
    Revision, Store, Txn,
};

use super::{Draft, Saved};
use crate::courier::copies::Copies;
use crate::keyspaces::has_room;
use crate::letters::fetch;
use crate::stored::{
    DeadLetter, commit_checkpoint, copy, dead_letter, subscription, write, write_checkpoint,
};

/// The most copies that one write deletes.
const NEEDLESS_MAX: usize = 500;

/// Replaces the checkpoint `base` of a subscription, if the store still has it at `version`.
pub(super) struct Commit {
    pub(super) store: Arc<dyn Store>,
    pub(super) keyspace: KeyspaceId,
    pub(super) name: Arc<str>,
    pub(super) version: Revision,
    pub(super) base: Arc<Checkpoint>,
}

impl Commit {
    /// Stores all three, or only the checkpoint if the events do not fit into the app's quota.
    pub(super) async fn run(
        &self,
        mut checkpoint: Checkpoint,
        letters: Vec<Draft>,
        copies: Copies,
    ) -> Saved {
        let has_events = !letters.is_empty() || !copies.is_empty();
        if has_events {
            let mut checkpoint = checkpoint.clone();
            let version = match has_room(&*self.store, self.keyspace).await {
                Ok(true) => Some(self.write_with_events(&mut checkpoint, &letters, copies).await),
                Ok(false) => None,
                Err(error) => Some(Err(error)),
            };
            match version {
                None | Some(Err(Error::Rejected(Refused::QuotaExceeded { .. }))) => {}
                Some(version) => {
                    return Saved { letters: letters.len(), is_full: false, checkpoint, version };
                }
            }
        }
        letters.iter().for_each(|draft| draft.mark(&mut checkpoint));
        let version = self.write(&mut checkpoint, Vec::new()).await;
        Saved { letters: 0, is_full: has_events, checkpoint, version }
    }

    async fn write_with_events(
        &self,
        checkpoint: &mut Checkpoint,
        letters: &[Draft],
        copies: Copies,
    ) -> Result<Option<Revision>, Error> {
        let (store, keyspace, name) = (&*self.store, self.keyspace, &*self.name);
        let mut ops = copies.puts(store, keyspace, name, checkpoint).await?;
        for Draft { dead, letter } in letters {
            let mut dead = dead.clone();
            let position = Position::new(dead.position);
            let letter = match letter {
                None => fetch(store, keyspace, position).await?,
                letter => letter.clone(),
            };
            if let Some(letter) = letter {
                dead.event = DeadLetter::event_of(&letter.record);
            }
            ops.push(Op::Put(Put::new(keyspace, dead_letter(name, position), write(&dead))));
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
        let needless = checkpoint.take_unused_copies(NEEDLESS_MAX).into_iter();
        ops.extend(needless.map(|position| {
            Op::Delete(DeleteRange::new(keyspace, KeyRange::key(copy(name, position))))
        }));
        // A failed retry changes nothing that is stored.
        if ops.is_empty() && *checkpoint == *self.base {
            return Ok(Some(self.version));
        }
        let key = subscription(name);
        let check = KeyCheck::ModRevision(CompareOp::Equal, self.version);
        let is_same = Compare { keyspace, range: KeyRange::key(&*key), check };
        ops.push(Op::Put(Put::new(keyspace, key, write_checkpoint(checkpoint))));
        let response = commit_checkpoint(&*self.store, Txn::new(ops).when(is_same)).await?;
        let changed = response.changed.iter().find(|(changed, _)| *changed == keyspace);
        Ok(changed.filter(|_| response.succeeded).map(|(_, revision)| *revision))
    }
}

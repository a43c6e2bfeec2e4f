//! Loading a large snapshot that was received, once the state before it is freed.
//!
//! The file is checked and durable by then, so a crash meanwhile is a start from that file. It is read back a part
//! at a time, and the member goes on answering its leader. The machine has an empty state meanwhile and has applied
//! nothing. Whatever needs the state is put off.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::{Bytes, KeyspaceId, Position, Revision, Ticket};
use synod_keyspace::Keyspaces;
use synod_wal::FileName;

use crate::outbox::MachineOutbox;
use crate::request::{MachineQuery, RequestToken, WatchId};
use crate::snapshot::{SnapshotFile, SnapshotReader};

/// Bytes that are read, and added to the state, in one step.
const PART_BYTES: u64 = 1 << 20;

/// A snapshot that is being read back.
#[derive(Debug)]
pub(crate) struct SnapshotLoad {
    pub(crate) file: SnapshotFile,
    reader: SnapshotReader,
    /// The reading that is awaited.
    ticket: Ticket,
    pub(crate) previous_heads: KeyspaceHeads,
    pub(crate) deferred: Vec<DeferredCall>,
}

/// A call that is made again when the state is there.
#[derive(Debug)]
pub(crate) enum DeferredCall {
    CloseWatch(WatchId),
    Credit(WatchId, u32),
    Query(RequestToken, MachineQuery),
    RecordsRead(Ticket, Option<Bytes>),
}

/// How far each keyspace of a state had come: all that watchers need of it when it is replaced.
#[derive(Debug)]
pub(crate) struct KeyspaceHeads(BTreeMap<KeyspaceId, (Revision, Position)>);

impl SnapshotLoad {
    /// Asks for the first part.
    pub(crate) fn start<M>(
        file: SnapshotFile,
        reader: SnapshotReader,
        previous_heads: KeyspaceHeads,
        out: &mut MachineOutbox<M>,
    ) -> Self {
        let ticket = read_part(&file, 0, out).expect("a snapshot that was checked has frames");
        Self { file, reader, ticket, previous_heads, deferred: Vec::new() }
    }

    pub(crate) fn name(&self) -> FileName {
        FileName::Snapshot(self.file.meta.position.index)
    }

    pub(crate) fn owns_read(&self, ticket: Ticket) -> bool {
        self.ticket == ticket
    }

    /// Takes a part. Answers the state if that was the last, and else asks for the next.
    ///
    /// # Errors
    /// What is wrong with the file.
    pub(crate) fn on_read<M>(
        &mut self,
        bytes: Option<Bytes>,
        out: &mut MachineOutbox<M>,
    ) -> Result<Option<Keyspaces>, &'static str> {
        let bytes = bytes.filter(|bytes| !bytes.is_empty()).ok_or("the disk can't read it")?;
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            rest = &rest[self.reader.push(rest)?..];
        }
        if self.reader.is_complete() {
            return Ok(self.reader.take_state());
        }
        self.ticket =
            read_part(&self.file, self.reader.offset(), out).ok_or("it ends too early")?;
        Ok(None)
    }

    /// Those who wait for an answer.
    pub(crate) fn into_tokens(self) -> impl Iterator<Item = RequestToken> {
        self.deferred.into_iter().filter_map(|call| match call {
            DeferredCall::Query(token, _) => Some(token),
            DeferredCall::CloseWatch(_)
            | DeferredCall::Credit(..)
            | DeferredCall::RecordsRead(..) => None,
        })
    }
}

impl KeyspaceHeads {
    pub(crate) fn new(keyspaces: &Keyspaces) -> Self {
        let ends = keyspaces.names().filter_map(|(id, _)| {
            Some((id, (keyspaces.revision(id).ok()?, keyspaces.position(id).ok()?)))
        });
        Self(ends.collect())
    }

    pub(crate) fn revision(&self, keyspace: KeyspaceId) -> Option<Revision> {
        self.0.get(&keyspace).map(|(revision, _)| *revision)
    }

    pub(crate) fn position(&self, keyspace: KeyspaceId) -> Option<Position> {
        self.0.get(&keyspace).map(|(_, position)| *position)
    }
}

fn read_part<M>(file: &SnapshotFile, offset: u64, out: &mut MachineOutbox<M>) -> Option<Ticket> {
    let len = usize::try_from(file.whole_frames(offset, PART_BYTES)?).ok()?;
    Some(out.read_disk(FileName::Snapshot(file.meta.position.index), offset, len))
}

//! Loads a large received snapshot after the previous state has been freed.
//!
//! The file is already verified and durable, so a member that crashes meanwhile restarts from it.
//! It is read in chunks, so the member keeps replying to its leader. Until then the machine's state
//! is empty, and calls that need it are deferred.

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

/// A snapshot that is being loaded from disk.
#[derive(Debug)]
pub(crate) struct SnapshotLoad {
    pub(crate) file: SnapshotFile,
    reader: SnapshotReader,
    /// The disk read in flight.
    ticket: Ticket,
    pub(crate) previous_heads: KeyspaceHeads,
    pub(crate) deferred: Vec<DeferredCall>,
}

/// A call to replay once the state is loaded.
#[derive(Debug)]
pub(crate) enum DeferredCall {
    CloseWatch(WatchId),
    Credit(WatchId, u32),
    Query(RequestToken, MachineQuery),
    RecordsRead(Ticket, Option<Bytes>),
}

/// The newest revision and position of each keyspace. Watchers need only these from a replaced
/// state.
#[derive(Debug)]
pub(crate) struct KeyspaceHeads(BTreeMap<KeyspaceId, (Revision, Position)>);

impl SnapshotLoad {
    /// Requests the first chunk.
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

    /// Handles a chunk. Returns the state after the last chunk, and otherwise requests the next.
    ///
    /// # Errors
    /// Fails if the file is corrupt or unreadable.
    pub(crate) fn on_read<M>(
        &mut self,
        bytes: Option<Bytes>,
        out: &mut MachineOutbox<M>,
    ) -> Result<Option<Keyspaces>, &'static str> {
        let bytes = bytes.filter(|bytes| !bytes.is_empty()).ok_or("disk read error")?;
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            rest = &rest[self.reader.push(rest)?..];
        }
        if self.reader.is_complete() {
            return Ok(self.reader.take_state());
        }
        self.ticket =
            read_part(&self.file, self.reader.offset(), out).ok_or("the file is truncated")?;
        Ok(None)
    }

    /// Returns the tokens of the deferred queries.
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
    let len = usize::try_from(file.whole_frames_len(offset, PART_BYTES)?).ok()?;
    Some(out.read_disk(FileName::Snapshot(file.meta.position.index), offset, len))
}

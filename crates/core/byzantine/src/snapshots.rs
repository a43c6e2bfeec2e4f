//! Maps between the protocol's snapshots, identified by checkpoint and digest, and the machine's
//! snapshot files.

use alloc::collections::BTreeMap;

use synod_base::{Bytes, LogPosition, MemberId, SnapshotMeta, Time, decode_all, encode_to_vec};
use synod_machine::Machine;
use synod_pbft::{Hash, PbftInput, PbftMessage, PbftSnapshot, Sequence};

use crate::metadata::PbftMetadata;

/// The number of snapshots that the protocol may still read.
const OFFERED_MAX: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct SnapshotAdapter {
    /// The last entry of each snapshot that this member offers.
    offered: BTreeMap<Sequence, LogPosition>,
    /// The snapshot being received, with its file's metadata.
    incoming: Option<(PbftSnapshot, SnapshotMeta)>,
}

impl SnapshotAdapter {
    /// Registers a durable snapshot of the machine. Returns its protocol description and PBFT
    /// metadata.
    pub(crate) fn offer(
        &mut self,
        machine: &Machine<PbftMessage>,
        meta: &SnapshotMeta,
    ) -> Option<(PbftSnapshot, PbftMetadata)> {
        let (snapshot, metadata) = describe(machine, meta)?;
        self.offered.insert(snapshot.sequence, meta.position);
        while self.offered.len() > OFFERED_MAX {
            self.offered.pop_first();
        }
        Some((snapshot, metadata))
    }

    pub(crate) fn position(&self, sequence: Sequence) -> Option<LogPosition> {
        self.offered.get(&sequence).copied()
    }

    /// Converts a chunk that was read for a peer into a protocol input.
    pub(crate) fn on_chunk(
        &self,
        to: MemberId,
        position: LogPosition,
        offset: u64,
        bytes: Option<Bytes>,
    ) -> Option<PbftInput> {
        let (sequence, _) = self.offered.iter().find(|(_, offered)| **offered == position)?;
        Some(PbftInput::SnapshotChunk { to, sequence: *sequence, offset, bytes })
    }

    /// Passes the next bytes of a snapshot to the machine, which persists the file only if its
    /// state matches the digest that f + 1 members signed. Returns a protocol input if the snapshot
    /// is rejected immediately.
    pub(crate) fn write(
        &mut self,
        now: Time,
        machine: &mut Machine<PbftMessage>,
        snapshot: PbftSnapshot,
        (offset, bytes): (u64, &[u8]),
    ) -> Option<PbftInput> {
        let meta = decode_all::<SnapshotMeta>(&snapshot.file).ok();
        let Some(meta) = meta.filter(|meta| meta.len == snapshot.len) else {
            return Some(PbftInput::SnapshotRead { sequence: snapshot.sequence, contents: None });
        };
        machine.write_sealed_chunk(now, &meta, snapshot.digest.0, offset, bytes);
        self.incoming = Some((snapshot, meta));
        None
    }

    /// Returns the protocol input for an incoming snapshot that the machine has persisted or
    /// discarded.
    pub(crate) fn on_received(
        &self,
        machine: &Machine<PbftMessage>,
        is_persisted: bool,
    ) -> Option<PbftInput> {
        let (snapshot, meta) = self.incoming.as_ref()?;
        let contents = describe(machine, meta).filter(|_| is_persisted);
        let contents = contents.map(|(persisted, metadata)| (persisted.digest, metadata.ledger));
        Some(PbftInput::SnapshotRead { sequence: snapshot.sequence, contents })
    }

    pub(crate) fn is_incoming(&self, position: LogPosition) -> bool {
        self.incoming.as_ref().is_some_and(|(_, meta)| meta.position == position)
    }

    /// Replaces the machine's state with the received snapshot, and returns its PBFT metadata.
    pub(crate) fn install(
        &mut self,
        now: Time,
        machine: &mut Machine<PbftMessage>,
    ) -> PbftMetadata {
        let (_, meta) =
            self.incoming.take().expect("the protocol installs only received snapshots");
        machine.install_snapshot(now, meta.position);
        self.offer(machine, &meta).expect("the metadata was already decoded once").1
    }
}

fn describe(
    machine: &Machine<PbftMessage>,
    meta: &SnapshotMeta,
) -> Option<(PbftSnapshot, PbftMetadata)> {
    let seal = machine.seal(meta.position.index)?;
    let metadata: PbftMetadata = decode_all(&seal.metadata).ok()?;
    let snapshot = PbftSnapshot {
        sequence: metadata.ledger.sequence(),
        digest: Hash(seal.digest),
        size: seal.size,
        len: meta.len,
        file: encode_to_vec(meta).into(),
    };
    Some((snapshot, metadata))
}

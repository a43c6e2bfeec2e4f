//! Snapshot metadata used by the protocol.
//!
//! All members take snapshots at the same checkpoints. Their files may differ in framing, but the
//! state in them has the same digest.

use synod_base::{Bytes, fields};

use crate::hash::Hash;
use crate::numbers::Sequence;
use crate::vote::SignedVote;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PbftSnapshot {
    /// The checkpoint at which the snapshot was taken.
    pub sequence: Sequence,
    /// Covers the ledger and the state machine's state.
    pub digest: Hash,
    /// The number of bytes that the digest covers.
    pub size: u64,
    /// The length of this member's file.
    pub len: u64,
    /// Opaque metadata that the state machine needs to receive the file.
    pub file: Bytes,
}

/// A member's signed statement that it can send a snapshot of the agreed state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotOffer {
    pub snapshot: PbftSnapshot,
    pub signed: SignedVote,
}

impl PbftSnapshot {
    /// Returns the hash that an offer signs, which is independent of the file's framing.
    #[must_use]
    pub fn state_hash(&self) -> Hash {
        Hash::of("state", &(self.digest, self.size))
    }

    /// Returns whether the file length is plausible for the state's size. Without this check, a
    /// faulty peer could send unlimited data.
    pub(crate) fn is_plausible(&self) -> bool {
        (1..=self.size.saturating_mul(2).saturating_add(1 << 20)).contains(&self.len)
    }
}

fields!(PbftSnapshot { sequence, digest, size, len, file });
fields!(SnapshotOffer { snapshot, signed });

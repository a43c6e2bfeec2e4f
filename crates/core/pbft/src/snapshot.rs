//! Snapshots, as far as the protocol knows them.
//!
//! All members cut their snapshots at the same checkpoints. Their files may differ in framing, but the
//! state in them has one digest.

use synod_base::{Bytes, fields};

use crate::hash::Hash;
use crate::numbers::Sequence;
use crate::vote::SignedVote;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PbftSnapshot {
    /// The checkpoint at which it was cut.
    pub sequence: Sequence,
    /// Covers the ledger and the state machine's state.
    pub digest: Hash,
    /// The bytes that the digest covers.
    pub size: u64,
    /// The bytes of this member's file.
    pub len: u64,
    /// What the state machine needs in order to receive that file.
    pub file: Bytes,
}

/// A member's word that a snapshot holds the agreed state, and that it can send it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotOffer {
    pub snapshot: PbftSnapshot,
    pub signed: SignedVote,
}

impl PbftSnapshot {
    /// What offers of this state sign, whatever their files.
    #[must_use]
    pub fn state_hash(&self) -> Hash {
        Hash::of("state", &(self.digest, self.size))
    }

    /// Whether framing can explain the file's length. A liar could send bytes for ever otherwise.
    pub(crate) fn is_plausible(&self) -> bool {
        (1..=self.size.saturating_mul(2).saturating_add(1 << 20)).contains(&self.len)
    }
}

fields!(PbftSnapshot { sequence, digest, size, len, file });
fields!(SnapshotOffer { snapshot, signed });

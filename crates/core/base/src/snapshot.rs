//! Snapshot metadata, shared by the consensus protocols and the state machine.

use alloc::vec::Vec;

use crate::{Decode, DecodeError, Encode, LogPosition, Membership, Reader};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot covers.
    pub position: LogPosition,
    /// The membership as of that entry, including the old voters if it is joint.
    pub membership: Membership,
    /// File size in bytes.
    pub len: u64,
    /// Checksum of the file, which distinguishes two snapshots at the same position.
    pub checksum: u64,
}

impl Encode for SnapshotMeta {
    fn encode(&self, out: &mut Vec<u8>) {
        self.position.encode(out);
        self.membership.encode(out);
        self.len.encode(out);
        self.checksum.encode(out);
    }
}

impl Decode for SnapshotMeta {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            position: Decode::decode(input)?,
            membership: Decode::decode(input)?,
            len: Decode::decode(input)?,
            checksum: Decode::decode(input)?,
        })
    }
}

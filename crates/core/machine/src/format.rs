//! The format file, which holds a data directory's identity, format version and initial membership.

use alloc::vec;
use alloc::vec::Vec;

use synod_base::{
    ClusterId, Decode, DecodeError, Encode, MemberId, Membership, Reader, checksum, decode_all,
    encode_to_vec,
};
use synod_wal::{DiskOp, FileName};

/// The version that this release writes and reads.
pub(crate) const FORMAT_VERSION: u32 = 3;

const MAGIC: [u8; 8] = *b"SYNODDIR";

/// The cluster and member that own a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreIdentity {
    pub cluster: ClusterId,
    pub member: MemberId,
}

/// The initial settings for an empty data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootstrapConfig {
    pub identity: StoreIdentity,
    /// The membership before the first entry, which must be equal on all initial members. Empty for
    /// a member that joins later and learns it from the leader.
    pub membership: Membership,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FormatFile {
    pub(crate) version: u32,
    pub(crate) identity: StoreIdentity,
    /// The membership before the first entry.
    pub(crate) membership: Membership,
}

impl FormatFile {
    pub(crate) fn new(bootstrap: BootstrapConfig) -> Self {
        let BootstrapConfig { identity, membership } = bootstrap;
        Self { version: FORMAT_VERSION, identity, membership }
    }

    /// Returns the operations that create the file atomically.
    pub(crate) fn ops(&self) -> Vec<DiskOp> {
        let (from, to) = (FileName::FormatDraft, FileName::Format);
        vec![
            DiskOp::Create { file: from, len: 0 },
            DiskOp::Write { file: from, offset: 0, bytes: encode_to_vec(self) },
            DiskOp::Sync { file: from },
            DiskOp::Rename { from, to },
            DiskOp::SyncDirectory,
        ]
    }

    /// Decodes the file. The version field stays readable in all future formats.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_all(bytes)
    }
}

impl Encode for FormatFile {
    fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&MAGIC);
        self.version.encode(out);
        self.identity.cluster.encode(out);
        self.identity.member.encode(out);
        self.membership.encode(out);
        checksum(0, &out[start..]).encode(out);
    }
}

impl Decode for FormatFile {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        if input.array()? != MAGIC {
            return Err(start.error("the magic of a data directory"));
        }
        let version = u32::decode(input)?;
        let identity =
            StoreIdentity { cluster: ClusterId::decode(input)?, member: MemberId::decode(input)? };
        // The rest of another version's file cannot be validated.
        if version != FORMAT_VERSION {
            input.take(input.remaining())?;
            return Ok(Self { version, identity, membership: Membership::default() });
        }
        let format = Self { version, identity, membership: Membership::decode(input)? };
        let start = input.clone();
        let mut body = encode_to_vec(&format);
        body.truncate(body.len() - 8);
        if u64::decode(input)? != checksum(0, &body) {
            return Err(start.error("a matching checksum"));
        }
        Ok(format)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format() -> FormatFile {
        FormatFile::new(BootstrapConfig {
            identity: StoreIdentity { cluster: ClusterId::new(0x1122), member: MemberId::new(3) },
            membership: Membership::new([MemberId::new(3)]),
        })
    }

    #[test]
    fn golden_bytes() {
        #[rustfmt::skip]
        let golden = [
            b'S', b'Y', b'N', b'O', b'D', b'D', b'I', b'R',
            3, 0, 0, 0, // version
            0x22, 0x11, 0, 0, 0, 0, 0, 0, // cluster
            3, 0, 0, 0, 0, 0, 0, 0, // member
            1, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, // voters
            0, 0, 0, 0, // outgoing voters
            0, 0, 0, 0, // learners
        ];
        let bytes = encode_to_vec(&format());
        assert_eq!(bytes[..48], golden);
        assert_eq!(bytes[48..], checksum(0, &golden).to_le_bytes());
        assert_eq!(FormatFile::read(&bytes), Ok(format()));
    }

    #[test]
    fn detects_bit_flips_and_truncation() {
        let bytes = encode_to_vec(&format());
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let read = FormatFile::read(&flipped);
            assert!(
                read.is_err() || read.is_ok_and(|format| format.version != FORMAT_VERSION),
                "bit {bit}"
            );
        }
        for len in 0..bytes.len() {
            assert!(FormatFile::read(&bytes[..len]).is_err(), "cut at {len}");
        }
    }
}

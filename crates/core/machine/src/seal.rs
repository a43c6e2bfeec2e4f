//! Seals: a cryptographic digest of a snapshot, for members that do not believe each other.
//!
//! The keyspaces' own digest leaves out the history, and a forger could match it. A seal is SHA-256 over
//! everything that a reader takes from the file. Members cut one state into different chunks, so the
//! seal covers the chunks' contents and not their bounds.

use sha2::{Digest as _, Sha256};
use synod_base::{Bytes, encode_to_vec};

/// What identifies the state in a sealed snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSeal {
    /// The protocol's own share of the state.
    pub metadata: Bytes,
    pub digest: [u8; 32],
    /// The bytes that the digest covers.
    pub size: u64,
}

/// A seal in the making.
#[derive(Clone, Debug)]
pub(crate) struct SealHasher {
    metadata: Bytes,
    hasher: Sha256,
    size: u64,
}

impl SealHasher {
    pub(crate) fn new(header: &[u8], metadata: &[u8]) -> Self {
        let metadata = Bytes::from(metadata);
        let prefix = encode_to_vec(&(Bytes::from(header), metadata.clone()));
        let hasher = Sha256::new().chain_update(b"synod snapshot\0").chain_update(&prefix);
        Self { metadata, hasher, size: prefix.len() as u64 }
    }

    /// Each chunk begins with the format's version, of which a reader takes only one.
    pub(crate) fn add_chunk(&mut self, chunk: &[u8]) {
        let content = chunk.get(1..).unwrap_or_default();
        self.hasher.update(content);
        self.size += content.len() as u64;
    }

    pub(crate) fn finish(self) -> SnapshotSeal {
        SnapshotSeal {
            metadata: self.metadata,
            digest: self.hasher.finalize().into(),
            size: self.size,
        }
    }
}

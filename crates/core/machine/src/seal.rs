//! Seals: cryptographic digests of snapshots, for members that do not trust each other.
//!
//! The keyspaces' own digest omits the history and can be forged. A seal is SHA-256 over everything
//! that a reader uses from the file. Members may split the same state into different chunks, so the
//! seal covers the chunks' contents but not their boundaries.

use sha2::{Digest as _, Sha256};
use synod_base::{Bytes, encode_to_vec};

/// Identifies the state in a sealed snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotSeal {
    /// The consensus protocol's part of the state.
    pub metadata: Bytes,
    pub digest: [u8; 32],
    /// The number of bytes that the digest covers.
    pub size: u64,
}

/// Computes a [`SnapshotSeal`] incrementally.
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

    /// Hashes a chunk without its leading version byte, for which readers accept only one value.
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

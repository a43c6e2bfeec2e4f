//! The human-readable fields of a receipt.

use serde::{Deserialize, Serialize};
use synod_base::Revision;
use synod_pbft::Epoch;

use super::{ReceiptConsensus, VerifiedReceipt};
use crate::text::base64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReceiptSummary {
    consensus: ReceiptConsensus,
    cluster: String,
    keyspace: u32,
    key: TextOrBase64,
    value: Option<TextOrBase64>,
    modified: Option<u64>,
    revision: u64,
    position: u64,
    epoch: Option<u64>,
    signers: Vec<String>,
}

/// Bytes, serialized as a string if they are valid UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum TextOrBase64 {
    Binary { base64: String },
    Utf8(String),
}

impl ReceiptSummary {
    pub(super) fn new(verified: &VerifiedReceipt) -> Self {
        Self {
            consensus: verified.consensus,
            cluster: verified.cluster.clone(),
            keyspace: verified.keyspace.get(),
            key: TextOrBase64::new(&verified.key),
            value: verified.value.as_deref().map(TextOrBase64::new),
            modified: verified.modified.map(Revision::get),
            revision: verified.revision.get(),
            position: verified.position,
            epoch: verified.epoch.map(Epoch::get),
            signers: verified.signers.clone(),
        }
    }
}

impl TextOrBase64 {
    fn new(bytes: &[u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok(text) => Self::Utf8(text.to_owned()),
            Err(_) => Self::Binary { base64: base64(bytes) },
        }
    }
}

//! Receipts: signed files that prove a key's value at one point in the store's history and can be
//! verified offline.
//!
//! A receipt has human-readable fields and a proof. [`Receipt::verify`] recomputes the fields from
//! the proof's signed bytes, and rejects a receipt whose fields differ. A receipt proves nothing
//! about the key's current value.

mod pbft;
mod raft;
mod summary;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_base::{Bytes, KeyspaceId, Revision};
use synod_pbft::Epoch;
use synod_remote::RemoteSecurity;
use synod_store::Error;
use thiserror::Error as ThisError;

use self::summary::ReceiptSummary;
use crate::text::{differing_field, sanitize};
use crate::{PbftClient, RosterFile, RosterFileError};

/// The file format version.
const FORMAT: u32 = 1;

/// A receipt file. Its content is untrusted until [`verify`](Self::verify) succeeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Receipt {
    format: u32,
    receipt: ReceiptSummary,
    proof: ReceiptProof,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ReceiptProof {
    Pbft(pbft::PbftProof),
    Raft(raft::RaftProof),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReceiptConsensus {
    Pbft,
    Raft,
}

/// The facts that a receipt's signed bytes prove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedReceipt {
    pub consensus: ReceiptConsensus,
    /// The cluster's name under PBFT, and its id under Raft.
    pub cluster: String,
    pub keyspace: KeyspaceId,
    pub key: Bytes,
    /// `None` if the key was absent.
    pub value: Option<Bytes>,
    /// The revision that wrote the value.
    pub modified: Option<Revision>,
    /// The keyspace's revision at which the key was read.
    pub revision: Revision,
    /// The batch that ordered the read. Raft orders no reads, so there it is the revision.
    pub position: u64,
    /// Under PBFT, the epoch whose roster has the signers.
    pub epoch: Option<Epoch>,
    /// The signers' names, sorted.
    pub signers: Vec<String>,
}

/// A receipt failed verification.
#[derive(Debug, ThisError)]
pub enum ReceiptError {
    #[error("the receipt's field `{field}` does not match the signed data")]
    Altered { field: String },
    #[error("invalid receipt file: {problem}")]
    Malformed { problem: String },
    #[error(transparent)]
    Roster(#[from] RosterFileError),
    #[error("the receipt is not valid for this roster: {problem}")]
    Unproven { problem: String },
}

/// Fetches a receipt from a PBFT store for the current value or the absence of `key`.
///
/// # Errors
/// Fails if [`PbftClient::call`] fails or the store rejects the read.
pub async fn get(client: &PbftClient, keyspace: KeyspaceId, key: Bytes) -> Result<Receipt, Error> {
    let (proof, verified) = pbft::get(client, keyspace, key).await?;
    Ok(Receipt {
        format: FORMAT,
        receipt: ReceiptSummary::new(&verified),
        proof: ReceiptProof::Pbft(proof),
    })
}

/// Fetches a receipt from a Raft store whose members have the keys listed in `roster`.
///
/// # Errors
/// Fails with `Unreachable` if no majority signs the same statement. The error lists each member's
/// response.
pub async fn get_under_raft(
    roster: &RosterFile,
    security: &RemoteSecurity,
    keyspace: KeyspaceId,
    key: Bytes,
    timeout: Duration,
) -> Result<Receipt, Error> {
    let request = raft::AttestRequest { roster, security, keyspace, key, timeout };
    let (proof, verified) = request.collect_proof().await?;
    Ok(Receipt {
        format: FORMAT,
        receipt: ReceiptSummary::new(&verified),
        proof: ReceiptProof::Raft(proof),
    })
}

impl Receipt {
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a receipt has only text and numbers") + "\n"
    }

    /// # Errors
    /// Fails if the text is malformed or has an unsupported format version.
    pub fn from_json(json: &str) -> Result<Self, ReceiptError> {
        let receipt: Self =
            serde_json::from_str(json).map_err(|error| malformed(&sanitize(&error)))?;
        match receipt.format {
            FORMAT => Ok(receipt),
            other => {
                Err(malformed(&format!("unsupported format version {other}; use a later release")))
            }
        }
    }

    /// Verifies the receipt offline against a trusted roster.
    ///
    /// # Errors
    /// Fails if too few members have signed, a signature is invalid, or a readable field was
    /// modified.
    pub fn verify(&self, roster: &RosterFile) -> Result<VerifiedReceipt, ReceiptError> {
        let verified = match &self.proof {
            ReceiptProof::Pbft(proof) => proof.verify(&roster.epochs()?)?,
            ReceiptProof::Raft(proof) => proof.verify(roster)?,
        };
        match differing_field(&self.receipt, &ReceiptSummary::new(&verified)) {
            Some(field) => Err(ReceiptError::Altered { field }),
            None => Ok(verified),
        }
    }
}

impl fmt::Display for ReceiptConsensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pbft => "pbft",
            Self::Raft => "raft",
        })
    }
}

fn malformed(problem: &str) -> ReceiptError {
    ReceiptError::Malformed { problem: problem.into() }
}

fn unproven(problem: &str) -> ReceiptError {
    ReceiptError::Unproven { problem: problem.into() }
}

//! Receipts: files that prove offline what a key held at a position, and who says so.
//!
//! A receipt has readable fields and a proof. [`Receipt::verify`] computes the fields from the proof's
//! signed bytes, and refuses a receipt whose readable fields differ. A receipt says nothing about what
//! the key holds now.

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

/// The version of the file.
const FORMAT: u32 = 1;

/// Nothing in it counts before [`verify`](Self::verify).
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

/// What the signed bytes of a receipt say.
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
    /// Their names, sorted.
    pub signers: Vec<String>,
}

/// Why a receipt proves nothing.
#[derive(Debug, ThisError)]
pub enum ReceiptError {
    #[error("the receipt's field `{field}` is not what its members have signed")]
    Altered { field: String },
    #[error("this is no receipt: {problem}")]
    Malformed { problem: String },
    #[error(transparent)]
    Roster(#[from] RosterFileError),
    #[error("the receipt does not hold under this roster: {problem}")]
    Unproven { problem: String },
}

/// A receipt from a PBFT store for what `key` holds now, or for its absence.
///
/// # Errors
/// As [`PbftClient::call`], and when the store refuses the read.
pub async fn get(client: &PbftClient, keyspace: KeyspaceId, key: Bytes) -> Result<Receipt, Error> {
    let (proof, verified) = pbft::get(client, keyspace, key).await?;
    Ok(Receipt {
        format: FORMAT,
        receipt: ReceiptSummary::new(&verified),
        proof: ReceiptProof::Pbft(proof),
    })
}

/// The same from a Raft store, whose members have the keys that `roster` lists.
///
/// # Errors
/// `Unreachable` when no majority signs the same statement; it says what each member answered.
pub async fn get_under_raft(
    roster: &RosterFile,
    security: &RemoteSecurity,
    keyspace: KeyspaceId,
    key: Bytes,
    timeout: Duration,
) -> Result<Receipt, Error> {
    let request = raft::AttestRequest { roster, security, keyspace, key, timeout };
    let (proof, verified) = request.get().await?;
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
    /// When the text is no receipt that this release can read.
    pub fn from_json(json: &str) -> Result<Self, ReceiptError> {
        let receipt: Self =
            serde_json::from_str(json).map_err(|error| malformed(&sanitize(&error)))?;
        match receipt.format {
            FORMAT => Ok(receipt),
            other => Err(malformed(&format!("its format is {other}; use a later release"))),
        }
    }

    /// Checks it against the roster that the verifier trusts. It needs no network.
    ///
    /// # Errors
    /// When too few members have signed, a signature does not hold, or a readable field was changed.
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

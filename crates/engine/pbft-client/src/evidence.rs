//! Evidence files, which prove that a member signed two contradictory votes.
//!
//! A file has a human-readable summary and the signed votes. [`verify`] recomputes the summary from
//! the votes, and rejects a file whose summary differs.

use serde::{Deserialize, Serialize};
use synod_crypto::Ed25519;
use synod_pbft::{
    Epoch, EpochChain, Evidence, Handover, Hash, PublicKey, Sequence, SignedVote, View, VotePhase,
};
use thiserror::Error as ThisError;

use crate::text::{Base64Encoded, differing_field, sanitize};

/// The file format version.
const FORMAT: u32 = 1;

/// A verified equivocation: the member, the position and the two digests that it signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Equivocation {
    /// The member's name.
    pub member: String,
    pub key: PublicKey,
    pub epoch: Epoch,
    pub view: View,
    pub sequence: Sequence,
    pub phase: VotePhase,
    pub digests: [Hash; 2],
}

/// An evidence file failed verification.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum EvidenceError {
    #[error("the evidence's field `{field}` does not match the signed data")]
    Altered { field: String },
    #[error("invalid evidence file: {problem}")]
    Malformed { problem: String },
    #[error(
        "the evidence does not contain two conflicting votes signed by a member of this roster"
    )]
    Unproven,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EvidenceFile {
    format: u32,
    /// `None` if the votes are not valid evidence.
    evidence: Option<EvidenceSummary>,
    votes: [Base64Encoded<SignedVote>; 2],
    /// The roster changes from the founding roster to the epoch of the votes.
    handovers: Vec<Base64Encoded<Handover>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EvidenceSummary {
    cluster: String,
    member: String,
    key: String,
    epoch: u64,
    view: u64,
    sequence: u64,
    phase: String,
    digests: [String; 2],
}

/// Serializes evidence so that it can be verified with only the founding roster.
#[must_use]
pub fn to_json(evidence: &Evidence, epochs: &EpochChain) -> String {
    let handovers = epochs.handovers_from(Epoch::ZERO).iter();
    let earlier = handovers.filter(|it| it.certificate.vote.epoch < evidence.first.vote.epoch);
    let file = EvidenceFile {
        format: FORMAT,
        evidence: verify_votes(evidence, epochs)
            .map(|equivocation| EvidenceSummary::new(&equivocation, epochs)),
        votes: [Base64Encoded(evidence.first), Base64Encoded(evidence.second)],
        handovers: earlier.cloned().map(Base64Encoded).collect(),
    };
    serde_json::to_string_pretty(&file).expect("evidence has only text and numbers") + "\n"
}

/// Verifies an evidence file offline against a trusted roster.
///
/// # Errors
/// Fails if the file is malformed, proves no equivocation, or has a modified readable field.
pub fn verify(json: &str, trusted: &EpochChain) -> Result<Equivocation, EvidenceError> {
    let file: EvidenceFile = serde_json::from_str(json)
        .map_err(|error| EvidenceError::Malformed { problem: sanitize(&error) })?;
    if file.format != FORMAT {
        let problem = format!("unsupported format version {}; use a later release", file.format);
        return Err(EvidenceError::Malformed { problem });
    }
    let mut epochs = trusted.clone();
    let trusted_handover_count = trusted.handovers_from(Epoch::ZERO).len();
    if !file
        .handovers
        .iter()
        .skip(trusted_handover_count)
        .all(|Base64Encoded(it)| epochs.extend(&Ed25519, it))
    {
        return Err(EvidenceError::Unproven);
    }
    let [Base64Encoded(first), Base64Encoded(second)] = file.votes;
    let equivocation =
        verify_votes(&Evidence { first, second }, &epochs).ok_or(EvidenceError::Unproven)?;
    match differing_field(&file.evidence, &Some(EvidenceSummary::new(&equivocation, &epochs))) {
        Some(field) => Err(EvidenceError::Altered { field }),
        None => Ok(equivocation),
    }
}

/// Returns the equivocation that `evidence` proves, if any.
#[must_use]
pub fn verify_votes(evidence: &Evidence, epochs: &EpochChain) -> Option<Equivocation> {
    let (member, vote) = (evidence.culprit(&Ed25519, epochs)?, evidence.first.vote);
    Some(Equivocation {
        member: member.name.clone(),
        key: member.key,
        epoch: vote.epoch,
        view: vote.view,
        sequence: vote.sequence,
        phase: vote.phase,
        digests: [vote.digest, evidence.second.vote.digest],
    })
}

/// Returns the name of a phase as used in files and tables.
#[must_use]
pub fn phase_name(phase: VotePhase) -> &'static str {
    match phase {
        VotePhase::Checkpoint => "checkpoint",
        VotePhase::Commit => "commit",
        VotePhase::NewView => "new-view",
        VotePhase::Prepare => "prepare",
        VotePhase::Reply => "reply",
        VotePhase::State => "state",
        VotePhase::ViewChange => "view-change",
    }
}

impl EvidenceSummary {
    fn new(equivocation: &Equivocation, epochs: &EpochChain) -> Self {
        Self {
            cluster: epochs.first().roster.cluster().to_owned(),
            member: equivocation.member.clone(),
            key: equivocation.key.to_string(),
            epoch: equivocation.epoch.get(),
            view: equivocation.view.get(),
            sequence: equivocation.sequence.get(),
            phase: phase_name(equivocation.phase).to_owned(),
            digests: equivocation.digests.map(|digest| digest.to_string()),
        }
    }
}

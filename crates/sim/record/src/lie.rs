//! Byzantine behaviours of members and clients.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ClientId;

/// One way in which a Byzantine member breaks the protocol. The member otherwise runs the
/// production code. All Byzantine members of a run share their signing keys and received messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Lie {
    /// Reports false views, epochs and sequence numbers in its status.
    #[serde(rename = "boast")]
    WrongStatus,
    /// Ignores the requests of one client.
    Censor { client: ClientId },
    /// Always requests a view change in its status.
    #[serde(rename = "complain")]
    DemandViewChange,
    /// Delays its proposals.
    Delay { by_us: u64 },
    /// Sends conflicting proposals and votes to these members. Under Raft, sends them different
    /// entries.
    Equivocate { to: Vec<u32> },
    /// Continuously sends votes for distant sequence numbers, view changes and fetch requests.
    Flood,
    /// Corrupts random bytes of its messages.
    #[serde(rename = "garble")]
    CorruptBytes,
    /// Signs votes, view changes and evidence under other members' ids.
    Impersonate,
    /// Proposes requests that no client has signed.
    #[serde(rename = "invent")]
    ForgeRequests,
    /// Adds `by` to the sequence numbers of its proposals.
    #[serde(rename = "jump")]
    SkipSequences { by: u64 },
    /// Proposes timestamps that are `by_us` in the future.
    #[serde(rename = "misdate")]
    FutureTimestamps { by_us: u64 },
    /// Proposes batches that do not match the signed digest.
    #[serde(rename = "mismatch")]
    WrongDigest,
    /// Proposes requests that were already executed.
    #[serde(rename = "repeat")]
    RepeatRequests,
    /// Resends old messages, including those of other members.
    Replay,
    /// Sends nothing to these members.
    Silent { to: Vec<u32> },
    /// Runs a second copy with the same key, from a copied or blank disk. The other nodes are
    /// reassigned between the copies every `period_us`.
    Twins { period_us: u64, is_blank: bool },
    /// Proposes in future views, and for sequence numbers already in use.
    #[serde(rename = "usurp")]
    ProposeOutOfTurn,
    /// Sends no commit votes or decisions.
    WithholdCommits,
    /// Sends no prepare votes as a backup.
    WithholdPrepares,
    /// Sends decisions, checkpoints and handovers with invalid certificates.
    WrongCertificates,
    /// Sends new views that drop or replace prepared batches, or lack a quorum.
    WrongNewView,
    /// Sends false results to clients, the same ones as the other Byzantine members.
    WrongReplies,
    /// Offers a false snapshot, sends bytes that differ from its offer, or sends them slowly.
    WrongSnapshots,
    /// Sends view changes with missing, outdated or forged certificates.
    WrongViewChange,
}

/// An attack that the faulty client repeats periodically. The roster lists the client's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientAttack {
    /// Sends valid requests, so that the primary always appears to make progress.
    #[serde(rename = "chatter")]
    FillerRequests,
    /// Signs two requests with the same timestamp and sends them to different members.
    Equivocate,
    /// Sends invalid signatures.
    Forge,
    /// Opens a new session for each request, with past and future timestamps.
    #[serde(rename = "sessions")]
    FloodSessions,
    /// Sends each request to only one member.
    #[serde(rename = "whisper")]
    SendToOneMember,
}

/// Formats the text that follows the member's name: `equivocates to n3 n4`.
impl fmt::Display for Lie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |to: &[u32]| to.iter().map(|member| format!(" n{member}")).collect::<String>();
        f.write_str(match self {
            Self::Censor { client } => return write!(f, "censors c{client}"),
            Self::Delay { by_us } => return write!(f, "delays proposals by {by_us} us"),
            Self::Equivocate { to } => return write!(f, "equivocates to{}", names(to)),
            Self::SkipSequences { by } => return write!(f, "skips {by} numbers"),
            Self::FutureTimestamps { by_us } => {
                return write!(f, "dates proposals {by_us} us ahead");
            }
            Self::Silent { to } => return write!(f, "is silent to{}", names(to)),
            Self::WrongStatus => "reports false statuses",
            Self::DemandViewChange => "demands view changes",
            Self::Flood => "floods",
            Self::CorruptBytes => "corrupts messages",
            Self::Impersonate => "impersonates",
            Self::ForgeRequests => "invents requests",
            Self::WrongDigest => "swaps batches",
            Self::RepeatRequests => "repeats requests",
            Self::Replay => "replays",
            Self::Twins { .. } => "has a twin",
            Self::ProposeOutOfTurn => "proposes out of turn",
            Self::WithholdCommits => "withholds commits",
            Self::WithholdPrepares => "withholds prepares",
            Self::WrongCertificates => "sends wrong certificates",
            Self::WrongNewView => "sends wrong new views",
            Self::WrongReplies => "sends wrong replies",
            Self::WrongSnapshots => "sends wrong snapshots",
            Self::WrongViewChange => "sends wrong view changes",
        })
    }
}

/// Formats the text that follows "client".
impl fmt::Display for ClientAttack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FillerRequests => "sends filler requests",
            Self::Equivocate => "equivocates",
            Self::Forge => "forges signatures",
            Self::FloodSessions => "floods sessions",
            Self::SendToOneMember => "sends to one member only",
        })
    }
}

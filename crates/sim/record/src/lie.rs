//! What faulty members and faulty clients do.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ClientId;

/// One way in which a member breaks the protocol. Apart from its lies, it runs the production code.
/// All liars of a run share their keys and whatever they hear.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Lie {
    /// Its statuses claim views, epochs and batches that it does not have.
    Boast,
    /// It ignores the requests of one client.
    Censor { client: ClientId },
    /// Its statuses always ask for the next view.
    Complain,
    /// Its proposals leave this much later.
    Delay { by_us: u64 },
    /// It proposes and votes for something else towards these members. Under Raft, they get other
    /// entries than the rest.
    Equivocate { to: Vec<u32> },
    /// It sends votes for places far ahead, view changes and questions without end.
    Flood,
    /// It changes random bytes of its messages.
    Garble,
    /// It signs votes, view changes and evidence in the names of others.
    Impersonate,
    /// It proposes requests that no client has signed.
    Invent,
    /// It adds this to the sequence numbers of its proposals.
    Jump { by: u64 },
    /// It proposes a time that is so far ahead.
    Misdate { by_us: u64 },
    /// Its proposals carry another batch than the one whose digest they sign.
    Mismatch,
    /// It proposes requests again that were executed.
    Repeat,
    /// It sends old messages again, those of others too.
    Replay,
    /// It sends nothing to these members.
    Silent { to: Vec<u32> },
    /// A second copy runs with the same key, from a copy of the disk or from an empty one. Who hears
    /// which copy changes every so often.
    Twins { period_us: u64, is_blank: bool },
    /// It proposes in views that have not begun, and for places that are taken.
    Usurp,
    /// It sends no commit votes, and no decisions.
    WithholdCommits,
    /// It sends no prepare votes as a backup.
    WithholdPrepares,
    /// It sends decisions, checkpoints and handovers whose certificates prove something else.
    WrongCertificates,
    /// Its new views drop or replace what must be carried over, or rest on too little.
    WrongNewView,
    /// It tells clients false results, the same ones as the other liars.
    WrongReplies,
    /// It offers a false state, sends other bytes than it has offered, or trickles.
    WrongSnapshots,
    /// Its view changes hide certificates, or show outdated or forged ones.
    WrongViewChange,
}

/// What the faulty client does, several times in each timeout. The roster lists its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClientAttack {
    /// It sends good requests, so that a primary always has something to show.
    Chatter,
    /// It signs two requests with one timestamp, for different members.
    Equivocate,
    /// Its signatures do not hold.
    Forge,
    /// It opens a new session for each request, with times in the past and the future.
    Sessions,
    /// It sends each request to one member only.
    Whisper,
}

/// What follows the member's name: `equivocates to n3 n4`.
impl fmt::Display for Lie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |to: &[u32]| to.iter().map(|member| format!(" n{member}")).collect::<String>();
        f.write_str(match self {
            Self::Censor { client } => return write!(f, "censors c{client}"),
            Self::Delay { by_us } => return write!(f, "delays proposals by {by_us} us"),
            Self::Equivocate { to } => return write!(f, "equivocates to{}", names(to)),
            Self::Jump { by } => return write!(f, "skips {by} numbers"),
            Self::Misdate { by_us } => return write!(f, "dates proposals {by_us} us ahead"),
            Self::Silent { to } => return write!(f, "is silent to{}", names(to)),
            Self::Boast => "boasts",
            Self::Complain => "complains",
            Self::Flood => "floods",
            Self::Garble => "garbles",
            Self::Impersonate => "impersonates",
            Self::Invent => "invents requests",
            Self::Mismatch => "swaps batches",
            Self::Repeat => "repeats requests",
            Self::Replay => "replays",
            Self::Twins { .. } => "has a twin",
            Self::Usurp => "usurps",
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

/// What follows "a client".
impl fmt::Display for ClientAttack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Chatter => "chatters",
            Self::Equivocate => "equivocates",
            Self::Forge => "forges",
            Self::Sessions => "piles up sessions",
            Self::Whisper => "whispers",
        })
    }
}

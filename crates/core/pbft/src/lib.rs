//! PBFT as a sans-I/O state machine (Castro and Liskov, "Practical Byzantine Fault Tolerance", OSDI
//! 1999; section numbers in this crate refer to that paper).
//!
//! Of 3f + 1 members, f may be Byzantine: they may lie, stay silent or collude. The others still
//! execute the same requests in the same order. [`Pbft`] takes time, requests, messages and I/O
//! completions as [`PbftInput`]s and returns ordered [`PbftOutput`]s. It owns no clock, disk or
//! network, and signs through a [`Signer`].
//!
//! | topic | modules |
//! |---|---|
//! | membership and quorum sizes | `roster`, `committee`, `epochs` |
//! | signed votes | `vote`, `tally`, `evidence` |
//! | client requests and replies (§4.1) | `request`, `pending`, `ledger`, `reply` |
//! | the three phases (§4.2) | `ordering` |
//! | checkpoints and watermarks (§4.3) | `checkpoints` |
//! | view changes (§4.4, §4.5.2) | `failure_detector`, `views`, `view_change` |
//! | catching up | `peers`, `decisions`, `transfer` |
//! | crash recovery | `journal`, `recovery` |
//!
//! Differences from the paper:
//!
//! - Everything is signed; there are no MACs. So a third party can check any vote, and a faulty
//!   client cannot make a request that only some members accept.
//! - Members crash and restart. A vote is sent only after its journal record is durable.
//! - Reads are ordered like writes. The paper's fast path for them is not live under a faulty
//!   primary (Berger, Reiser and Bessani, SRDS 2021).
//! - Signatures are checked in the core, not before it. Only the core knows the epoch's keys, and
//!   which votes it no longer needs.

#![no_std]

extern crate alloc;

mod batch;
mod checkpoints;
mod committee;
mod context;
mod decisions;
mod epochs;
mod evidence;
mod failure_detector;
mod hash;
mod hex;
mod input;
mod journal;
mod keys;
mod ledger;
mod message;
mod numbers;
mod options;
mod ordering;
mod output;
mod overview;
mod pbft;
mod peers;
mod pending;
mod record;
mod recovery;
mod reply;
mod request;
mod roster;
mod snapshot;
mod tally;
mod transfer;
mod view_change;
mod views;
mod vote;

pub use batch::{CommittedBatch, RequestBatch};
pub use committee::Committee;
pub use epochs::{EpochChain, Handover};
pub use evidence::Evidence;
pub use hash::{Hash, Hasher};
pub use input::PbftInput;
pub use keys::{PublicKey, Signature, SignatureClaim, Signer, Verifier};
pub use ledger::{BatchExecution, Ledger, PbftRequestError, RequestVerdict};
pub use message::{PbftMessage, PbftStatus};
pub use numbers::{Epoch, Sequence, View};
pub use options::PbftOptions;
pub use output::{PbftEvent, PbftOutput, PbftOutputs};
pub use overview::{PbftOverview, PeerOverview};
pub use pbft::Pbft;
pub use record::JournalRecord;
pub use recovery::PbftStartState;
pub use reply::{AgreedResult, ReplyCollector, SignedReply};
pub use request::{PbftOperation, SignedRequest};
pub use roster::{AccessLevel, Roster, RosterClient, RosterError, RosterMember};
pub use snapshot::{PbftSnapshot, SnapshotOffer};
pub use view_change::{NewView, ViewChange};
pub use vote::{PbftVote, QuorumCertificate, SignedVote, VotePhase};

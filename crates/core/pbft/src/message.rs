//! Messages between members.
//!
//! Every message that can affect the order is signed, so any member may relay it. Status and fetch
//! messages are unsigned: they concern only their sender, which the transport authenticates.

use alloc::vec::Vec;

use synod_base::{Bytes, fields, variants};

use crate::batch::{CommittedBatch, RequestBatch};
use crate::epochs::Handover;
use crate::evidence::Evidence;
use crate::hash::Hash;
use crate::keys::Signature;
use crate::numbers::{Epoch, Sequence, View};
use crate::request::SignedRequest;
use crate::snapshot::SnapshotOffer;
use crate::view_change::{NewView, ViewChange};
use crate::vote::{QuorumCertificate, SignedVote};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftMessage {
    /// The reply to `FetchBatch`.
    Batch {
        sequence: Sequence,
        batch: RequestBatch,
    },
    Checkpoint(SignedVote),
    /// The reply to `FetchChunk`. `bytes` is `None` if the snapshot is gone.
    Chunk {
        sequence: Sequence,
        offset: u64,
        bytes: Option<Bytes>,
    },
    Commit(SignedVote),
    /// The reply to `FetchDecisions`.
    Decisions(Vec<CommittedBatch>),
    Evidence(Evidence),
    Handover(Handover),
    NewView(NewView),
    /// The reply to `FetchDecisions` if the decisions were compacted.
    Offer(SnapshotOffer),
    /// `proposal` is the primary's signature of the same vote. It lets a member that received a
    /// different proposal prove that the primary equivocated.
    Prepare {
        signed: SignedVote,
        proposal: Signature,
    },
    PrePrepare {
        signed: SignedVote,
        batch: RequestBatch,
    },
    /// A relayed client request.
    Request(SignedRequest),
    /// A stable checkpoint.
    Stable(QuorumCertificate),
    Status(PbftStatus),
    ViewChange(ViewChange),
    FetchBatch {
        sequence: Sequence,
        digest: Hash,
    },
    FetchChunk {
        sequence: Sequence,
        offset: u64,
    },
    FetchDecisions {
        after: Sequence,
    },
}

/// A member's progress. Peers use it to decide which messages to resend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PbftStatus {
    pub epoch: Epoch,
    pub view: View,
    /// `false` while the member waits for the new-view message of `view`.
    pub is_active: bool,
    /// Whether the member suspects the primary and wants the next view.
    pub suspects: bool,
    /// Whether the member has had pending work for a while without executing a batch.
    pub is_stalled: bool,
    pub stable: Sequence,
    pub executed: Sequence,
}

fields!(PbftStatus { epoch, view, is_active, suspects, is_stalled, stable, executed });
variants!(PbftMessage, "the kind of a message" {
    0 => Request(request),
    1 => PrePrepare { signed, batch },
    2 => Prepare { signed, proposal },
    3 => Commit(signed),
    4 => Checkpoint(signed),
    5 => Stable(certificate),
    6 => ViewChange(change),
    7 => NewView(new_view),
    8 => Handover(handover),
    9 => Evidence(evidence),
    10 => Status(status),
    11 => FetchBatch { sequence, digest },
    12 => Batch { sequence, batch },
    13 => FetchDecisions { after },
    14 => Decisions(decisions),
    15 => Offer(offer),
    16 => FetchChunk { sequence, offset },
    17 => Chunk { sequence, offset, bytes },
});

//! What members send each other.
//!
//! Whatever can change the order carries its own proof, so it does not matter who delivers it. Statuses
//! and questions are unsigned: the transport vouches for their sender, who speaks only for itself.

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
    /// Answers `WantBody`.
    Batch {
        sequence: Sequence,
        batch: RequestBatch,
    },
    Checkpoint(SignedVote),
    /// Answers `WantChunk`; without bytes if the snapshot is gone.
    Chunk {
        sequence: Sequence,
        offset: u64,
        bytes: Option<Bytes>,
    },
    Commit(SignedVote),
    /// Answers `WantDecisions`.
    Decisions(Vec<CommittedBatch>),
    Evidence(Evidence),
    Handover(Handover),
    NewView(NewView),
    /// Answers `WantDecisions` when they are no longer kept.
    Offer(SnapshotOffer),
    /// `proposal` is the primary's signature of the same vote. A member that was told something else
    /// can convict the primary with it.
    Prepare {
        signed: SignedVote,
        proposal: Signature,
    },
    PrePrepare {
        signed: SignedVote,
        batch: RequestBatch,
    },
    /// A client's request, passed on.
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

/// Where a member stands. The others send again what it lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PbftStatus {
    pub epoch: Epoch,
    pub view: View,
    /// Whether it has the view's beginning. Otherwise it waits for the new view.
    pub is_active: bool,
    /// Whether it would like the next view.
    pub suspects: bool,
    /// Whether it has had work for a while, and has executed nothing.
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

//! Journal records.

use synod_base::variants;

use crate::batch::RequestBatch;
use crate::epochs::Handover;
use crate::evidence::Evidence;
use crate::numbers::Sequence;
use crate::view_change::{NewView, ViewChange};
use crate::vote::{QuorumCertificate, SignedVote};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JournalRecord {
    /// A pre-prepare that this member voted for. `batch` is `None` if it came from a new-view
    /// message.
    Accepted {
        proposal: SignedVote,
        batch: Option<RequestBatch>,
    },
    /// A commit certificate. The batch is left out if an earlier record has it, or it is missing.
    Decided {
        certificate: QuorumCertificate,
        batch: Option<RequestBatch>,
    },
    Evidence(Evidence),
    Handover(Handover),
    /// The new-view message of the view that this member entered.
    NewView(NewView),
    /// The prepared certificate that justifies this member's commit vote.
    Prepared(QuorumCertificate),
    /// A stable checkpoint.
    Stable(QuorumCertificate),
    /// Written at startup and before each compaction. Syncing it also makes all recovered records
    /// durable.
    Started,
    /// This member's own view change.
    ViewChange(ViewChange),
}

impl JournalRecord {
    /// Returns the record's sequence number. Records without one stay live until they are
    /// superseded.
    pub(crate) fn sequence(&self) -> Option<Sequence> {
        match self {
            Self::Accepted { proposal, .. } => Some(proposal.vote.sequence),
            Self::Decided { certificate, .. } | Self::Prepared(certificate) => {
                Some(certificate.vote.sequence)
            }
            Self::Evidence(_)
            | Self::Handover(_)
            | Self::NewView(_)
            | Self::Stable(_)
            | Self::Started
            | Self::ViewChange(_) => None,
        }
    }
}

variants!(JournalRecord, "the kind of a journal record" {
    0 => Started,
    1 => Accepted { proposal, batch },
    2 => Prepared(certificate),
    3 => Decided { certificate, batch },
    4 => Stable(certificate),
    5 => ViewChange(change),
    6 => NewView(new_view),
    7 => Handover(handover),
    8 => Evidence(evidence),
});

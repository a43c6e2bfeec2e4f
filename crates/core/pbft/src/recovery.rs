//! Recovers a member's state from the newest snapshot and the journal.
//!
//! Records are replayed in order, but handovers are applied first. They determine which records
//! belong to the current epoch, and which decisions lie beyond the end of their epoch.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::{MemberId, Ticket, Time};

use crate::batch::RequestBatch;
use crate::checkpoints::Checkpoints;
use crate::context::PbftContext;
use crate::decisions::DecisionLog;
use crate::epochs::EpochChain;
use crate::hash::Hash;
use crate::journal::JournalTracker;
use crate::keys::Signer;
use crate::ledger::Ledger;
use crate::options::PbftOptions;
use crate::ordering::OrderingState;
use crate::record::JournalRecord;
use crate::snapshot::PbftSnapshot;
use crate::views::ViewState;

/// The identity and stored state with which a member starts.
#[derive(Debug)]
pub struct PbftStartState {
    pub id: MemberId,
    pub signer: Box<dyn Signer>,
    /// The first roster, plus any handovers supplied by the operator.
    pub epochs: EpochChain,
    /// The snapshot that the state machine has loaded, with its ledger.
    pub snapshot: Option<(PbftSnapshot, Ledger)>,
    /// All records that the journal still has.
    pub journal: Vec<(Ticket, JournalRecord)>,
    /// The current wall-clock time.
    pub wall: Time,
}

/// The protocol components after journal replay.
pub(crate) struct RecoveredComponents {
    pub(crate) context: PbftContext,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) decisions: DecisionLog,
    pub(crate) ordering: OrderingState,
    pub(crate) views: ViewState,
    pub(crate) snapshot: Option<PbftSnapshot>,
}

impl PbftStartState {
    pub(crate) fn replay(self, now: Time, options: PbftOptions) -> RecoveredComponents {
        let Self { id, signer, mut epochs, snapshot, journal: records, wall } = self;
        let mut journal = JournalTracker::default();
        for (ticket, record) in &records {
            journal.add(*ticket, record);
            if let JournalRecord::Handover(handover) = record {
                epochs.extend(&*signer, handover);
            }
        }
        let (snapshot, ledger) = snapshot.unzip();
        let ledger = ledger.unwrap_or_else(|| Ledger::new(epochs.first().roster.clone()));
        let (evidence, outputs, clock_reading) = (BTreeMap::new(), Vec::new(), (now, wall));
        let context = PbftContext {
            options,
            id,
            signer,
            epochs,
            evidence,
            journal,
            outputs,
            now,
            clock_reading,
        };
        let mut components = RecoveredComponents {
            checkpoints: Checkpoints::new(&context),
            context,
            decisions: DecisionLog::new(ledger),
            ordering: OrderingState::default(),
            views: ViewState::default(),
            snapshot,
        };
        let mut batches = BTreeMap::new();
        records.into_iter().for_each(|(_, record)| components.restore(record, &mut batches));
        components.ordering.prune(components.checkpoints.low_watermark(), &components.decisions);
        components
    }
}

impl RecoveredComponents {
    /// Replays one record. `batches` holds the batches of earlier records by digest.
    fn restore(&mut self, record: JournalRecord, batches: &mut BTreeMap<Hash, RequestBatch>) {
        if let JournalRecord::Accepted { batch: Some(batch), .. }
        | JournalRecord::Decided { batch: Some(batch), .. } = &record
        {
            batches.insert(batch.digest(), batch.clone());
        }
        let epoch = self.context.committee().epoch;
        match record {
            JournalRecord::Accepted { proposal, batch } if proposal.vote.epoch == epoch => {
                self.ordering.restore_accepted(proposal, batch);
            }
            JournalRecord::Decided { certificate, .. } => {
                let vote = certificate.vote;
                if self.context.epochs.committee_for(vote.sequence).epoch == vote.epoch {
                    self.decisions.restore(certificate, batches.get(&vote.digest).cloned());
                }
            }
            JournalRecord::Evidence(evidence) => {
                let key = (evidence.first.vote.epoch, evidence.first.voter);
                self.context.evidence.insert(key, evidence);
            }
            JournalRecord::NewView(new_view) if new_view.signed.vote.epoch == epoch => {
                self.views.restore_new_view(new_view);
            }
            JournalRecord::Prepared(certificate) if certificate.vote.epoch == epoch => {
                self.ordering.restore_prepared(certificate);
            }
            JournalRecord::Stable(certificate) if certificate.vote.epoch == epoch => {
                self.checkpoints.restore(&certificate);
            }
            JournalRecord::ViewChange(change) if change.signed.vote.epoch == epoch => {
                self.views.restore_view_change(change);
            }
            JournalRecord::Accepted { .. }
            | JournalRecord::Handover(_)
            | JournalRecord::NewView(_)
            | JournalRecord::Prepared(_)
            | JournalRecord::Stable(_)
            | JournalRecord::Started
            | JournalRecord::ViewChange(_) => {}
        }
    }
}

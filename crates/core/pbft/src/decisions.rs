//! Executes committed batches in order and retains them for lagging members.
//!
//! Batches are decided in any order, and each is executed after all earlier ones (§4.2). A member
//! that learns of a decision before it has the batch fetches the batch by digest.
//!
//! A faulty primary can permanently exclude f honest members from the voting. They fetch decisions
//! from their peers. Each decision carries its commit certificate, so the sender need not be
//! trusted.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::batch::{CommittedBatch, RequestBatch};
use crate::context::PbftContext;
use crate::hash::Hash;
use crate::ledger::{BatchExecution, Ledger};
use crate::message::PbftMessage;
use crate::numbers::Sequence;
use crate::options::PbftOptions;
use crate::record::JournalRecord;
use crate::vote::{QuorumCertificate, VotePhase};

/// Maximum number of windows of decisions buffered above a gap. Later ones are fetched once the gap
/// closes.
const WINDOWS_AHEAD_MAX: u64 = 16;

/// Maximum number of missing batches requested at a time.
const BATCH_FETCHES_MAX: usize = 8;

/// Maximum number of decisions per message. The receiver verifies all their signatures in one step.
const DECISIONS_PER_MESSAGE_MAX: usize = 128;

#[derive(Debug)]
pub(crate) struct DecisionLog {
    ledger: Ledger,
    decided: BTreeMap<Sequence, DecidedSlot>,
    /// Whether the state machine is still executing the last batch.
    is_executing: bool,
}

#[derive(Debug)]
struct DecidedSlot {
    certificate: QuorumCertificate,
    batch: Option<RequestBatch>,
}

impl DecisionLog {
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger, decided: BTreeMap::new(), is_executing: false }
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub(crate) fn executed(&self) -> Sequence {
        self.ledger.sequence()
    }

    pub(crate) fn is_executing(&self) -> bool {
        self.is_executing
    }

    pub(crate) fn is_decided(&self, sequence: Sequence) -> bool {
        sequence <= self.executed() || self.decided.contains_key(&sequence)
    }

    pub(crate) fn certificate(&self, sequence: Sequence) -> Option<&QuorumCertificate> {
        self.decided.get(&sequence).map(|decided| &decided.certificate)
    }

    pub(crate) fn batch(&self, sequence: Sequence, digest: Hash) -> Option<&RequestBatch> {
        self.decided.get(&sequence)?.batch.as_ref().filter(|batch| batch.digest() == digest)
    }

    /// Records a commit certificate. `batch` is `Some` if the batch is already in the journal.
    pub(crate) fn decide(
        &mut self,
        context: &mut PbftContext,
        certificate: QuorumCertificate,
        batch: Option<RequestBatch>,
    ) {
        let (sequence, digest) = (certificate.vote.sequence, certificate.vote.digest);
        if self.is_decided(sequence) || !self.can_buffer(&context.options, sequence) {
            return;
        }
        context.append_record(JournalRecord::Decided {
            certificate: certificate.clone(),
            batch: None,
        });
        self.restore(certificate, batch);
        if self.batch(sequence, digest).is_none() {
            context.broadcast(&PbftMessage::FetchBatch { sequence, digest });
        }
    }

    /// Inserts a decision without journaling it.
    pub(crate) fn restore(&mut self, certificate: QuorumCertificate, batch: Option<RequestBatch>) {
        let null =
            || Some(RequestBatch::null()).filter(|null| null.digest() == certificate.vote.digest);
        let batch = batch.or_else(null);
        self.decided.insert(certificate.vote.sequence, DecidedSlot { certificate, batch });
    }

    /// Stores `batch` if it is decided and was missing.
    pub(crate) fn on_batch(
        &mut self,
        context: &mut PbftContext,
        sequence: Sequence,
        batch: &RequestBatch,
    ) {
        if let Some(DecidedSlot { certificate, batch: missing @ None }) =
            self.decided.get_mut(&sequence)
            && certificate.vote.digest == batch.digest()
        {
            *missing = Some(batch.clone());
            context.append_record(JournalRecord::Decided {
                certificate: certificate.clone(),
                batch: missing.clone(),
            });
        }
    }

    /// Applies a peer's decisions, stopping at the first invalid one. Returns whether any was new.
    pub(crate) fn on_decisions(
        &mut self,
        context: &mut PbftContext,
        decisions: Vec<CommittedBatch>,
    ) -> bool {
        let mut any_new = false;
        for CommittedBatch { certificate, batch } in
            decisions.into_iter().take(DECISIONS_PER_MESSAGE_MAX)
        {
            let sequence = certificate.vote.sequence;
            if !self.is_decided(sequence) {
                let committee = context.epochs.committee_for(sequence);
                let is_valid = self.can_buffer(&context.options, sequence)
                    && certificate.vote.digest == batch.digest()
                    && committee.is_certified(context.verifier(), VotePhase::Commit, &certificate);
                if !is_valid {
                    break;
                }
                let record = JournalRecord::Decided {
                    certificate: certificate.clone(),
                    batch: Some(batch.clone()),
                };
                context.append_record(record);
                self.restore(certificate, Some(batch));
                any_new = true;
            } else {
                self.on_batch(context, sequence, &batch);
            }
        }
        any_new
    }

    /// Returns the highest sequence number up to which all batches are decided and present.
    pub(crate) fn complete_until(&self) -> Sequence {
        let mut last = self.executed();
        while self.decided.get(&last.next()).is_some_and(|decided| decided.batch.is_some()) {
            last = last.next();
        }
        last
    }

    /// Returns about one chunk of the executed decisions after `after`, or none if the first was
    /// compacted.
    pub(crate) fn executed_after(
        &self,
        options: &PbftOptions,
        after: Sequence,
    ) -> Vec<CommittedBatch> {
        let mut decisions = Vec::new();
        let (mut sequence, mut bytes) = (after.next(), 0);
        while sequence <= self.executed()
            && bytes < options.chunk_bytes as usize
            && decisions.len() < DECISIONS_PER_MESSAGE_MAX
            && let Some(DecidedSlot { certificate, batch: Some(batch) }) =
                self.decided.get(&sequence)
        {
            bytes += batch.size();
            decisions
                .push(CommittedBatch { certificate: certificate.clone(), batch: batch.clone() });
            sequence = sequence.next();
        }
        decisions
    }

    /// Requests the first few decided batches that are still missing.
    pub(crate) fn fetch_missing_batches(&self, context: &mut PbftContext) {
        let ahead = self.decided.range(self.executed().next()..).map(|(_, decided)| decided);
        for DecidedSlot { certificate, .. } in
            ahead.filter(|it| it.batch.is_none()).take(BATCH_FETCHES_MAX)
        {
            let (sequence, digest) = (certificate.vote.sequence, certificate.vote.digest);
            context.broadcast(&PbftMessage::FetchBatch { sequence, digest });
        }
    }

    /// Applies the next batch to the ledger if the state machine is idle. Batches that a committee
    /// ordered beyond the end of its epoch are never executed.
    pub(crate) fn execute_next(
        &mut self,
        options: &PbftOptions,
    ) -> Option<(RequestBatch, BatchExecution)> {
        let next = self.decided.get(&self.executed().next())?;
        if self.is_executing || next.certificate.vote.epoch != self.ledger.epoch() {
            return None;
        }
        let batch = next.batch.clone()?;
        self.is_executing = true;
        let execution = self.ledger.execute(options, &batch);
        Some((batch, execution))
    }

    pub(crate) fn on_executed(&mut self) {
        self.is_executing = false;
    }

    /// Drops the decisions after `last`, the final batch of the old epoch.
    pub(crate) fn on_handover(&mut self, last: Sequence) {
        self.decided.split_off(&last.next());
    }

    /// Continues from a snapshot's ledger.
    pub(crate) fn install(&mut self, ledger: Ledger) {
        self.compact(ledger.sequence());
        self.ledger = ledger;
    }

    /// Drops the decisions up to `sequence`, which a snapshot covers.
    pub(crate) fn compact(&mut self, sequence: Sequence) {
        self.decided = self.decided.split_off(&sequence.next());
    }

    fn can_buffer(&self, options: &PbftOptions, sequence: Sequence) -> bool {
        sequence <= self.executed().plus(WINDOWS_AHEAD_MAX * options.window)
    }
}

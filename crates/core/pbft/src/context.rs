//! State shared by all protocol components: the member's identity, the time, the journal and the
//! output queue.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::{MemberId, Time};

use crate::committee::Committee;
use crate::epochs::EpochChain;
use crate::evidence::Evidence;
use crate::journal::JournalTracker;
use crate::keys::{Signer, Verifier};
use crate::message::PbftMessage;
use crate::numbers::Epoch;
use crate::options::PbftOptions;
use crate::output::{PbftEvent, PbftOutput, PbftOutputs};
use crate::record::JournalRecord;
use crate::vote::{PbftVote, QuorumCertificate, SignedVote, VotePhase};

#[derive(Debug)]
pub(crate) struct PbftContext {
    pub(crate) options: PbftOptions,
    pub(crate) id: MemberId,
    pub(crate) signer: Box<dyn Signer>,
    pub(crate) epochs: EpochChain,
    /// At most one proof of equivocation per epoch and member.
    pub(crate) evidence: BTreeMap<(Epoch, MemberId), Evidence>,
    pub(crate) journal: JournalTracker,
    pub(crate) outputs: PbftOutputs,
    pub(crate) now: Time,
    /// The last clock reading, as (monotonic time, wall-clock time).
    pub(crate) clock_reading: (Time, Time),
}

impl PbftContext {
    pub(crate) fn wall_time(&self) -> Time {
        self.clock_reading.1 + self.now.since(self.clock_reading.0)
    }

    pub(crate) fn committee(&self) -> &Committee {
        self.epochs.current()
    }

    pub(crate) fn verifier(&self) -> &dyn Verifier {
        &*self.signer
    }

    /// Returns whether the roster lists this member with its key. A member that was removed or
    /// whose key was replaced only follows and helps peers catch up.
    pub(crate) fn is_voter(&self) -> bool {
        let listed = self.committee().roster.member(self.id);
        listed.is_some_and(|member| member.key == self.signer.public_key())
    }

    pub(crate) fn sign(&self, vote: PbftVote) -> SignedVote {
        let signature = self.signer.sign(&vote.hash(self.committee().cluster));
        SignedVote { vote, voter: self.id, signature }
    }

    pub(crate) fn is_signed(&self, phase: VotePhase, signed: &SignedVote) -> bool {
        self.committee().is_signed(self.verifier(), phase, signed)
    }

    pub(crate) fn is_certified(&self, phase: VotePhase, certificate: &QuorumCertificate) -> bool {
        self.committee().is_certified(self.verifier(), phase, certificate)
    }

    pub(crate) fn append_record(&mut self, record: JournalRecord) {
        let ticket = self.journal.next_ticket();
        self.journal.add(ticket, &record);
        self.outputs.push(PbftOutput::Append { ticket, record });
    }

    pub(crate) fn send(&mut self, to: MemberId, message: PbftMessage) {
        self.outputs.push(PbftOutput::Send { to, message });
    }

    /// Sends to all other members of the current epoch.
    pub(crate) fn broadcast(&mut self, message: &PbftMessage) {
        let members = self.epochs.current().roster.members().iter().map(|member| member.id);
        let others = members.filter(|member| *member != self.id);
        self.outputs.extend(others.map(|to| PbftOutput::Send { to, message: message.clone() }));
    }

    pub(crate) fn emit(&mut self, event: PbftEvent) {
        self.outputs.push(PbftOutput::Event(event));
    }

    /// Records and broadcasts evidence if it is new and valid.
    pub(crate) fn record_evidence(&mut self, evidence: Evidence) {
        let key = (evidence.first.vote.epoch, evidence.first.voter);
        if !self.evidence.contains_key(&key)
            && evidence.culprit(self.verifier(), &self.epochs).is_some()
        {
            self.evidence.insert(key, evidence);
            self.append_record(JournalRecord::Evidence(evidence));
            self.broadcast(&PbftMessage::Evidence(evidence));
            self.emit(PbftEvent::Equivocated { member: evidence.first.voter });
        }
    }

    pub(crate) fn has_equivocated(&self, member: MemberId) -> bool {
        self.evidence.contains_key(&(self.committee().epoch, member))
    }

    /// Returns the handover and evidence records, which must survive journal compaction.
    pub(crate) fn permanent_records(&self) -> Vec<JournalRecord> {
        let handovers = self.epochs.handovers_from(Epoch::ZERO).iter().cloned();
        let evidence = self.evidence.values().copied();
        handovers
            .map(JournalRecord::Handover)
            .chain(evidence.map(JournalRecord::Evidence))
            .collect()
    }
}

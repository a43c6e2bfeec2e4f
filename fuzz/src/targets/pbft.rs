//! Fuzzes PBFT messages, which may come from Byzantine members, and journal records.

use synod_base::{MemberId, Time, encode_to_vec};
use synod_pbft::{
    CommittedBatch, Epoch, Evidence, Handover, Hash, JournalRecord, Ledger, NewView, PbftMessage,
    PbftOperation, PbftSnapshot, PbftStatus, PbftVote, PublicKey, QuorumCertificate, RequestBatch,
    Roster, RosterMember, Sequence, Signature, SignatureClaim, SignedReply, SignedRequest,
    SignedVote, Signer, SnapshotOffer, Verifier, View, ViewChange, VotePhase,
};

use super::codec;
use crate::target::FuzzTarget;

pub(crate) const TARGET: FuzzTarget = FuzzTarget {
    name: "pbft",
    samples,
    run: |bytes| {
        codec::round_trip::<PbftMessage>(bytes);
        codec::round_trip::<JournalRecord>(bytes);
        codec::round_trip::<Ledger>(bytes);
        codec::round_trip::<SignedReply>(bytes);
    },
    heap_per_byte: 32,
    heap_base: 4 << 10,
};

/// Produces fixed signatures, which suffices because decoders do not verify them.
#[derive(Debug)]
struct DummySigner;

impl Verifier for DummySigner {
    fn verify(&self, _: &SignatureClaim) -> bool {
        false
    }
}

impl Signer for DummySigner {
    fn public_key(&self) -> PublicKey {
        PublicKey([1; 32])
    }

    fn sign(&self, _: &Hash) -> Signature {
        Signature([2; 64])
    }
}

fn samples() -> Vec<Vec<u8>> {
    let (epoch, sequence, digest) = (Epoch::new(1), Sequence::new(3), Hash([4; 32]));
    let vote = PbftVote { phase: VotePhase::Commit, epoch, view: View::new(2), sequence, digest };
    let signed = SignedVote { vote, voter: MemberId::new(1), signature: DummySigner.sign(&digest) };
    let certificate =
        QuorumCertificate { vote, signatures: vec![(signed.voter, signed.signature)] };
    let operations = [
        PbftOperation::Commands(vec!["put".into()]),
        PbftOperation::Endorse { epoch, roster: roster() },
    ];
    let requests = operations
        .map(|operation| SignedRequest::sign(&DummySigner, digest, 5, Time::ZERO, operation));
    let batch = RequestBatch::new(Time::ZERO, requests.to_vec());
    let change = ViewChange {
        signed,
        stable: Some(certificate.clone()),
        prepared: vec![certificate.clone()],
    };
    let new_view = NewView { signed, changes: vec![change], proposals: vec![signed] };
    let handover = Handover { certificate: certificate.clone(), ledger: digest, roster: roster() };
    let snapshot = PbftSnapshot { sequence, digest, size: 6, len: 7, file: "file".into() };
    let messages = [
        PbftMessage::Chunk { sequence, offset: 8, bytes: Some("chunk".into()) },
        PbftMessage::Decisions(vec![CommittedBatch {
            certificate: certificate.clone(),
            batch: batch.clone(),
        }]),
        PbftMessage::Evidence(Evidence { first: signed, second: signed }),
        PbftMessage::Handover(handover.clone()),
        PbftMessage::NewView(new_view.clone()),
        PbftMessage::Offer(SnapshotOffer { snapshot, signed }),
        PbftMessage::PrePrepare { signed, batch: batch.clone() },
        PbftMessage::Status(PbftStatus::default()),
    ];
    let records = [
        JournalRecord::Accepted { proposal: signed, batch: Some(batch) },
        JournalRecord::Decided { certificate, batch: None },
        JournalRecord::Handover(handover),
        JournalRecord::NewView(new_view),
    ];
    let reply =
        SignedReply { request: digest, result: "done".into(), path: vec![digest], root: signed };
    let others = [encode_to_vec(&Ledger::new(roster())), encode_to_vec(&reply)];
    let messages = messages.iter().map(encode_to_vec);
    messages.chain(records.iter().map(encode_to_vec)).chain(others).collect()
}

fn roster() -> Roster {
    let member = |number: u8| RosterMember {
        id: MemberId::new(number.into()),
        name: format!("n{number}"),
        key: PublicKey([number; 32]),
        peer_address: String::new(),
        client_address: String::new(),
        operator: String::new(),
    };
    Roster::new("fuzz".into(), (1..=4).map(member).collect(), Vec::new()).expect("four members")
}

//! Pins the encoding of messages and records. Journals and signatures outlive releases, so it must
//! never change.

use std::fmt::Debug;

use synod_base::{Decode, Encode, decode_all, encode_to_vec};
use synod_pbft::{
    CommittedBatch, Epoch, Evidence, Handover, Hash, JournalRecord, Ledger, NewView, PbftMessage,
    PbftOperation, PbftSnapshot, PbftStatus, PbftVote, QuorumCertificate, RequestBatch, Sequence,
    Signature, SignedRequest, SignedVote, SnapshotOffer, View, ViewChange, VotePhase,
};

use crate::fixtures::{CLIENT, START, certificate, id, roster, signed};

const VOTE: PbftVote = PbftVote {
    phase: VotePhase::Commit,
    epoch: Epoch::new(2),
    view: View::new(3),
    sequence: Sequence::new(0x0104),
    digest: Hash([0xdd; 32]),
};

fn hex(value: &impl Encode) -> String {
    synod_base::hex(&encode_to_vec(value))
}

/// Asserts that each value round-trips and that truncated encodings fail. Returns each value's tag
/// byte.
fn assert_round_trips<T: Encode + Decode + PartialEq + Debug>(values: &[T]) -> Vec<u8> {
    let tag = |value: &T| {
        let bytes = encode_to_vec(value);
        assert_eq!(decode_all::<T>(&bytes).as_ref(), Ok(value));
        assert!((0..bytes.len()).all(|len| decode_all::<T>(&bytes[..len]).is_err()), "{value:?}");
        bytes[0]
    };
    values.iter().map(tag).collect()
}

#[test]
fn encoding_is_stable() {
    let vote =
        format!("01{}{}", "020000000000000003000000000000000401000000000000", "dd".repeat(32));
    assert_eq!(hex(&VOTE), vote);

    let (voter, signature) = (id(5), Signature([0x55; 64]));
    let signed = format!("0500000000000000{}", "55".repeat(64));
    let message = PbftMessage::Commit(SignedVote { vote: VOTE, voter, signature });
    assert_eq!(hex(&message), format!("03{vote}{signed}"));

    let certificate = QuorumCertificate { vote: VOTE, signatures: vec![(voter, signature)] };
    let record = JournalRecord::Decided { certificate, batch: Some(RequestBatch::null()) };
    assert_eq!(hex(&record), format!("03{vote}01000000{signed}01{}", "00".repeat(12)));
}

/// The SHA-256 of `synod pbft vote`, a zero byte, the cluster and the vote.
#[test]
fn vote_hash_is_stable() {
    assert_eq!(
        VOTE.hash(Hash([0xcc; 32])).to_string(),
        "77ecb948322630fe98999421f094ed24750797d45f854c204df7fe5948e23557"
    );
}

#[test]
fn all_variants_round_trip_with_stable_tags() {
    let PbftVote { epoch, view, sequence, digest, .. } = VOTE;
    let (signed, proof) = (signed(1, VOTE), certificate(VOTE));
    let operations = [
        PbftOperation::Commands(vec!["put".into()]),
        PbftOperation::Endorse { epoch, roster: roster(1..=4) },
    ];
    let requests =
        operations.map(|operation| SignedRequest::sign(&CLIENT, digest, 7, START, operation));
    let batch = RequestBatch::new(START, requests.to_vec());
    let change = ViewChange { signed, stable: Some(proof.clone()), prepared: vec![proof.clone()] };
    let new_view = NewView { signed, changes: vec![change.clone()], proposals: vec![signed] };
    let handover = Handover { certificate: proof.clone(), ledger: digest, roster: roster(1..=4) };
    let evidence = Evidence { first: signed, second: signed };
    let snapshot = PbftSnapshot { sequence, digest, size: 8, len: 9, file: "file".into() };
    let status =
        PbftStatus { epoch, view, suspects: true, executed: sequence, ..PbftStatus::default() };
    let messages = [
        PbftMessage::Request(requests[0].clone()),
        PbftMessage::PrePrepare { signed, batch: batch.clone() },
        PbftMessage::Prepare { signed, proposal: signed.signature },
        PbftMessage::Commit(signed),
        PbftMessage::Checkpoint(signed),
        PbftMessage::Stable(proof.clone()),
        PbftMessage::ViewChange(change.clone()),
        PbftMessage::NewView(new_view.clone()),
        PbftMessage::Handover(handover.clone()),
        PbftMessage::Evidence(evidence),
        PbftMessage::Status(status),
        PbftMessage::FetchBatch { sequence, digest },
        PbftMessage::Batch { sequence, batch: batch.clone() },
        PbftMessage::FetchDecisions { after: sequence },
        PbftMessage::Decisions(vec![CommittedBatch {
            certificate: proof.clone(),
            batch: batch.clone(),
        }]),
        PbftMessage::Offer(SnapshotOffer { snapshot, signed }),
        PbftMessage::FetchChunk { sequence, offset: 10 },
        PbftMessage::Chunk { sequence, offset: 10, bytes: Some("chunk".into()) },
    ];
    assert_eq!(assert_round_trips(&messages), Vec::from_iter(0..=17));
    let records = [
        JournalRecord::Started,
        JournalRecord::Accepted { proposal: signed, batch: Some(batch) },
        JournalRecord::Prepared(proof.clone()),
        JournalRecord::Decided { certificate: proof.clone(), batch: None },
        JournalRecord::Stable(proof),
        JournalRecord::ViewChange(change),
        JournalRecord::NewView(new_view),
        JournalRecord::Handover(handover),
        JournalRecord::Evidence(evidence),
    ];
    assert_eq!(assert_round_trips(&records), Vec::from_iter(0..=8));
    assert_round_trips(&[Ledger::new(roster(1..=4))]);
    assert!(
        decode_all::<PbftMessage>(&[18]).is_err() && decode_all::<JournalRecord>(&[9]).is_err()
    );
}

//! The bytes of messages and records. Journals and signatures outlive releases, so these never change.

use std::fmt::Debug;

use synod_base::{Decode, Encode, decode_all, encode_to_vec};
use synod_pbft::{
    Batch, Certificate, Decision, Epoch, Evidence, Handover, Hash, Ledger, Message, NewView, Offer,
    Operation, Phase, Record, Request, Sequence, Signature, SignedVote, Snapshot, Status, View,
    ViewChange, Vote,
};

use crate::parties::{CLIENT, START, certificate, id, roster, signed};

const VOTE: Vote = Vote {
    phase: Phase::Commit,
    epoch: Epoch::new(2),
    view: View::new(3),
    sequence: Sequence::new(0x0104),
    digest: Hash([0xdd; 32]),
};

fn hex(value: &impl Encode) -> String {
    synod_base::hex(&encode_to_vec(value))
}

/// Each value reads back, and no part of its bytes does. Answers the first bytes, which are the tags.
fn check<T: Encode + Decode + PartialEq + Debug>(values: &[T]) -> Vec<u8> {
    let tag = |value: &T| {
        let bytes = encode_to_vec(value);
        assert_eq!(decode_all::<T>(&bytes).as_ref(), Ok(value));
        assert!((0..bytes.len()).all(|len| decode_all::<T>(&bytes[..len]).is_err()), "{value:?}");
        bytes[0]
    };
    values.iter().map(tag).collect()
}

#[test]
fn a_vote_a_message_and_a_record_have_these_bytes() {
    let vote =
        format!("01{}{}", "020000000000000003000000000000000401000000000000", "dd".repeat(32));
    assert_eq!(hex(&VOTE), vote);

    let (by, signature) = (id(5), Signature([0x55; 64]));
    let signed = format!("0500000000000000{}", "55".repeat(64));
    let message = Message::Commit(SignedVote { vote: VOTE, by, signature });
    assert_eq!(hex(&message), format!("03{vote}{signed}"));

    let certificate = Certificate { vote: VOTE, signatures: vec![(by, signature)] };
    let record = Record::Decided { certificate, batch: Some(Batch::null()) };
    assert_eq!(hex(&record), format!("03{vote}01000000{signed}01{}", "00".repeat(12)));
}

/// The SHA-256 of `synod pbft vote`, a zero byte, the cluster and the vote.
#[test]
fn a_signature_covers_this_hash() {
    assert_eq!(
        VOTE.hash(Hash([0xcc; 32])).to_string(),
        "77ecb948322630fe98999421f094ed24750797d45f854c204df7fe5948e23557"
    );
}

#[test]
fn every_kind_of_message_and_record_reads_back_under_its_tag() {
    let Vote { epoch, view, sequence, digest, .. } = VOTE;
    let (signed, proof) = (signed(1, VOTE), certificate(VOTE));
    let operations = [
        Operation::Commands(vec!["put".into()]),
        Operation::Endorse { epoch, roster: roster(1..=4) },
    ];
    let requests = operations.map(|operation| Request::sign(&CLIENT, digest, 7, START, operation));
    let batch = Batch::new(START, requests.to_vec());
    let change = ViewChange { signed, stable: Some(proof.clone()), prepared: vec![proof.clone()] };
    let new_view = NewView { signed, changes: vec![change.clone()], proposals: vec![signed] };
    let handover = Handover { certificate: proof.clone(), ledger: digest, roster: roster(1..=4) };
    let evidence = Evidence { first: signed, second: signed };
    let snapshot = Snapshot { sequence, digest, size: 8, len: 9, file: "file".into() };
    let status = Status { epoch, view, suspects: true, executed: sequence, ..Status::default() };
    let messages = [
        Message::Request(requests[0].clone()),
        Message::PrePrepare { signed, batch: batch.clone() },
        Message::Prepare { signed, proposal: signed.signature },
        Message::Commit(signed),
        Message::Checkpoint(signed),
        Message::Stable(proof.clone()),
        Message::ViewChange(change.clone()),
        Message::NewView(new_view.clone()),
        Message::Handover(handover.clone()),
        Message::Evidence(evidence),
        Message::Status(status),
        Message::WantBody { sequence, digest },
        Message::Body { sequence, batch: batch.clone() },
        Message::WantDecisions { after: sequence },
        Message::Decisions(vec![Decision { certificate: proof.clone(), batch: batch.clone() }]),
        Message::Offer(Offer { snapshot, signed }),
        Message::WantChunk { sequence, offset: 10 },
        Message::Chunk { sequence, offset: 10, bytes: Some("chunk".into()) },
    ];
    assert_eq!(check(&messages), Vec::from_iter(0..=17));
    let records = [
        Record::Started,
        Record::Accepted { proposal: signed, batch: Some(batch) },
        Record::Prepared(proof.clone()),
        Record::Decided { certificate: proof.clone(), batch: None },
        Record::Stable(proof),
        Record::ViewChange(change),
        Record::NewView(new_view),
        Record::Handover(handover),
        Record::Evidence(evidence),
    ];
    assert_eq!(check(&records), Vec::from_iter(0..=8));
    check(&[Ledger::new(roster(1..=4))]);
    assert!(decode_all::<Message>(&[18]).is_err() && decode_all::<Record>(&[9]).is_err());
}

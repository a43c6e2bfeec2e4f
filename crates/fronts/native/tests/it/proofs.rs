//! Tests offline verification of receipts and evidence.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use synod_base::{Decode, Encode, decode_all, encode_to_vec};
use synod_byzantine::PbftCall;
use synod_crypto::ed25519::to_hex;
use synod_native::NativeFront;
use synod_party::PbftService;
use synod_pbft::{
    Epoch, EpochChain, Evidence, Hash, PbftVote, RosterMember, Sequence, SignedVote, Signer, View,
    VotePhase,
};
use synod_pbft_client::evidence::{self, EvidenceError};
use synod_pbft_client::receipt::{self, Receipt, ReceiptConsensus, ReceiptError, VerifiedReceipt};
use synod_pbft_client::{RosterFile, cluster_status};
use synod_remote::RemoteSecurity;
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontServer};
use synod_store::{KeyRange, RangeRequest, SYNOD, Store};

use crate::fakes::FakeBehavior::{Honest, Silent, WrongResult};
use crate::fakes::FakePbftCluster;
use crate::fixtures::{key, listen, put, roster_file};
use crate::server::NativeTestServer;

const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn from_base64<T: Decode>(value: &Value) -> T {
    decode_all(&STANDARD.decode(value.as_str().unwrap()).unwrap()).unwrap()
}

pub(crate) fn to_base64(value: &impl Encode) -> Value {
    STANDARD.encode(encode_to_vec(value)).into()
}

fn verify_edited(
    receipt: &Receipt,
    roster: &RosterFile,
    edit: impl FnOnce(&mut Value),
) -> Result<VerifiedReceipt, ReceiptError> {
    let mut json = serde_json::from_str(&receipt.to_json()).unwrap();
    edit(&mut json);
    Receipt::from_json(&json.to_string())?.verify(roster)
}

#[track_caller]
fn assert_rejected(verified: Result<VerifiedReceipt, ReceiptError>, expected: &str) {
    let error = verified.unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

/// Asserts that changing or adding a readable field fails verification.
fn assert_tamper_evident(receipt: &Receipt, roster: &RosterFile) {
    for (field, value) in [
        ("cluster", json!("other")),
        ("epoch", json!(9)),
        ("key", json!("other")),
        ("keyspace", json!(9)),
        ("modified", json!(99)),
        ("position", json!(99)),
        ("revision", json!(99)),
        ("signers", json!(["m9"])),
        ("value", json!("other")),
        ("value", Value::Null),
        ("remark", json!("paid")),
    ] {
        let edited = verify_edited(receipt, roster, |json| json["receipt"][field] = value);
        assert_rejected(edited, &format!("`{field}`"));
    }
}

#[tokio::test]
async fn receipt_proves_value_or_absence_despite_faulty_member() {
    let fakes = FakePbftCluster::start([WrongResult, Honest, Silent, Honest]).await;
    let (client, roster) = (fakes.client().await, roster_file(&fakes.epochs));
    let write_revision = client.txn(put("key", "value")).await.unwrap().changed[0].1;
    let receipt = receipt::get(&client, SYNOD, "key".into()).await.unwrap();
    assert!(receipt.to_json().contains(r#""value": "value""#));
    let verified = verify_edited(&receipt, &roster, |_| {}).unwrap();
    assert_eq!((verified.value, verified.modified), (Some("value".into()), Some(write_revision)));
    assert_eq!((verified.position, verified.signers), (2, vec!["m2".into(), "m4".into()]));
    assert_tamper_evident(&receipt, &roster);
    let absent = receipt::get(&client, SYNOD, b"\xff".into()).await.unwrap();
    let verified = verify_edited(&absent, &roster, |_| {}).unwrap();
    assert_eq!(
        (verified.key, verified.value, verified.revision),
        (b"\xff".into(), None, write_revision)
    );
}

#[tokio::test]
async fn rejects_invalid_pbft_proofs() {
    let fakes = FakePbftCluster::start([Honest, Honest, Silent, Silent]).await;
    let (client, roster) = (fakes.client().await, roster_file(&fakes.epochs));
    client.txn(put("key", "value")).await.unwrap();
    let receipt = receipt::get(&client, SYNOD, "key".into()).await.unwrap();
    let duplicate_reply = |json: &mut Value| {
        json["proof"]["pbft"]["replies"][1] = json["proof"]["pbft"]["replies"][0].clone();
    };
    assert_rejected(verify_edited(&receipt, &roster, duplicate_reply), "needs 2 signers and has 1");
    let remove_replies = |json: &mut Value| json["proof"]["pbft"]["replies"] = json!([]);
    assert_rejected(verify_edited(&receipt, &roster, remove_replies), "needs 2 signers and has 0");
    let other_roster = roster_file(&FakePbftCluster::start([Honest; 4]).await.epochs);
    assert_rejected(receipt.verify(&other_roster), "not signed for this cluster");

    // Honest members also sign a count-only read. Its result contains no key, and must not pass as
    // a proof of absence.
    let count = RangeRequest { count_only: true, ..RangeRequest::new(SYNOD, KeyRange::key("key")) };
    client.call(PbftCall::Range(count)).await.unwrap();
    let request = fakes.backend.requests.lock().unwrap().pop().unwrap();
    let mut replies = Vec::new();
    for member in &fakes.members[..2] {
        replies.push(to_base64(&member.order(request.clone()).await.unwrap().unwrap()));
    }
    let replace_replies =
        |json: &mut Value| json["proof"]["pbft"]["replies"] = replies.clone().into();
    assert_rejected(verify_edited(&receipt, &roster, replace_replies), "do not match its request");
    let replace_request_and_replies = |json: &mut Value| {
        replace_replies(json);
        json["proof"]["pbft"]["request"] = to_base64(&request);
    };
    assert_rejected(
        verify_edited(&receipt, &roster, replace_request_and_replies),
        "not a plain read of one key",
    );
}

/// Simulates three members with three fronts of one member. Each signs with the key of its seed, if
/// any.
async fn raft_roster(server: &NativeTestServer, seeds: [Option<u8>; 3]) -> RosterFile {
    let mut text = "cluster = \"raft\"\n".to_owned();
    for (seed, roster_seed) in seeds.into_iter().zip(1..) {
        let (store, cluster) = (server.member.store(), server.member.cluster());
        let mut front =
            NativeFront::new(Arc::new(store), Arc::new(cluster), &server.tasks).await.unwrap();
        if let Some(seed) = seed {
            front = front.with_signer(key(seed));
        }
        let (listener, address) = listen().await;
        FrontServer::new("native", [listener], &ConnectionLimit::new(8), front)
            .start(&ConnectionMetrics::default(), &server.tasks);
        let key = to_hex(&key(roster_seed).public_key());
        text += &format!(
            "[member.m{roster_seed}]\nkey = '{key}'\npeer = '{address}'\nclient = '{address}'\n"
        );
    }
    RosterFile::parse(Path::new("roster.toml"), &text).unwrap()
}

#[tokio::test]
async fn raft_receipt_needs_majority() {
    let server = NativeTestServer::start().await;
    server.member.store().txn(put("key", "value")).await.unwrap();
    let get = async |roster, key: &str| {
        receipt::get_under_raft(roster, &RemoteSecurity::Plain, SYNOD, key.into(), TIMEOUT).await
    };
    let roster = raft_roster(&server, [Some(1), None, Some(3)]).await;
    let receipt = get(&roster, "key").await.unwrap();
    let verified = verify_edited(&receipt, &roster, |_| {}).unwrap();
    assert_eq!(
        (verified.consensus, verified.value),
        (ReceiptConsensus::Raft, Some("value".into()))
    );
    assert_eq!(verified.signers, ["m1", "m3"]);
    assert_tamper_evident(&receipt, &roster);
    assert_eq!(get(&roster, "other").await.unwrap().verify(&roster).unwrap().value, None);
    let remove_signature = |json: &mut Value| {
        json["proof"]["raft"]["signatures"].as_object_mut().unwrap().remove("m1");
    };
    assert_rejected(
        verify_edited(&receipt, &roster, remove_signature),
        "needs 2 signers and has 1",
    );
    let copy_signature = |json: &mut Value| {
        json["proof"]["raft"]["signatures"]["m2"] =
            json["proof"]["raft"]["signatures"]["m1"].clone();
    };
    assert_rejected(
        verify_edited(&receipt, &roster, copy_signature),
        "\"m2\" does not match a member's key",
    );

    let one_valid_signer = raft_roster(&server, [Some(1), None, Some(9)]).await;
    let error = get(&one_valid_signer, "key").await.unwrap_err().to_string();
    assert!(
        error.contains("--signing-key") && error.contains("m3: its signing key does not match")
    );
}

/// Returns two conflicting votes in the name of `m1`, signed with the key of `seed`.
fn equivocation(epochs: &EpochChain, seed: u8) -> Evidence {
    let [first, second] = [1, 2].map(|byte| {
        let (epoch, view, sequence) = (Epoch::ZERO, View::new(3), Sequence::new(7));
        let vote =
            PbftVote { phase: VotePhase::Prepare, epoch, view, sequence, digest: Hash([byte; 32]) };
        let signature = Signer::sign(&key(seed), &vote.hash(epochs.first().cluster));
        SignedVote { vote, voter: RosterMember::id_of("m1"), signature }
    });
    Evidence { first, second }
}

#[tokio::test]
async fn collects_only_valid_evidence_and_verifies_it_offline() {
    let fakes = FakePbftCluster::start([Honest; 4]).await;
    let (real, forged) = (equivocation(&fakes.epochs, 1), equivocation(&fakes.epochs, 4));
    let swapped = Evidence { first: real.second, second: real.first };
    for (member, evidence) in fakes.members[1..].iter().zip([real, swapped, forged]) {
        member.evidence.lock().unwrap().push(evidence);
    }
    let status = cluster_status(fakes.epochs.clone(), TIMEOUT).await;
    assert_eq!(status.members[1].1, Ok(fakes.members[1].overview().await.unwrap().0));
    assert_eq!(status.members[3].1, Err("it sent invalid evidence".into()));
    assert_eq!(status.evidence.len(), 1);

    let json = evidence::to_json(&status.evidence[0], &status.epochs);
    let verified = evidence::verify(&json, &fakes.epochs).unwrap();
    assert_eq!((&*verified.member, verified.sequence.get()), ("m1", 7));
    let false_accusation = evidence::verify(&json.replace("\"m1\"", "\"m2\""), &fakes.epochs);
    assert_eq!(false_accusation, Err(EvidenceError::Altered { field: "member".into() }));
    let forged = evidence::verify(&evidence::to_json(&forged, &fakes.epochs), &fakes.epochs);
    assert_eq!(forged, Err(EvidenceError::Unproven));
}

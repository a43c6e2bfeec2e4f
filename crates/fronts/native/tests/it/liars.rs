//! The verifying client, against parties that lie, refuse or stay silent.

use std::time::Duration;

use futures_util::future::join_all;
use synod_base::decode_all;
use synod_byzantine::{CallResult, PbftCall};
use synod_pbft::{EpochChain, PbftRequestError};
use synod_pbft_client::PbftClient;
use synod_remote::dial::dial;
use synod_remote::wire::{self, ToClient, ToMember, push_frame};
use synod_remote::{RemoteSecurity, RemoteStore};
use synod_serve::FrontListener;
use synod_store::{ClusterChangeError, Consistency, Error, KeyRange, RangeRequest, SYNOD, Store};
use tokio::io::AsyncWriteExt;

use crate::fakes::Fakes;
use crate::fakes::Manner::{Honest, Lying, Posing, Refusing, Replaying, Silent};
use crate::founders::{WRITER, member, options, put, roster};
use crate::subject::Subject;

const LONG: Duration = Duration::from_secs(60);

fn range(key: &str) -> RangeRequest {
    RangeRequest::new(SYNOD, KeyRange::key(key))
}

#[tokio::test]
async fn a_liar_is_outvoted_and_named() {
    let fakes = Fakes::start([Lying, Honest, Honest, Honest]).await;
    let client = fakes.client().await;
    client.txn(put("key", "value")).await.unwrap();
    let read = client.call_and_collect_all(PbftCall::Range(range("key")), LONG).await.unwrap();
    assert!(matches!(read.value, CallResult::Range(read) if *read.kvs[0].value == *b"value"));
    assert_eq!(read.signers, ["m2", "m3", "m4"]);
    assert_eq!(read.dissenters, ["m1"]);
    assert_eq!(client.faulty_members(), ["m1"]);
}

#[tokio::test]
async fn a_lie_that_comes_after_the_result_is_named() {
    let fakes = Fakes::start([Silent, Honest, Honest, Silent]).await;
    let client = fakes.client().await;
    client.txn(put("key", "value")).await.unwrap();
    assert!(client.faulty_members().is_empty());
    fakes.parties[0].turn(Lying);
    let named = async {
        while client.faulty_members() != ["m1"] {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LONG, named).await.unwrap();
}

#[tokio::test]
async fn fewer_than_f_plus_one_signatures_are_not_believed() {
    for manners in [[Honest, Lying, Silent, Silent], [Lying, Posing(3), Silent, Silent]] {
        let client = Fakes::start(manners).await.impatient_client().await;
        let error = client.txn(put("key", "value")).await.unwrap_err();
        let is_told = error.to_string().contains("m3: no answer");
        assert!(matches!(error, Error::Unknown { .. }) && is_told, "{error}");
        assert!(client.faulty_members().is_empty());
    }
}

#[tokio::test]
async fn replies_to_an_earlier_request_do_not_count() {
    let fakes = Fakes::start([Replaying, Replaying, Silent, Silent]).await;
    let client = fakes.impatient_client().await;
    client.range(range("key"), Consistency::Linearizable).await.unwrap();
    let again = client.range(range("key"), Consistency::Linearizable).await;
    assert!(matches!(again, Err(Error::Unknown { .. })), "{again:?}");
}

#[tokio::test]
async fn only_a_lasting_refusal_of_a_quorum_says_that_nothing_was_done() {
    let [busy, clock, stranger] =
        [PbftRequestError::Busy, PbftRequestError::ClockSkew, PbftRequestError::UnknownKey]
            .map(Refusing);
    for (manners, is_denied, told) in [
        ([stranger, stranger, stranger, Silent], true, "does not list this key"),
        ([stranger, stranger, Silent, Silent], false, "m2: the roster does not list this key"),
        ([busy, busy, busy, busy], false, "too many requests"),
        ([clock, clock, clock, Silent], false, "set the client's clock"),
    ] {
        let client = Fakes::start(manners).await.impatient_client().await;
        let error = client.txn(put("key", "value")).await.unwrap_err();
        assert_eq!(matches!(error, Error::Denied { .. }), is_denied, "{error}");
        assert_eq!(matches!(error, Error::Unknown { .. }), !is_denied, "{error}");
        assert!(error.to_string().contains(told), "{error}");
    }
}

#[tokio::test]
async fn a_member_that_has_refused_is_asked_again() {
    let fakes = Fakes::start([Honest, Silent, Silent, Silent]).await;
    let (client, party) = (fakes.client().await, &fakes.parties[1]);
    let refuse_once = async {
        party.holds(1).await;
        party.turn(Refusing(PbftRequestError::Busy));
        party.holds(0).await;
        party.turn(Honest);
    };
    tokio::join!(client.txn(put("key", "value")), refuse_once).0.unwrap();
}

#[tokio::test]
async fn a_request_is_sent_again_on_a_new_connection() {
    let mut fakes = Fakes::start([Honest, Silent, Silent, Silent]).await;
    let (client, party) = (fakes.client().await, &mut fakes.parties[1]);
    let restart = async {
        party.holds(1).await;
        let _ = party.tasks.shutdown(LONG).await;
        party.turn(Honest);
        party.serve(FrontListener::tcp(party.address).await.unwrap()).await;
    };
    tokio::join!(client.txn(put("key", "value")), restart).0.unwrap();
    assert_eq!(fakes.book.requests.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_silent_member_is_left_with_no_work() {
    let fakes = Fakes::start([Silent, Honest, Honest, Honest]).await;
    let (client, party) = (fakes.client().await, &fakes.parties[0]);
    client.txn(put("key", "value")).await.unwrap();
    party.holds(1).await;
    party.holds(0).await;
    // The same when the client goes away before it has a result.
    fakes.parties.iter().for_each(|party| party.turn(Silent));
    tokio::select! {
        done = client.txn(put("key", "value")) => panic!("{done:?}"),
        () = party.holds(1) => {}
    }
    drop(client);
    party.holds(0).await;
}

#[tokio::test]
async fn concurrent_calls_share_requests_that_fit_a_batch() {
    let fakes = Fakes::start([Silent, Honest, Honest, Honest]).await;
    let (client, value) = (fakes.client().await, "v".repeat(50_000));
    let puts = join_all((0..100).map(|n| client.txn(put(&format!("key{n}"), &value)))).await;
    let revisions: Vec<_> = puts.into_iter().map(|done| done.unwrap().changed[0].1).collect();
    assert!(revisions.is_sorted_by(|one, next| one < next), "each caller gets its own answer");
    let requests = fakes.book.requests.lock().unwrap().clone();
    assert!((3..10).contains(&requests.len()), "{}", requests.len());
    assert!(requests.iter().all(|request| request.size() <= 2 << 20));
    assert!(requests.is_sorted_by(|one, next| one.timestamp() < next.timestamp()));
    let too_large = client.txn(put("key", &"v".repeat(2 << 20))).await;
    assert!(matches!(too_large, Err(Error::TooLarge { .. })), "{too_large:?}");
}

#[tokio::test]
async fn a_read_that_is_too_long_in_company_is_made_alone() {
    let client = Fakes::start([Silent, Silent, Honest, Honest]).await.client().await;
    client.txn(put("key", &"v".repeat(1 << 20))).await.unwrap();
    let read = |_| client.range(range("key"), Consistency::Linearizable);
    for read in join_all((0..8).map(read)).await {
        assert_eq!(read.unwrap().kvs[0].value.len(), 1 << 20);
    }
}

#[tokio::test]
async fn a_party_takes_no_unsigned_call() {
    let fakes = Fakes::start([Honest; 4]).await;
    let address = fakes.parties[0].address.to_string();
    let refused =
        RemoteStore::connect(synod_remote::RemoteOptions::new([&address])).await.unwrap_err();
    assert!(
        matches!(&refused, Error::Unsupported { feature: what } if what.contains("Apps cannot run"))
    );
    let mut connection = dial(&address, &RemoteSecurity::Plain, None).await.unwrap();
    for call in [
        wire::NativeCall::Apply(<_>::default(), synod_keyspace::Command::Txn(put("key", "value"))),
        wire::NativeCall::Range(range("key"), Consistency::Serializable),
        wire::NativeCall::Attest { keyspace: SYNOD, key: "key".into(), revision: None },
        wire::NativeCall::Snapshot,
        wire::NativeCall::Status,
    ] {
        let mut out = Vec::new();
        push_frame(&mut out, 1024, &ToMember::Call { id: 7, call }).unwrap();
        connection.stream.write_all(&out).await.unwrap();
        let frame = connection.inbox.receive(&mut connection.stream).await.unwrap();
        let answer = decode_all(&frame).unwrap();
        let ToClient::Response { result: Err(ClusterChangeError::Store(error)), .. } = answer
        else {
            panic!("{answer:?}");
        };
        assert!(error.to_string().contains("runs PBFT and takes only signed requests"), "{error}");
    }
}

#[tokio::test]
async fn the_roster_of_another_store_is_noticed_at_once() {
    let (fakes, raft) = (Fakes::start([Honest; 4]).await, Subject::start().await);
    let connect = async |address| {
        let members = (5..9).map(|seed| member(seed, address, address)).collect();
        PbftClient::connect(options(&EpochChain::new(roster(members)), WRITER)).await.unwrap_err()
    };
    let error = connect(fakes.parties[0].address).await;
    assert!(error.to_string().contains("founded with another roster"), "{error}");
    let error = connect(raft.address).await;
    assert!(
        matches!(&error, Error::Unsupported { feature: what } if what.contains("runs Raft")),
        "{error}"
    );
}

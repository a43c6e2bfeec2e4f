//! Tests the PBFT client against members that sign wrong results, reject requests or stay silent.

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

use crate::fakes::FakeBehavior::{
    Honest, Impersonating, Rejecting, Replaying, Silent, WrongResult,
};
use crate::fakes::FakePbftCluster;
use crate::fixtures::{WRITER_SEED, member, options, put, roster};
use crate::server::NativeTestServer;

const TIMEOUT: Duration = Duration::from_secs(60);

fn range(key: &str) -> RangeRequest {
    RangeRequest::new(SYNOD, KeyRange::key(key))
}

#[tokio::test]
async fn outvotes_and_reports_faulty_member() {
    let fakes = FakePbftCluster::start([WrongResult, Honest, Honest, Honest]).await;
    let client = fakes.client().await;
    client.txn(put("key", "value")).await.unwrap();
    let read = client.call_and_collect_all(PbftCall::Range(range("key")), TIMEOUT).await.unwrap();
    assert!(matches!(read.value, CallResult::Range(read) if *read.kvs[0].value == *b"value"));
    assert_eq!(read.signers, ["m2", "m3", "m4"]);
    assert_eq!(read.dissenters, ["m1"]);
    assert_eq!(client.faulty_members(), ["m1"]);
}

#[tokio::test]
async fn reports_late_conflicting_reply() {
    let fakes = FakePbftCluster::start([Silent, Honest, Honest, Silent]).await;
    let client = fakes.client().await;
    client.txn(put("key", "value")).await.unwrap();
    assert!(client.faulty_members().is_empty());
    fakes.members[0].set_behavior(WrongResult);
    let wait_until_reported = async {
        while client.faulty_members() != ["m1"] {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait_until_reported).await.unwrap();
}

#[tokio::test]
async fn requires_f_plus_1_signatures() {
    for behaviors in
        [[Honest, WrongResult, Silent, Silent], [WrongResult, Impersonating(3), Silent, Silent]]
    {
        let client = FakePbftCluster::start(behaviors).await.short_timeout_client().await;
        let error = client.txn(put("key", "value")).await.unwrap_err();
        let has_detail = error.to_string().contains("m3: no response");
        assert!(matches!(error, Error::Unknown { .. }) && has_detail, "{error}");
        assert!(client.faulty_members().is_empty());
    }
}

#[tokio::test]
async fn ignores_replayed_replies() {
    let fakes = FakePbftCluster::start([Replaying, Replaying, Silent, Silent]).await;
    let client = fakes.short_timeout_client().await;
    client.range(range("key"), Consistency::Linearizable).await.unwrap();
    let again = client.range(range("key"), Consistency::Linearizable).await;
    assert!(matches!(again, Err(Error::Unknown { .. })), "{again:?}");
}

#[tokio::test]
async fn denies_only_on_permanent_rejection_by_quorum() {
    let [busy, clock, unknown_key] =
        [PbftRequestError::Busy, PbftRequestError::ClockSkew, PbftRequestError::UnknownKey]
            .map(Rejecting);
    for (behaviors, is_denied, expected) in [
        ([unknown_key, unknown_key, unknown_key, Silent], true, "does not list this key"),
        (
            [unknown_key, unknown_key, Silent, Silent],
            false,
            "m2: the roster does not list this key",
        ),
        ([busy, busy, busy, busy], false, "too many pending requests"),
        ([clock, clock, clock, Silent], false, "set the client's clock"),
    ] {
        let client = FakePbftCluster::start(behaviors).await.short_timeout_client().await;
        let error = client.txn(put("key", "value")).await.unwrap_err();
        assert_eq!(matches!(error, Error::Denied { .. }), is_denied, "{error}");
        assert_eq!(matches!(error, Error::Unknown { .. }), !is_denied, "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn retries_after_rejection() {
    let fakes = FakePbftCluster::start([Honest, Silent, Silent, Silent]).await;
    let (client, member) = (fakes.client().await, &fakes.members[1]);
    let reject_once = async {
        member.wait_for_held(1).await;
        member.set_behavior(Rejecting(PbftRequestError::Busy));
        member.wait_for_held(0).await;
        member.set_behavior(Honest);
    };
    tokio::join!(client.txn(put("key", "value")), reject_once).0.unwrap();
}

#[tokio::test]
async fn resends_after_reconnect() {
    let mut fakes = FakePbftCluster::start([Honest, Silent, Silent, Silent]).await;
    let (client, member) = (fakes.client().await, &mut fakes.members[1]);
    let restart = async {
        member.wait_for_held(1).await;
        let _ = member.tasks.shutdown(TIMEOUT).await;
        member.set_behavior(Honest);
        member.serve(FrontListener::tcp(member.address).await.unwrap()).await;
    };
    tokio::join!(client.txn(put("key", "value")), restart).0.unwrap();
    assert_eq!(fakes.backend.requests.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn cancels_calls_at_silent_member() {
    let fakes = FakePbftCluster::start([Silent, Honest, Honest, Honest]).await;
    let (client, member) = (fakes.client().await, &fakes.members[0]);
    client.txn(put("key", "value")).await.unwrap();
    member.wait_for_held(1).await;
    member.wait_for_held(0).await;
    // Dropping the client before it has a result also cancels the call.
    fakes.members.iter().for_each(|member| member.set_behavior(Silent));
    tokio::select! {
        result = client.txn(put("key", "value")) => panic!("{result:?}"),
        () = member.wait_for_held(1) => {}
    }
    drop(client);
    member.wait_for_held(0).await;
}

#[tokio::test]
async fn batches_concurrent_calls_within_size_limit() {
    let fakes = FakePbftCluster::start([Silent, Honest, Honest, Honest]).await;
    let (client, value) = (fakes.client().await, "v".repeat(50_000));
    let puts = join_all((0..100).map(|n| client.txn(put(&format!("key{n}"), &value)))).await;
    let revisions: Vec<_> = puts.into_iter().map(|result| result.unwrap().changed[0].1).collect();
    assert!(revisions.is_sorted_by(|one, next| one < next), "each caller gets its own result");
    let requests = fakes.backend.requests.lock().unwrap().clone();
    assert!((3..10).contains(&requests.len()), "{}", requests.len());
    assert!(requests.iter().all(|request| request.size() <= 2 << 20));
    assert!(requests.is_sorted_by(|one, next| one.timestamp() < next.timestamp()));
    let too_large = client.txn(put("key", &"v".repeat(2 << 20))).await;
    assert!(matches!(too_large, Err(Error::TooLarge { .. })), "{too_large:?}");
}

#[tokio::test]
async fn retries_oversized_read_unbatched() {
    let client = FakePbftCluster::start([Silent, Silent, Honest, Honest]).await.client().await;
    client.txn(put("key", &"v".repeat(1 << 20))).await.unwrap();
    let read = |_| client.range(range("key"), Consistency::Linearizable);
    for read in join_all((0..8).map(read)).await {
        assert_eq!(read.unwrap().kvs[0].value.len(), 1 << 20);
    }
}

#[tokio::test]
async fn pbft_member_rejects_unsigned_calls() {
    let fakes = FakePbftCluster::start([Honest; 4]).await;
    let address = fakes.members[0].address.to_string();
    let error =
        RemoteStore::connect(synod_remote::RemoteOptions::new([&address])).await.unwrap_err();
    assert!(
        matches!(&error, Error::Unsupported { feature } if feature.contains("Apps cannot run"))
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
        let response = decode_all(&frame).unwrap();
        let ToClient::Response { result: Err(ClusterChangeError::Store(error)), .. } = response
        else {
            panic!("{response:?}");
        };
        assert!(
            error.to_string().contains("runs PBFT and accepts only signed requests"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn detects_roster_of_other_store() {
    let (fakes, raft) =
        (FakePbftCluster::start([Honest; 4]).await, NativeTestServer::start().await);
    let connect = async |address| {
        let members = (5..9).map(|seed| member(seed, address, address)).collect();
        PbftClient::connect(options(&EpochChain::new(roster(members)), WRITER_SEED))
            .await
            .unwrap_err()
    };
    let error = connect(fakes.members[0].address).await;
    assert!(error.to_string().contains("founded with another roster"), "{error}");
    let error = connect(raft.address).await;
    assert!(
        matches!(&error, Error::Unsupported { feature } if feature.contains("runs Raft")),
        "{error}"
    );
}

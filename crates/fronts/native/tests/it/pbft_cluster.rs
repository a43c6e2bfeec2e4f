//! Tests the PBFT client against real PBFT members.

use std::sync::Arc;
use std::time::Duration;

use synod_base::encode_to_vec;
use synod_byzantine::PbftCall;
use synod_member::pbft::{PbftMember, PbftMemberOptions};
use synod_pbft::{Epoch, EpochChain, RosterMember, SignedReply, Signer};
use synod_pbft_client::receipt::{self, Receipt};
use synod_pbft_client::{EndorsementCount, PbftClient, cluster_status};
use synod_serve::FrontListener;
use synod_store::{Consistency, Error, KeyRange, RangeRequest, SYNOD, Store, WatchRequest};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use synod_testkit::conformance;
use tempfile::TempDir;

use crate::fixtures::{
    READER_SEED, WRITER_SEED, key, listen, member, options, put, roster, roster_file, serve,
};
use crate::proofs::{from_base64, to_base64};

const TIMEOUT: Duration = Duration::from_secs(60);

struct RealPbftCluster {
    epochs: EpochChain,
    running: Vec<RunningPbftMember>,
    directory: TempDir,
}

struct RunningPbftMember {
    member: PbftMember,
    front_tasks: Tasks,
}

impl Drop for RunningPbftMember {
    fn drop(&mut self) {
        self.front_tasks.cancel();
    }
}

/// Returns a new member's roster entry and the listener for its native port.
async fn prepare_member(seed: u8) -> (RosterMember, FrontListener) {
    let peer = synod_testkit::reserved_address_on([127, 0, 1, seed].into());
    let (listener, native) = listen().await;
    (member(seed, peer, native), listener)
}

impl RealPbftCluster {
    async fn start() -> Self {
        let mut founders = Vec::new();
        for seed in 1..=4 {
            founders.push(prepare_member(seed).await);
        }
        let epochs = EpochChain::new(roster(founders.iter().map(|(it, _)| it.clone()).collect()));
        let directory = tempfile::tempdir().unwrap();
        let mut pbft = Self { epochs: epochs.clone(), running: Vec::new(), directory };
        for ((_, listener), seed) in founders.into_iter().zip(1..) {
            pbft.start_member(seed, &epochs, listener).await;
        }
        pbft
    }

    async fn start_member(&mut self, seed: u8, epochs: &EpochChain, listener: FrontListener) {
        let entry = epochs.current().roster.member_by_key(Signer::public_key(&key(seed))).unwrap();
        let (dir, peer) = (self.directory.path().join(&entry.name), entry.peer_address.parse());
        let mut options = PbftMemberOptions::new(dir, key(seed), epochs.clone(), peer.unwrap());
        // Default segments would take 64 MiB of disk for a log of a few entries.
        options.replica.machine.segment_bytes = 8 << 20;
        let (member, front_tasks) = (PbftMember::open(options).unwrap(), Tasks::new());
        serve(listener, member.store(), member.cluster(), &front_tasks).await;
        self.running.push(RunningPbftMember { member, front_tasks });
    }

    /// Connects a client that knows only the founders.
    async fn client(&self, seed: u8) -> PbftClient {
        PbftClient::connect(options(&self.epochs, seed)).await.unwrap()
    }

    /// Replaces member `leaving` with member `seed` by having `endorsers` vote for the new roster,
    /// then stops `leaving`. All are identified by their key seeds.
    async fn replace(&mut self, leaving: u8, seed: u8, endorsers: [u8; 3]) {
        let (new, listener) = prepare_member(seed).await;
        let mut epochs = self.client(READER_SEED).await.epochs();
        let mut members = epochs.current().roster.members().to_vec();
        members.retain(|member| member.name != format!("m{leaving}"));
        members.push(new);
        for (endorser, count) in endorsers.into_iter().zip(1..) {
            let client = self.client(endorser).await;
            let endorsed = client.endorse(roster(members.clone())).await.unwrap();
            assert_eq!(endorsed.value, EndorsementCount { count, needed: 3 });
            epochs = client.epochs();
        }
        self.start_member(seed, &epochs, listener).await;
        let id = RosterMember::id_of(&format!("m{leaving}"));
        self.running.retain(|running| running.member.identity().member != id);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pbft_client_passes_conformance() {
    for case in conformance::cases() {
        println!("conformance: {}", case.name);
        let pbft = RealPbftCluster::start().await;
        case.check(Arc::new(pbft.client(WRITER_SEED).await)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unsigned_front_rejects_pbft_member() {
    let pbft = RealPbftCluster::start().await;
    let RunningPbftMember { member, front_tasks: tasks } = &pbft.running[0];
    let (store, cluster) = (Arc::new(member.store()), Arc::new(member.cluster()));
    let front = synod_native::NativeFront::new(store, cluster, tasks).await;
    assert!(matches!(front, Err(Error::Unsupported { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn enforces_roster_access() {
    let pbft = RealPbftCluster::start().await;
    let (reader, unknown_key) = (pbft.client(READER_SEED).await, pbft.client(99).await);
    let read = || RangeRequest::new(SYNOD, KeyRange::all());
    reader.range(read(), Consistency::Linearizable).await.unwrap();
    let written = reader.txn(put("key", "value")).await;
    assert!(matches!(written, Err(Error::Denied { .. })), "{written:?}");
    let read = unknown_key.range(read(), Consistency::Linearizable).await;
    assert!(matches!(read, Err(Error::Denied { .. })), "{read:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn largest_call_fits_in_batch() {
    let pbft = RealPbftCluster::start().await;
    let client = pbft.client(WRITER_SEED).await;
    let read = |len| PbftCall::Range(RangeRequest::new(SYNOD, KeyRange::key(vec![b'k'; len])));
    let Err(Error::TooLarge { max, .. }) = client.call(read(2 << 20)).await else { panic!() };
    client.call(read(max - encode_to_vec(&read(0)).len())).await.unwrap();
}

/// One member reports a revision far ahead of the cluster's. The watch must still deliver each
/// event, and must send no reads while idle.
#[tokio::test(flavor = "multi_thread")]
async fn watch_ignores_false_hint() {
    let pbft = RealPbftCluster::start().await;
    let (faulty, advanced_store) = (&pbft.running[3], MemoryStore::new());
    for _ in 0..100 {
        advanced_store.txn(put("key", "value")).await.unwrap();
    }
    let _ = faulty.front_tasks.shutdown(TIMEOUT).await;
    let address = pbft.epochs.current().roster.members()[3].client_address.parse().unwrap();
    let tasks = Tasks::new();
    serve(
        FrontListener::tcp(address).await.unwrap(),
        advanced_store,
        faulty.member.cluster(),
        &tasks,
    )
    .await;

    let client = pbft.client(WRITER_SEED).await;
    let all = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: None };
    let mut watch = client.watch(all).await.unwrap();
    for value in ["1", "2", "3"] {
        client.txn(put("key", value)).await.unwrap();
        assert_eq!(watch.next().await.unwrap().events[0].kv.value.to_text_lossy(), value);
    }
    let before = client.call(PbftCall::Leases).await.unwrap().sequence;
    assert!(tokio::time::timeout(Duration::from_millis(300), watch.next()).await.is_err());
    assert_eq!(client.call(PbftCall::Leases).await.unwrap().sequence, before.next());
}

#[tokio::test(flavor = "multi_thread")]
async fn client_and_receipts_follow_roster_changes() {
    let mut pbft = RealPbftCluster::start().await;
    let client = pbft.client(WRITER_SEED).await;
    client.txn(put("key", "old")).await.unwrap();
    let old = receipt::get(&client, SYNOD, "key".into()).await.unwrap();
    for (leaving, new, endorsers) in [(1, 5, [2, 3, 4]), (2, 6, [3, 4, 5]), (3, 7, [4, 5, 6])] {
        pbft.replace(leaving, new, endorsers).await;
        client.txn(put("key", "new")).await.unwrap();
    }
    let new = receipt::get(&client, SYNOD, "key".into()).await.unwrap();
    assert_eq!(client.epochs().current().epoch, Epoch::new(3));
    assert!(client.faulty_members().is_empty());

    let status = cluster_status(pbft.epochs.clone(), TIMEOUT).await;
    assert_eq!(status.epochs.current(), client.epochs().current());
    assert!(status.members.iter().all(|(_, overview)| overview.is_ok()), "{status:?}");
    for roster in [roster_file(&pbft.epochs), roster_file(&status.epochs)] {
        assert_eq!(old.verify(&roster).unwrap().value, Some("old".into()));
        let verified = new.verify(&roster).unwrap();
        assert_eq!((verified.value, verified.epoch), (Some("new".into()), Some(Epoch::new(3))));
    }

    // Forge a receipt: two removed founders sign the old result for a position after their epoch
    // ended.
    let mut json: serde_json::Value = serde_json::from_str(&old.to_json()).unwrap();
    let replies = &mut json["proof"]["pbft"]["replies"];
    let SignedReply { request, result, .. } = from_base64(&replies[0]);
    let later_sequence = status.epochs.current().start.next();
    *replies = [1, 2]
        .map(|seed| {
            let (signer, results) =
                (RosterMember::id_of(&format!("m{seed}")), vec![(request, result.clone())]);
            to_base64(
                &SignedReply::sign_all(
                    &key(seed),
                    pbft.epochs.first(),
                    signer,
                    later_sequence,
                    results,
                )[0],
            )
        })
        .into();
    let forged =
        Receipt::from_json(&json.to_string()).unwrap().verify(&roster_file(&status.epochs));
    assert!(forged.unwrap_err().to_string().contains("epoch ended before its position"));
}

//! The verifying client, against real members that run PBFT.

use std::sync::Arc;
use std::time::Duration;

use synod_base::encode_to_vec;
use synod_byzantine::PbftCall;
use synod_member::party::{PbftMember, PbftMemberOptions};
use synod_pbft::{Epoch, EpochChain, RosterMember, SignedReply, Signer};
use synod_pbft_client::receipt::{self, Receipt};
use synod_pbft_client::{EndorsementCount, PbftClient, status};
use synod_serve::FrontListener;
use synod_store::{Consistency, Error, KeyRange, RangeRequest, SYNOD, Store, WatchRequest};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use synod_testkit::conformance;
use tempfile::TempDir;

use crate::founders::{READER, WRITER, file, key, listen, member, options, put, roster, serve};
use crate::proofs::{packed, unpacked};

const LONG: Duration = Duration::from_secs(60);

struct Parties {
    epochs: EpochChain,
    running: Vec<Running>,
    directory: TempDir,
}

struct Running {
    member: PbftMember,
    front: Tasks,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.front.cancel();
    }
}

/// A new member's entry, and the listener of its native port.
async fn candidate(seed: u8) -> (RosterMember, FrontListener) {
    let peer = synod_testkit::reserved_address_on([127, 0, 1, seed].into());
    let (listener, native) = listen().await;
    (member(seed, peer, native), listener)
}

impl Parties {
    async fn start() -> Self {
        let mut founders = Vec::new();
        for seed in 1..=4 {
            founders.push(candidate(seed).await);
        }
        let epochs = EpochChain::new(roster(founders.iter().map(|(it, _)| it.clone()).collect()));
        let directory = tempfile::tempdir().unwrap();
        let mut parties = Self { epochs: epochs.clone(), running: Vec::new(), directory };
        for ((_, listener), seed) in founders.into_iter().zip(1..) {
            parties.run(seed, &epochs, listener).await;
        }
        parties
    }

    async fn run(&mut self, seed: u8, epochs: &EpochChain, listener: FrontListener) {
        let entry = epochs.current().roster.member_by_key(Signer::public_key(&key(seed))).unwrap();
        let (dir, peer) = (self.directory.path().join(&entry.name), entry.peer_address.parse());
        let mut options = PbftMemberOptions::new(dir, key(seed), epochs.clone(), peer.unwrap());
        // The usual ones take 64 MiB of disk for a log of a few entries.
        options.replica.machine.segment_bytes = 8 << 20;
        let (member, front) = (PbftMember::open(options).unwrap(), Tasks::new());
        serve(listener, member.store(), member.cluster(), &front).await;
        self.running.push(Running { member, front });
    }

    /// A client that knows only the founders.
    async fn client(&self, seed: u8) -> PbftClient {
        PbftClient::connect(options(&self.epochs, seed)).await.unwrap()
    }

    /// Three members endorse that a new one takes the place of `leaving`, which then stops.
    async fn replace(&mut self, leaving: u8, seed: u8, endorsers: [u8; 3]) {
        let (new, listener) = candidate(seed).await;
        let mut epochs = self.client(READER).await.epochs();
        let mut members = epochs.current().roster.members().to_vec();
        members.retain(|member| member.name != format!("m{leaving}"));
        members.push(new);
        for (endorser, count) in endorsers.into_iter().zip(1..) {
            let client = self.client(endorser).await;
            let endorsed = client.endorse(roster(members.clone())).await.unwrap();
            assert_eq!(endorsed.value, EndorsementCount { count, needed: 3 });
            epochs = client.epochs();
        }
        self.run(seed, &epochs, listener).await;
        let id = RosterMember::id_of(&format!("m{leaving}"));
        self.running.retain(|running| running.member.identity().member != id);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_of_four_parties_is_a_store() {
    for case in conformance::cases() {
        println!("conformance: {}", case.name);
        let parties = Parties::start().await;
        case.check(Arc::new(parties.client(WRITER).await)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pbft_member_gets_no_front_for_unsigned_requests() {
    let parties = Parties::start().await;
    let Running { member, front: tasks } = &parties.running[0];
    let (store, cluster) = (Arc::new(member.store()), Arc::new(member.cluster()));
    let front = synod_native::Front::new(store, cluster, tasks).await;
    assert!(matches!(front, Err(Error::Unsupported { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_does_only_what_the_roster_allows() {
    let parties = Parties::start().await;
    let (reader, stranger) = (parties.client(READER).await, parties.client(99).await);
    let read = || RangeRequest::new(SYNOD, KeyRange::all());
    reader.range(read(), Consistency::Linearizable).await.unwrap();
    let written = reader.txn(put("key", "value")).await;
    assert!(matches!(written, Err(Error::Denied { .. })), "{written:?}");
    let read = stranger.range(read(), Consistency::Linearizable).await;
    assert!(matches!(read, Err(Error::Denied { .. })), "{read:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_call_that_the_client_takes_fits_a_batch() {
    let parties = Parties::start().await;
    let client = parties.client(WRITER).await;
    let read = |len| PbftCall::Range(RangeRequest::new(SYNOD, KeyRange::key(vec![b'k'; len])));
    let Err(Error::TooLarge { max, .. }) = client.call(read(2 << 20)).await else { panic!() };
    client.call(read(max - encode_to_vec(&read(0)).len())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_false_hint_neither_wakes_a_watch_nor_stalls_it() {
    let parties = Parties::start().await;
    let (liar, ahead) = (&parties.running[3], MemoryStore::new());
    for _ in 0..100 {
        ahead.txn(put("key", "value")).await.unwrap();
    }
    let _ = liar.front.shutdown(LONG).await;
    let address = parties.epochs.current().roster.members()[3].client_address.parse().unwrap();
    let tasks = Tasks::new();
    serve(FrontListener::tcp(address).await.unwrap(), ahead, liar.member.cluster(), &tasks).await;

    let client = parties.client(WRITER).await;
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
async fn clients_and_receipts_follow_the_roster_until_one_founder_is_left() {
    let mut parties = Parties::start().await;
    let client = parties.client(WRITER).await;
    client.txn(put("key", "old")).await.unwrap();
    let old = receipt::get(&client, SYNOD, "key".into()).await.unwrap();
    for (leaving, new, endorsers) in [(1, 5, [2, 3, 4]), (2, 6, [3, 4, 5]), (3, 7, [4, 5, 6])] {
        parties.replace(leaving, new, endorsers).await;
        client.txn(put("key", "new")).await.unwrap();
    }
    let new = receipt::get(&client, SYNOD, "key".into()).await.unwrap();
    assert_eq!(client.epochs().current().epoch, Epoch::new(3));
    assert!(client.faulty_members().is_empty());

    let found = cluster_status(parties.epochs.clone(), LONG).await;
    assert_eq!(found.epochs.current(), client.epochs().current());
    assert!(found.members.iter().all(|(_, overview)| overview.is_ok()), "{found:?}");
    for roster in [file(&parties.epochs), file(&found.epochs)] {
        assert_eq!(old.verify(&roster).unwrap().value, Some("old".into()));
        let verified = new.verify(&roster).unwrap();
        assert_eq!((verified.value, verified.epoch), (Some("new".into()), Some(Epoch::new(3))));
    }

    // Two founders that have left sign the old result for a later position.
    let mut json: serde_json::Value = serde_json::from_str(&old.to_json()).unwrap();
    let replies = &mut json["proof"]["pbft"]["replies"];
    let SignedReply { request, result, .. } = unpacked(&replies[0]);
    let late = found.epochs.current().start.next();
    *replies = [1, 2]
        .map(|seed| {
            let (by, results) =
                (RosterMember::id_of(&format!("m{seed}")), vec![(request, result.clone())]);
            packed(&SignedReply::sign_all(&key(seed), parties.epochs.first(), by, late, results)[0])
        })
        .into();
    let forged = Receipt::from_json(&json.to_string()).unwrap().verify(&file(&found.epochs));
    assert!(forged.unwrap_err().to_string().contains("had handed over before its position"));
}

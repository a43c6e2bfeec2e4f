//! Keys and rosters of the tests.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use synod_crypto::ed25519::SigningKey;
use synod_native::NativeFront;
use synod_party::PbftService;
use synod_pbft::{AccessLevel, EpochChain, Roster, RosterClient, RosterMember, Signer};
use synod_pbft_client::{PbftClientOptions, RosterFile, write_roster};
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_store::{Op, Put, SYNOD, Store, Txn};
use synod_task::Tasks;

pub(crate) const READER_SEED: u8 = 101;
pub(crate) const WRITER_SEED: u8 = 102;

pub(crate) fn key(seed: u8) -> SigningKey {
    SigningKey::from_seed([seed; 32])
}

/// Returns the member `m<seed>`, with the key of that seed.
pub(crate) fn member(seed: u8, peer: SocketAddr, client: SocketAddr) -> RosterMember {
    let name = format!("m{seed}");
    RosterMember {
        id: RosterMember::id_of(&name),
        name,
        key: Signer::public_key(&key(seed)),
        peer_address: peer.to_string(),
        client_address: client.to_string(),
        operator: String::new(),
    }
}

pub(crate) fn roster(members: Vec<RosterMember>) -> Roster {
    let client = |(name, seed, access): (&str, _, _)| RosterClient {
        name: name.into(),
        key: Signer::public_key(&key(seed)),
        access,
    };
    let clients =
        [("reader", READER_SEED, AccessLevel::Read), ("writer", WRITER_SEED, AccessLevel::Write)];
    Roster::new("test".into(), members, clients.map(client).into()).unwrap()
}

pub(crate) fn roster_file(epochs: &EpochChain) -> RosterFile {
    RosterFile::parse(Path::new("roster.toml"), &write_roster(epochs)).unwrap()
}

/// Returns options with a timeout so long that only a broken client reaches it.
pub(crate) fn options(epochs: &EpochChain, seed: u8) -> PbftClientOptions {
    PbftClientOptions {
        timeout: Duration::from_secs(60),
        ..PbftClientOptions::new(epochs.clone(), key(seed))
    }
}

pub(crate) async fn listen() -> (FrontListener, SocketAddr) {
    let listener = FrontListener::tcp(synod_testkit::reserved_address()).await.unwrap();
    let address = listener.address().unwrap();
    (listener, address)
}

pub(crate) async fn serve(
    listener: FrontListener,
    store: impl Store,
    member: impl PbftService,
    tasks: &Tasks,
) {
    let front = NativeFront::for_pbft(Arc::new(store), Arc::new(member), tasks).await.unwrap();
    FrontServer::new("native", [listener], &ConnectionLimit::new(64), front)
        .start(&ConnectionMetrics::default(), tasks);
}

pub(crate) fn put(key: &str, value: &str) -> Txn {
    Txn::new(vec![Op::Put(Put::new(SYNOD, key, value))])
}

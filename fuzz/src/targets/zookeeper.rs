//! Fuzzes a ZooKeeper connection: its packets pass through the server and the store's state machine.

use synod_base::{KeyspaceId, LeaseId, LogIndex, Revision, Time, encode_to_vec};
use synod_keyspace::{
    Command, CommandOutcome, CommandRequest, FEATURE_LEVEL, Keyspaces, KeyspacesConfig,
    RequestOrigin,
};
use synod_znode::{ANY_VERSION, AclEntry, Identity, NodeKind, Permissions, ZnodeOp};
use synod_zookeeper::wire::{
    ConnectRequest, ReadKind, ReadOp, Request, SetWatches, WatchKinds, split_packet,
};
use synod_zookeeper::{ClientInfo, ServerOptions, StoreCall, StoreReply, ZooKeeperServer};

use super::codec;
use crate::target::FuzzTarget;

const TREE: KeyspaceId = KeyspaceId::new(2);
const SESSION: LeaseId = LeaseId::new(7);

pub(crate) const TARGET: FuzzTarget =
    FuzzTarget { name: "zookeeper", samples, run, heap_per_byte: 256, heap_base: 512 << 10 };

fn run(bytes: &[u8]) {
    let config = KeyspacesConfig { feature_level: FEATURE_LEVEL, ..KeyspacesConfig::default() };
    let mut store = Keyspaces::new(config);
    apply(&mut store, Command::CreateKeyspace { name: "zookeeper".into(), quota_bytes: 0 });
    let mut server =
        ZooKeeperServer::new(ServerOptions { digest: synod_base::hex, super_digest: None });
    server.on_snapshot(Vec::new(), Revision::new(1));
    let identities = vec![Identity::new("ip", "127.0.0.1")];
    let client = ClientInfo { address: String::new(), identities, password: [1; 16] };
    let connection = server.accept(Time::ZERO, client);
    server.on_input(Time::ZERO, connection, bytes);
    let mut output = Vec::new();
    while server.has_calls() || {
        server.take_output(Time::ZERO, connection, &mut output);
        !output.is_empty()
    } {
        assert_whole_packets(&output);
        for (token, call) in server.take_calls() {
            let reply = run_call(&mut store, &mut server, call);
            server.on_reply(Time::ZERO, token, reply);
        }
    }
    assert_eq!(store.digest(), store.recomputed_digest());
}

fn run_call(store: &mut Keyspaces, server: &mut ZooKeeperServer, call: StoreCall) -> StoreReply {
    let before = store.revision(TREE).expect("the keyspace exists");
    let command = match call {
        StoreCall::Apply { command, len } => {
            assert!(encode_to_vec(&command).len() <= 4 * len, "an entry could exceed its limit");
            Command::Tree { keyspace: TREE, commands: vec![command] }
        }
        StoreCall::GrantLease(ttl) => Command::LeaseGrant { id: SESSION, ttl },
        StoreCall::ReadRevision => return StoreReply::Revision(before),
        StoreCall::RenewLease(id) => return StoreReply::Lease(id),
    };
    assert_eq!(codec::round_trip(&encode_to_vec(&command)).as_ref(), Some(&command));
    let outcome = apply(store, command);
    let after = store.revision(TREE).expect("the keyspace exists");
    let revisions = (before.get() + 1..=after.get()).map(Revision::new);
    let events: Vec<_> = revisions.flat_map(|it| store.events(TREE, it)).cloned().collect();
    server.on_events(Time::ZERO, &events, after);
    match outcome {
        CommandOutcome::Tree(mut results) => StoreReply::Applied(results.remove(0)),
        _ => StoreReply::Lease(SESSION),
    }
}

fn apply(store: &mut Keyspaces, command: Command) -> CommandOutcome {
    let index = LogIndex::new(store.applied_index().get() + 1);
    let request = CommandRequest { origin: RequestOrigin::default(), time: Time::ZERO, command };
    store.apply(index, &request).expect("the store accepts the server's commands").outcome
}

fn assert_whole_packets(mut output: &[u8]) {
    while !output.is_empty() {
        (_, output) = split_packet(output, usize::MAX).ok().flatten().expect("a whole packet");
    }
}

fn samples() -> Vec<Vec<u8>> {
    let (path, version) = (|| "/a".to_owned(), ANY_VERSION);
    let entry = |scheme, id| AclEntry {
        permissions: Permissions::ALL,
        identity: Identity::new(scheme, id),
    };
    let acl = || vec![entry("auth", ""), entry("ip", "127.0.0.0/8")];
    let create = |path: &str, kind, is_sequential| ZnodeOp::Create {
        path: path.into(),
        data: Some("d".into()),
        acl: acl(),
        kind,
        is_sequential,
    };
    let read = |kind| ReadOp { kind, path: path(), watch: true };
    let ops = [
        create("/a/", NodeKind::Ephemeral(SESSION), true),
        create("/a/c", NodeKind::Container, false),
        create("/a/t", NodeKind::Ttl(5), false),
        ZnodeOp::SetData { path: path(), data: None, version },
        ZnodeOp::Delete { path: "/a/c".into(), version },
        ZnodeOp::Check { path: path(), version },
    ];
    let watches =
        SetWatches { data: vec![path()], recursive: vec![path()], ..SetWatches::default() };
    let scripts = [
        vec![Request::Multi(ops.iter().cloned().map(Into::into).collect()), Request::CloseSession],
        ops.into_iter().map(|op| Request::Write(op.into())).collect(),
        vec![Request::Write(ZnodeOp::SetAcl { path: path(), acl: acl(), version }.into())],
        vec![Request::MultiRead(vec![read(ReadKind::Children), read(ReadKind::Data)])],
        vec![Request::GetAcl { path: path() }, Request::GetAllChildrenNumber { path: path() }],
        vec![Request::GetEphemerals { prefix: path() }, Request::WhoAmI, Request::Ping],
        vec![Request::SetWatches(watches.into()), Request::Sync { path: path() }],
        vec![Request::RemoveWatches { path: path(), kinds: WatchKinds::ANY }, Request::Sasl],
    ];
    let start = [
        Request::Auth { scheme: "digest".into(), credentials: Some("u:p".into()) },
        Request::AddWatch { path: "/".into(), is_recursive: true },
        Request::Write(create("/a", NodeKind::Persistent, false).into()),
        Request::Read(read(ReadKind::ChildrenWithStat)),
    ];
    let encode = |script: Vec<Request>| {
        let mut bytes = Vec::new();
        ConnectRequest::default().encode(&mut bytes);
        start.iter().chain(&script).for_each(|request| request.encode(1, &mut bytes));
        bytes
    };
    scripts.map(encode).into()
}

//! Two servers on one store, their clients, and shorthands for requests.

use std::collections::VecDeque;
use std::time::Duration;

use synod_base::{KeyspaceId, LeaseId, LogIndex, Revision, Time};
use synod_keyspace::{
    Command, CommandOutcome, CommandRequest, FEATURE_LEVEL, KeyRange, Keyspaces, KeyspacesConfig,
    RangeRequest, RequestOrigin,
};
use synod_znode::{
    ANY_VERSION, AclEntry, ErrorCode, Identity, NodeKind, Stat, TreeCommand, WriteResult, ZnodeOp,
};
use synod_zookeeper::wire::{
    ConnectRequest, ConnectResponse, EVENT_XID, EventType, ReadKind, ReadOp, Request, Response,
    ResponseHeader, WatchEvent, split_packet,
};
use synod_zookeeper::{
    CallToken, ClientInfo, ConnectionId, ConnectionStatus, ServerOptions, StoreCall, StoreReply,
    ZooKeeperServer,
};

pub(crate) const TREE: KeyspaceId = KeyspaceId::new(2);
pub(crate) const EPHEMERAL: NodeKind = NodeKind::Ephemeral(LeaseId::new(0));

pub(crate) struct Ensemble {
    pub(crate) store: Keyspaces,
    pub(crate) servers: [ZooKeeperServer; 2],
    pub(crate) now: Time,
}

pub(crate) struct Client {
    pub(crate) member: usize,
    pub(crate) id: ConnectionId,
    pub(crate) session: Option<ConnectResponse>,
    sent: VecDeque<Request>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Packet {
    Event(EventType, String),
    Response(Response),
}

impl Ensemble {
    pub(crate) fn new() -> Self {
        let config = KeyspacesConfig { feature_level: FEATURE_LEVEL, ..KeyspacesConfig::default() };
        // The digest of a password is the password.
        let digest = |credentials: &[u8]| String::from_utf8_lossy(credentials).replace(':', "-");
        let options = ServerOptions { digest, super_digest: Some("root:root-secret".into()) };
        let servers = [(); 2].map(|()| ZooKeeperServer::new(options.clone()));
        let mut ensemble = Self { store: Keyspaces::new(config), servers, now: Time::ZERO };
        ensemble.apply(Command::CreateKeyspace { name: "zookeeper".into(), quota_bytes: 0 });
        (0..2).for_each(|member| ensemble.reload(member));
        ensemble
    }

    pub(crate) fn apply(&mut self, command: Command) -> CommandOutcome {
        let index = LogIndex::new(self.store.applied_index().get() + 1);
        let request = CommandRequest { origin: RequestOrigin::default(), time: self.now, command };
        let effects = self.store.apply(index, &request).expect("the command is accepted");
        assert_eq!(self.store.digest(), self.store.recomputed_digest());
        effects.outcome
    }

    pub(crate) fn apply_tree(&mut self, command: TreeCommand) -> Vec<WriteResult> {
        match self.apply(Command::Tree { keyspace: TREE, commands: vec![command] }) {
            CommandOutcome::Tree(mut results) => results.remove(0),
            outcome => panic!("{outcome:?}"),
        }
    }

    pub(crate) fn revision(&self) -> Revision {
        self.store.revision(TREE).unwrap()
    }

    pub(crate) fn reload(&mut self, member: usize) {
        let listing = self.store.range(&RangeRequest::new(TREE, KeyRange::all())).unwrap();
        self.servers[member].on_snapshot(listing.kvs, listing.revision);
    }

    pub(crate) fn run_call(&mut self, member: usize, (token, call): (CallToken, StoreCall)) {
        let reply = match call {
            StoreCall::Apply { command, .. } => StoreReply::Applied(self.apply_tree(command)),
            StoreCall::GrantLease(ttl) => {
                match self.apply(Command::LeaseGrant { id: LeaseId::new(0), ttl }) {
                    CommandOutcome::LeaseGranted(lease) => StoreReply::Lease(lease.id),
                    outcome => panic!("{outcome:?}"),
                }
            }
            StoreCall::ReadRevision => StoreReply::Revision(self.revision()),
            StoreCall::RenewLease(id) if self.store.lease(id).is_some() => StoreReply::Lease(id),
            StoreCall::RenewLease(_) => StoreReply::Failed,
        };
        self.servers[member].on_reply(self.now, token, reply);
    }

    /// Runs a member's calls, but does not feed its mirror. Returns whether it had any.
    pub(crate) fn run_calls(&mut self, member: usize) -> bool {
        let calls = self.servers[member].take_calls();
        let had_calls = !calls.is_empty();
        calls.into_iter().for_each(|call| self.run_call(member, call));
        had_calls
    }

    pub(crate) fn feed(&mut self, member: usize) {
        let (fed, newest) = (self.servers[member].stats().zxid, self.revision());
        let revisions = (fed.get() + 1..=newest.get()).map(Revision::new);
        let events: Vec<_> =
            revisions.flat_map(|it| self.store.events(TREE, it)).cloned().collect();
        self.servers[member].on_events(self.now, &events, newest);
    }

    /// Runs one member until it has nothing left to do.
    pub(crate) fn settle(&mut self, member: usize) {
        self.feed(member);
        while self.run_calls(member) {
            self.feed(member);
        }
    }

    pub(crate) fn tick(&mut self, elapsed: Duration) {
        self.now = self.now + elapsed;
        self.servers[0].on_tick(self.now, self.now.as_nanos() / 1_000_000);
        self.settle(0);
    }

    /// Accepts a connection, and sends nothing.
    pub(crate) fn accept(&mut self, member: usize) -> Client {
        let identities = vec![Identity::new("ip", "127.0.0.1")];
        let password = [self.store.applied_index().get() as u8; 16];
        let info = ClientInfo { address: String::new(), identities, password };
        let id = self.servers[member].accept(self.now, info);
        Client { member, id, session: None, sent: VecDeque::new() }
    }

    pub(crate) fn start_handshake(&mut self, member: usize, request: &ConnectRequest) -> Client {
        let (client, mut bytes) = (self.accept(member), Vec::new());
        request.encode(&mut bytes);
        self.send_bytes(&client, &bytes);
        client
    }

    pub(crate) fn handshake(&mut self, member: usize, request: &ConnectRequest) -> Client {
        let mut client = self.start_handshake(member, request);
        self.settle(member);
        assert_eq!(self.receive(&mut client), []);
        client
    }

    pub(crate) fn connect(&mut self, member: usize) -> Client {
        self.handshake(member, &ConnectRequest { timeout_ms: 30_000, ..ConnectRequest::default() })
    }

    pub(crate) fn send_bytes(&mut self, client: &Client, bytes: &[u8]) {
        self.servers[client.member].on_input(self.now, client.id, bytes);
    }

    pub(crate) fn send(
        &mut self,
        client: &mut Client,
        requests: impl IntoIterator<Item = Request>,
    ) {
        let mut bytes = Vec::new();
        for request in requests {
            request.encode(1, &mut bytes);
            client.sent.push_back(request);
        }
        self.send_bytes(client, &bytes);
    }

    pub(crate) fn receive_bytes(&mut self, client: &Client) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.servers[client.member].take_output(self.now, client.id, &mut bytes);
        bytes
    }

    pub(crate) fn receive(&mut self, client: &mut Client) -> Vec<Packet> {
        let (bytes, mut packets) = (self.receive_bytes(client), Vec::new());
        let mut input = &bytes[..];
        while let Some((body, rest)) = split_packet(input, usize::MAX).unwrap() {
            input = rest;
            if client.session.is_none() {
                client.session = Some(ConnectResponse::decode(body).unwrap());
                continue;
            }
            let (header, body) = ResponseHeader::decode(body).unwrap();
            packets.push(if header.xid == EVENT_XID {
                let WatchEvent { event, path, .. } = WatchEvent::decode(header, body).unwrap();
                Packet::Event(event, path)
            } else {
                let request = client.sent.pop_front().unwrap();
                Packet::Response(Response::decode(&request, header, body).unwrap())
            });
        }
        packets
    }

    /// Sends a request, and returns its response, which must be the only packet.
    #[track_caller]
    pub(crate) fn call(&mut self, client: &mut Client, request: Request) -> Response {
        self.send(client, [request]);
        self.settle(client.member);
        match &self.receive(client)[..] {
            [Packet::Response(response)] => response.clone(),
            packets => panic!("{packets:?}"),
        }
    }

    /// Returns a node's stat, or `None` if it does not exist.
    #[track_caller]
    pub(crate) fn stat(&mut self, client: &mut Client, path: &str) -> Option<Stat> {
        match self.call(client, read(ReadKind::Exists, path)) {
            Response::Stat(stat) => Some(stat),
            response => {
                assert_eq!(response, error(ErrorCode::NoNode));
                None
            }
        }
    }

    pub(crate) fn status(&self, client: &Client) -> ConnectionStatus {
        self.servers[client.member].status(client.id)
    }
}

impl Client {
    pub(crate) fn resume(&self) -> ConnectRequest {
        let ConnectResponse { timeout_ms, session, password, .. } = self.session.clone().unwrap();
        ConnectRequest { timeout_ms, session, password, ..ConnectRequest::default() }
    }
}

pub(crate) fn create_op(path: &str, kind: NodeKind, is_sequential: bool) -> ZnodeOp {
    ZnodeOp::Create { path: path.into(), data: None, acl: AclEntry::open(), kind, is_sequential }
}

pub(crate) fn delete_op(path: &str) -> ZnodeOp {
    ZnodeOp::Delete { path: path.into(), version: ANY_VERSION }
}

pub(crate) fn write(op: ZnodeOp) -> Request {
    Request::Write(op.into())
}

pub(crate) fn multi(ops: impl IntoIterator<Item = ZnodeOp>) -> Request {
    Request::Multi(ops.into_iter().map(Into::into).collect())
}

pub(crate) fn create(path: &str) -> Request {
    write(create_op(path, NodeKind::Persistent, false))
}

pub(crate) fn set(path: &str, data: &str) -> Request {
    write(ZnodeOp::SetData { path: path.into(), data: Some(data.into()), version: ANY_VERSION })
}

pub(crate) fn read(kind: ReadKind, path: &str) -> Request {
    Request::Read(ReadOp { kind, path: path.into(), watch: false })
}

pub(crate) fn watch(kind: ReadKind, path: &str) -> Request {
    Request::Read(ReadOp { kind, path: path.into(), watch: true })
}

pub(crate) fn auth(credentials: &str) -> Request {
    Request::Auth { scheme: "digest".into(), credentials: Some(credentials.into()) }
}

pub(crate) fn error(code: ErrorCode) -> Response {
    Response::Error(code as i32)
}

pub(crate) fn event(event: EventType, path: &str) -> Packet {
    Packet::Event(event, path.into())
}

/// Returns the path of a create's response.
#[track_caller]
pub(crate) fn created(response: Response) -> String {
    let Response::Created(path, _) = response else { panic!("{response:?}") };
    path
}

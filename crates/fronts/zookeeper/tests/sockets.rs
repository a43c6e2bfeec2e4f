//! Tests of the front on a socket and a real member.

use std::net::SocketAddr;
use std::sync::Arc;

use synod_member::{FEATURE_LEVEL, Member, MemberAnnouncement, MemberOptions};
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_store::{Cluster, KeyspaceId, Store};
use synod_task::Tasks;
use synod_znode::{AclEntry, Identity, NodeKind, ZnodeOp};
use synod_zookeeper::wire::{
    ConnectRequest, ConnectResponse, ReadKind, ReadOp, Request, Response, ResponseHeader,
};
use synod_zookeeper_front::{ZooKeeperFront, ZooKeeperOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

struct Server {
    address: SocketAddr,
    keyspace: KeyspaceId,
    member: Member,
    _directory: tempfile::TempDir,
}

impl Server {
    async fn start() -> Self {
        let (directory, tasks) = (tempfile::tempdir().unwrap(), Tasks::new());
        let member = Member::open(MemberOptions::new(directory.path())).unwrap();
        // The announcement raises the feature level.
        member.announce(MemberAnnouncement { name: "n1".into(), ..MemberAnnouncement::default() });
        while member.cluster().status().await.unwrap().feature_level < FEATURE_LEVEL {
            tokio::task::yield_now().await;
        }
        let (store, cluster) = (Arc::new(member.store()), Arc::new(member.cluster()));
        let front = ZooKeeperFront::start(store, cluster, ZooKeeperOptions::default(), &tasks);
        let front = front.await.unwrap();
        let keyspace = front.keyspace();
        let listener = FrontListener::tcp(([127, 0, 0, 1], 0).into()).await.unwrap();
        let address = listener.address().unwrap();
        FrontServer::new("zookeeper", [listener], &ConnectionLimit::new(64), front)
            .start(&ConnectionMetrics::default(), &tasks);
        Self { address, keyspace, member, _directory: directory }
    }

    async fn connect(&self) -> TcpStream {
        let (mut socket, mut bytes) = (TcpStream::connect(self.address).await.unwrap(), Vec::new());
        ConnectRequest { timeout_ms: 40_000, ..ConnectRequest::default() }.encode(&mut bytes);
        socket.write_all(&bytes).await.unwrap();
        assert_eq!(ConnectResponse::decode(&packet(&mut socket).await).unwrap().timeout_ms, 40_000);
        socket
    }

    async fn word(&self, word: &str) -> String {
        let (mut socket, mut text) =
            (TcpStream::connect(self.address).await.unwrap(), String::new());
        socket.write_all(format!("{word}\n").as_bytes()).await.unwrap();
        socket.read_to_string(&mut text).await.unwrap();
        text
    }
}

async fn packet(socket: &mut (impl AsyncReadExt + Unpin)) -> Vec<u8> {
    let mut body = vec![0; socket.read_u32().await.unwrap() as usize];
    socket.read_exact(&mut body).await.unwrap();
    body
}

/// Pipelines all requests, and returns their responses.
async fn call(socket: &mut TcpStream, requests: &[Request]) -> Vec<Response> {
    let (mut bytes, (mut reader, mut writer)) = (Vec::new(), socket.split());
    (1..).zip(requests).for_each(|(xid, request)| request.encode(xid, &mut bytes));
    let receive = async {
        let mut responses = Vec::new();
        for (xid, request) in (1..).zip(requests) {
            let body = packet(&mut reader).await;
            let (header, rest) = ResponseHeader::decode(&body).unwrap();
            assert_eq!(header.xid, xid);
            responses.push(Response::decode(request, header, rest).unwrap());
        }
        responses
    };
    tokio::join!(async { writer.write_all(&bytes).await.unwrap() }, receive).1
}

fn create(path: &str, len: usize, is_sequential: bool) -> Request {
    let (data, acl, kind) = (Some(vec![7; len].into()), AclEntry::open(), NodeKind::Persistent);
    Request::Write(ZnodeOp::Create { path: path.into(), data, acl, kind, is_sequential }.into())
}

#[tokio::test]
async fn concurrent_pipelines_get_distinct_rising_numbers() {
    let server = Server::start().await;
    let requests = vec![create("/", 10, true); 2_500];
    let numbers = async || {
        let responses = call(&mut server.connect().await, &requests).await;
        let number = |response| match response {
            Response::Created(path, _) => path[1..].parse::<usize>().unwrap(),
            response => panic!("{response:?}"),
        };
        let numbers: Vec<_> = responses.into_iter().map(number).collect();
        assert!(numbers.is_sorted());
        numbers
    };
    let mut all = <[_; 3]>::from(tokio::join!(numbers(), numbers(), numbers())).concat();
    all.sort_unstable();
    assert!(all.into_iter().eq(0..7_500));
}

#[tokio::test]
async fn large_packets_pass_in_both_directions() {
    let server = Server::start().await;
    let get = Request::Read(ReadOp { kind: ReadKind::Data, path: "/0".into(), watch: false });
    let creates = (0..12).map(|number| create(&format!("/{number}"), 1_000_000, false));
    let requests: Vec<_> = creates.chain(vec![get; 12]).collect();
    let responses = call(&mut server.connect().await, &requests).await;
    assert!(responses[..12].iter().all(|it| matches!(it, Response::Created(..))));
    let is_whole =
        |it: &Response| matches!(it, Response::Data(Some(data), _) if data.len() == 1_000_000);
    assert!(responses[12..].iter().all(is_whole));
}

#[tokio::test]
async fn large_writes_leave_little_history() {
    let server = Server::start().await;
    let data = Some(vec![7; 1_000_000].into());
    let set = Request::Write(ZnodeOp::SetData { path: "/".into(), data, version: -1 }.into());
    call(&mut server.connect().await, &vec![set; 30]).await;
    let stats = server.member.store().stats(server.keyspace).await.unwrap();
    assert!(stats.history_bytes <= 16 << 20, "{stats:?}");
}

#[tokio::test]
async fn address_at_its_limit_can_still_be_monitored() {
    let server = Server::start().await;
    let mut sockets = Vec::new();
    for _ in 0..60 {
        sockets.push(server.connect().await);
    }
    let (mut refused, mut bytes) = (TcpStream::connect(server.address).await.unwrap(), Vec::new());
    ConnectRequest::default().encode(&mut bytes);
    refused.write_all(&bytes).await.unwrap();
    assert!(refused.read_u8().await.is_err());
    assert!(server.word("srvr").await.contains("\nConnections: 60\n"));
}

#[tokio::test]
async fn close_responds_and_then_closes_the_socket() {
    let server = Server::start().await;
    let mut socket = server.connect().await;
    let responses = call(&mut socket, &[Request::WhoAmI, Request::CloseSession]).await;
    let identities = Response::Identities(vec![Identity::new("ip", "127.0.0.1")]);
    assert_eq!(responses, [identities, Response::Done]);
    assert_eq!(socket.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn four_letter_words_describe_the_member() {
    let server = Server::start().await;
    let mut socket = server.connect().await;
    let watch = Request::AddWatch { path: "/b".into(), is_recursive: false };
    call(&mut socket, &[create("/a", 0, false), watch]).await;
    let client = format!(" /{}[1](queued=0,recved=3,sent=3", socket.local_addr().unwrap());
    for (word, expected) in [
        ("ruok", "imok"),
        ("isro", "rw"),
        ("srvr", "\nConnections: 1\nOutstanding: 0\nZxid: 0x3\nMode: standalone\nNode count: 5\n"),
        ("stat", &format!("\nClients:\n{client})\n\nLatency min/avg/max: ")),
        ("cons", &format!("{client},sid=0x")),
        ("mntr", "\nzk_znode_count\t5\nzk_watch_count\t1\nzk_ephemerals_count\t0\n"),
        ("wchs", "1 connections watching 1 paths\nTotal watches:1\n"),
        ("conf", "maxSessionTimeout=40000\n"),
        ("envi", "zookeeper.version=3.9."),
        ("dump", "dump is not executed because it is not in the whitelist.\n"),
    ] {
        let text = server.word(word).await;
        assert!(text.contains(expected), "{word}: {text}");
    }
}

//! Tests the transport over loopback sockets, including network faults and rejected peers.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use synod_base::{Bytes, ClusterId, GroupId, MemberId};
use synod_crypto::{
    ClusterCa, ClusterTrust, HostCredentials, MemberCredentials, MemberIdentity, MemberKey,
};
use synod_net::{
    JoinRequestError, JoinSecurity, MessageBatch, PeerFrame, PeerHandler, PeerRequest,
    PeerRequestError, PeerSecurity, PeerTransport, TransportBindError, TransportOptions,
    request_as_non_member,
};

/// Generous, for busy machines. Passing tests do not wait this long.
const TIMEOUT: Duration = Duration::from_secs(60);
const GROUP: GroupId = GroupId::new(1);
const DECLINED_TOPIC: u16 = 9;

type ReceivedMessage = (MemberId, Vec<u8>);

struct EchoHandler(Sender<ReceivedMessage>);

impl PeerHandler for EchoHandler {
    fn on_messages(&self, from: MemberId, messages: MessageBatch<'_>) {
        for (group, bytes) in messages {
            assert_eq!(group, GROUP);
            let _ = self.0.send((from, bytes.to_vec()));
        }
    }

    fn on_request(&self, request: PeerRequest) {
        if request.topic != DECLINED_TOPIC {
            let from = request.from.map_or(0, MemberId::get);
            let response = [&[from as u8], &request.body[..]].concat();
            request.respond(&response);
        }
    }
}

struct TestPeer {
    id: MemberId,
    transport: PeerTransport,
    received: Receiver<ReceivedMessage>,
}

fn options(cluster: u64, member: u64, security: PeerSecurity) -> TransportOptions {
    let identity =
        MemberIdentity { cluster: ClusterId::new(cluster), member: MemberId::new(member) };
    TransportOptions::new(identity, synod_testkit::reserved_address(), security)
}

fn start(options: TransportOptions) -> TestPeer {
    let (sender, received) = channel();
    let id = options.identity.member;
    TestPeer { id, transport: PeerTransport::bind(options, EchoHandler(sender)).unwrap(), received }
}

fn start_plaintext(cluster: u64, member: u64) -> TestPeer {
    start(options(cluster, member, PeerSecurity::LoopbackOnly))
}

fn start_with_certificate(authority: &ClusterCa, member: u64) -> TestPeer {
    let key = MemberKey::create().unwrap();
    let issued = authority.issue(MemberId::new(member), &key.request().unwrap(), &[]).unwrap();
    let credentials: MemberCredentials = key.with_certificates(issued).unwrap();
    let security = PeerSecurity::MemberCertificates(Arc::new(credentials));
    start(options(authority.cluster().get(), member, security))
}

impl TestPeer {
    fn set_peers(&self, peers: &[(MemberId, SocketAddr)]) {
        let peers = peers.iter().map(|(id, address)| (*id, vec![address.to_string()]));
        self.transport.handle().set_peers(peers);
    }

    fn endpoint(&self) -> (MemberId, SocketAddr) {
        (self.id, self.transport.address())
    }

    fn send(&self, to: MemberId, bytes: &[u8]) -> bool {
        let mut frame = PeerFrame::new();
        frame.extend_from_slice(bytes);
        self.transport.handle().send(to, GROUP, frame)
    }

    fn receive(&self) -> ReceivedMessage {
        self.received.recv_timeout(TIMEOUT).expect("a message")
    }

    async fn request(&self, to: MemberId, topic: u16) -> Result<Vec<u8>, PeerRequestError> {
        self.transport.handle().request(to, topic, b"?", TIMEOUT).await
    }
}

/// Proxies connections to `target`. After `byte_limit(n)` bytes, the n-th connection is closed or,
/// with `stall`, left open but no longer read.
fn proxy(target: SocketAddr, byte_limit: fn(usize) -> usize, stall: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for (n, client) in listener.incoming().enumerate() {
            let (mut client, mut server) = (client.unwrap(), TcpStream::connect(target).unwrap());
            let (mut server_reader, mut client_writer) =
                (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut server_reader, &mut client_writer));
            let _ = std::io::copy(&mut (&mut client).take(byte_limit(n) as u64), &mut server);
            if stall {
                std::mem::forget((client, server));
            } else {
                let _ = client.shutdown(std::net::Shutdown::Both);
                let _ = server.shutdown(std::net::Shutdown::Both);
            }
        }
    });
    address
}

#[test]
fn delivers_in_order_with_and_without_tls() {
    let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
    for (one, two) in [
        (start_plaintext(1, 1), start_plaintext(1, 2)),
        (start_with_certificate(&authority, 1), start_with_certificate(&authority, 2)),
    ] {
        one.set_peers(&[two.endpoint()]);
        // Vary the length. Some messages exceed the read buffer and use shared parts.
        let payload =
            |n: u32| vec![n as u8; if n.is_multiple_of(50) { 300_000 } else { n as usize }];
        for n in 0..200 {
            let mut frame = PeerFrame::from_value(&n);
            frame.extend_shared(&Bytes::from(payload(n)));
            assert!(one.transport.handle().send(two.id, GROUP, frame));
        }
        for n in 0..200_u32 {
            let (from, bytes) = two.receive();
            assert_eq!(from, one.id);
            assert!(bytes == [&n.to_le_bytes()[..], &payload(n)].concat(), "message {n}");
        }
    }
}

#[test]
fn reconnect_never_duplicates_or_reorders() {
    let (one, two) = (start_plaintext(1, 1), start_plaintext(1, 2));
    // The proxy closes the first five connections, each at a different offset within a message.
    let proxy_address =
        proxy(two.transport.address(), |n| if n < 5 { 2000 + n * 777 } else { usize::MAX }, false);
    one.set_peers(&[(two.id, proxy_address)]);
    let (mut sent_count, mut last_received, mut lost) = (0_u64, 0, 0);
    // Send enough to get past those five connections, each of which carries less than 8 kB.
    while last_received < 5_000 || sent_count < 5_000 {
        sent_count += 1;
        one.send(two.id, &[&sent_count.to_le_bytes()[..], &[0; 92]].concat());
        while let Ok((_, bytes)) = two.received.recv_timeout(Duration::from_micros(50)) {
            let number = u64::from_le_bytes(bytes[..8].try_into().unwrap());
            assert!(number > last_received, "{number} came after {last_received}");
            lost += number - last_received - 1;
            last_received = number;
        }
    }
    println!("{lost} of {last_received} were lost");
}

#[test]
fn stalled_peer_has_bounded_queue_and_blocks_no_other() {
    let mut options = options(1, 1, PeerSecurity::LoopbackOnly);
    (options.queue_bytes_max, options.queue_frames_max) = (4 << 20, 100);
    let (one, two, three) = (start(options), start_plaintext(1, 2), start_plaintext(1, 3));
    one.set_peers(&[(two.id, proxy(two.transport.address(), |_| 1000, true)), three.endpoint()]);
    // Hit the byte limit, after the socket buffers have filled.
    while one.send(two.id, &[0; 100_000]) {}
    let status = |member| {
        let peers = one.transport.handle().peers();
        peers.into_iter().find(|status| status.member == member).unwrap()
    };
    assert!(status(two.id).dropped_messages > 0);
    assert!(status(two.id).queued_bytes <= 4 << 20);
    // Hit the frame limit.
    let small = (0..200).filter(|_| one.send(two.id, b"small")).count();
    assert!(small <= 100, "{small} small frames were queued");
    assert!(one.send(three.id, b"still here"));
    assert_eq!(three.receive(), (one.id, b"still here".to_vec()));
    assert_eq!(status(three.id).dropped_messages, 0);
}

#[tokio::test]
async fn rejects_wrong_cluster_member_or_authority() {
    let (one, foreign) = (start_plaintext(1, 1), start_plaintext(2, 2));
    one.set_peers(&[foreign.endpoint(), (MemberId::new(3), foreign.transport.address())]);
    assert_eq!(one.request(foreign.id, 1).await, Err(PeerRequestError::ConnectionLost));
    assert_eq!(one.request(MemberId::new(3), 1).await, Err(PeerRequestError::ConnectionLost));
    assert_eq!(one.request(MemberId::new(4), 1).await, Err(PeerRequestError::NotSent));
    // The same cluster id, but a different authority.
    let authority = || ClusterCa::create(ClusterId::new(1)).unwrap();
    let trusted_ca = authority();
    let (one, two, forged) = (
        start_with_certificate(&trusted_ca, 1),
        start_with_certificate(&trusted_ca, 2),
        start_with_certificate(&authority(), 2),
    );
    one.set_peers(&[forged.endpoint()]);
    assert_eq!(one.request(forged.id, 1).await, Err(PeerRequestError::ConnectionLost));
    forged.set_peers(&[one.endpoint()]);
    assert_eq!(forged.request(one.id, 1).await, Err(PeerRequestError::ConnectionLost));
    one.set_peers(&[two.endpoint()]);
    assert_eq!(one.request(two.id, 1).await.unwrap(), b"\x01?");
    // A valid certificate, but of the wrong member.
    one.set_peers(&[(MemberId::new(3), two.transport.address())]);
    assert_eq!(one.request(MemberId::new(3), 1).await, Err(PeerRequestError::ConnectionLost));
}

/// A member that lost its directory also lost its votes and acknowledged entries, so accepting it
/// would be unsafe.
#[tokio::test]
async fn rejects_member_with_lost_directory() {
    let directory = tempfile::tempdir().unwrap();
    let start = |member, data_dir: &str| {
        let mut options = options(1, member, PeerSecurity::LoopbackOnly);
        let data_dir = directory.path().join(data_dir);
        std::fs::create_dir_all(&data_dir).unwrap();
        options.data_dir = Some(data_dir);
        start(options)
    };
    let (one, two) = (start(1, "one"), start(2, "two"));
    one.set_peers(&[two.endpoint()]);
    one.request(two.id, 1).await.unwrap();
    drop(two);
    let replaced = start(2, "two-replaced");
    one.set_peers(&[replaced.endpoint()]);
    assert_eq!(one.request(replaced.id, 1).await, Err(PeerRequestError::ConnectionLost));
    replaced.set_peers(&[one.endpoint()]);
    assert_eq!(replaced.request(one.id, 1).await, Err(PeerRequestError::ConnectionLost));
    drop(one);
    // The original directories still accept each other, even in the direction not used before.
    let (one, two) = (start(1, "one"), start(2, "two"));
    two.set_peers(&[one.endpoint()]);
    two.request(one.id, 1).await.unwrap();
    // A rejected member has recorded no peer, so members that all start empty accept each other.
    let replaced_too = start(1, "one-replaced");
    replaced.set_peers(&[replaced_too.endpoint()]);
    replaced.request(replaced_too.id, 1).await.unwrap();
}

/// Panics on an exclusion report.
struct PanickingHandler;

impl PeerHandler for PanickingHandler {
    fn on_messages(&self, _: MemberId, _: MessageBatch<'_>) {}
    fn on_request(&self, _: PeerRequest) {}

    fn on_exclusion_report(&self) {
        panic!("handler bug");
    }
}

#[tokio::test]
async fn reports_task_panic_to_owner() {
    let options = options(1, 1, PeerSecurity::LoopbackOnly);
    let (id, tasks) = (options.identity.member, options.tasks.clone());
    let transport = PeerTransport::bind(options, PanickingHandler).unwrap();
    let other = start_plaintext(1, 2);
    // Every connection attempt now causes an exclusion report.
    other.transport.handle().remove_members(&BTreeSet::from([id]));
    let (peer, address) = other.endpoint();
    transport.handle().set_peers([(peer, vec![address.to_string()])]);
    let failure = tokio::time::timeout(TIMEOUT, tasks.failed()).await.expect("failure is reported");
    assert_eq!(failure.to_string(), "task peer failed: panicked: handler bug");
}

#[tokio::test]
async fn host_certificates_require_trusted_authority() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: String| directory.path().join(name);
    let [trusted_ca, untrusted_ca] =
        [1, 2].map(|id| ClusterCa::create(ClusterId::new(id)).unwrap());
    trusted_ca.save(&path("ca".into())).unwrap();
    let credentials = |authority: &ClusterCa, member: u64, host: &str| {
        let (key, file) = (MemberKey::create().unwrap(), path(member.to_string()));
        // The member id in a host certificate is ignored.
        let unused_id = MemberId::new(99);
        let issued = authority.issue(unused_id, &key.request().unwrap(), &[host.into()]).unwrap();
        key.with_certificates(issued).unwrap().save(&file).unwrap();
        HostCredentials::open(&file, &file, &path("ca".into())).unwrap()
    };
    let member = |credentials, member| {
        start(options(1, member, PeerSecurity::HostCertificates(credentials)))
    };
    let one = member(credentials(&trusted_ca, 1, "127.0.0.1"), 1);
    let two = member(credentials(&trusted_ca, 2, "127.0.0.1"), 2);
    let wrong_host = member(credentials(&trusted_ca, 3, "127.0.0.2"), 3);
    let foreign = member(credentials(&untrusted_ca, 4, "127.0.0.1"), 4);
    one.set_peers(&[two.endpoint(), wrong_host.endpoint(), foreign.endpoint()]);
    assert_eq!(one.request(two.id, 1).await.unwrap(), b"\x01?");
    assert_eq!(one.request(wrong_host.id, 1).await, Err(PeerRequestError::ConnectionLost));
    assert_eq!(one.request(foreign.id, 1).await, Err(PeerRequestError::ConnectionLost));
    // Only the listener's certificate must match its host.
    wrong_host.set_peers(&[one.endpoint()]);
    assert_eq!(wrong_host.request(one.id, 1).await.unwrap(), b"\x03?");
    foreign.set_peers(&[one.endpoint()]);
    assert_eq!(foreign.request(one.id, 1).await, Err(PeerRequestError::ConnectionLost));

    let address = one.transport.address().to_string();
    let request = |security| request_as_non_member(&address, security, 1, b"?", TIMEOUT);
    let joining = JoinSecurity::HostCertificates(credentials(&trusted_ca, 5, "127.0.0.1"));
    assert_eq!(request(joining).await.unwrap(), b"\0?");
    let untrusted = JoinSecurity::HostCertificates(credentials(&untrusted_ca, 6, "127.0.0.1"));
    assert!(matches!(request(untrusted).await, Err(JoinRequestError::Connect { .. })));
    let result = request(JoinSecurity::None).await.unwrap_err();
    assert!(result.to_string().contains("must present its certificate"), "{result}");
}

#[tokio::test]
async fn join_trusts_only_token_authority() {
    let [trusted_ca, untrusted_ca] =
        [1, 2].map(|id| ClusterCa::create(ClusterId::new(id)).unwrap());
    let member = start_with_certificate(&trusted_ca, 1);
    let address = member.transport.address().to_string();
    let request = |authority: &ClusterCa, topic| {
        let (address, trust) =
            (address.clone(), JoinSecurity::Trust(ClusterTrust::Digest(authority.digest())));
        async move { request_as_non_member(&address, trust, topic, b"?", TIMEOUT).await }
    };
    assert_eq!(request(&trusted_ca, 1).await.unwrap(), b"\0?");
    assert!(matches!(
        request(&trusted_ca, DECLINED_TOPIC).await,
        Err(JoinRequestError::Declined(_))
    ));
    assert!(matches!(request(&untrusted_ca, 1).await, Err(JoinRequestError::Connect { .. })));
    // Without a token the request is in plaintext, and so is the rejection that explains the fix.
    let result =
        request_as_non_member(&address, JoinSecurity::LoopbackOnly, 1, b"?", TIMEOUT).await;
    let result = result.unwrap_err();
    assert!(matches!(result, JoinRequestError::Rejected { .. }), "{result:?}");
    assert!(result.to_string().contains("`synod member invite`"), "{result}");
    // A member that connects in plaintext is rejected too.
    let two = start_plaintext(1, 2);
    two.set_peers(&[member.endpoint()]);
    assert_eq!(two.request(member.id, 1).await, Err(PeerRequestError::ConnectionLost));
}

/// The client address is easily mistaken for the peer address.
#[tokio::test]
async fn join_detects_wrong_protocol() {
    let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
    let trust = JoinSecurity::Trust(ClusterTrust::Digest(authority.digest()));
    // The responses of an HTTP server and a TLS server to invalid input.
    for response in [&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], b"\x15\x03\x03\0\x02\x02\x32"] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for client in listener.incoming().take(2) {
                let mut client = client.unwrap();
                let _ = client.read(&mut [0; 4096]);
                let _ = client.write_all(response);
            }
        });
        let request = |security| request_as_non_member(&address, security, 1, b"?", TIMEOUT);
        let result = request(JoinSecurity::LoopbackOnly).await;
        assert!(matches!(result, Err(JoinRequestError::WrongProtocol(_))), "{result:?}");
        // For a TLS client, an alert is a valid message.
        let result = request(trust.clone()).await;
        let is_wrong_protocol = matches!(result, Err(JoinRequestError::WrongProtocol(_)));
        assert_eq!(is_wrong_protocol, response.starts_with(b"HTTP"), "{result:?}");
    }
}

/// On Linux, 0.0.0.0 reaches this machine but is not a loopback address.
#[tokio::test]
async fn plaintext_join_beyond_loopback_needs_opt_in() {
    let member = start_plaintext(1, 1);
    let address = format!("0.0.0.0:{}", member.transport.address().port());
    let request = |security| request_as_non_member(&address, security, 1, b"?", TIMEOUT);
    assert!(matches!(
        request(JoinSecurity::LoopbackOnly).await,
        Err(JoinRequestError::Connect { .. })
    ));
    assert_eq!(request(JoinSecurity::None).await.unwrap(), b"\0?");
}

#[tokio::test]
async fn request_gets_own_response_or_error() {
    let (one, two) = (start_plaintext(1, 1), start_plaintext(1, 2));
    one.set_peers(&[two.endpoint()]);
    assert_eq!(one.request(two.id, 1).await.unwrap(), b"\x01?");
    assert_eq!(one.request(two.id, DECLINED_TOPIC).await, Err(PeerRequestError::Declined));
    let handle = one.transport.handle();
    let late = handle.request(two.id, 1, b"?", Duration::ZERO).await;
    assert!(matches!(late, Err(PeerRequestError::TimedOut) | Ok(_)), "{late:?}");
    assert_eq!(
        one.request(two.id, 1).await.unwrap(),
        b"\x01?",
        "the late response must be discarded"
    );
}

#[test]
fn garbage_closes_only_its_connection() {
    let (one, two) = (start_plaintext(1, 1), start_plaintext(1, 2));
    let garbage: [&[u8]; 5] = [
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        &[0xff; 5000],
        &[0; 5000],
        // A message before hello, and a hello with a wrong checksum.
        &[0, 0, 0, 0, 1, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
        &[0, 0, 0, 0, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
    ];
    for bytes in garbage {
        let mut stream = TcpStream::connect(two.transport.address()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let _ = stream.write_all(bytes);
        // The peer closes without a response. Unread bytes turn the close into a reset.
        let response = stream.read(&mut [0; 16]);
        let is_closed = match &response {
            Ok(read) => *read == 0,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        };
        assert!(is_closed, "{response:?}");
    }
    one.set_peers(&[two.endpoint()]);
    assert!(one.send(two.id, b"fine"));
    assert_eq!(two.receive().1, b"fine");
}

#[test]
fn non_loopback_listener_needs_certificates() {
    let mut options = options(1, 1, PeerSecurity::LoopbackOnly);
    options.listen = ([0, 0, 0, 0], 0).into();
    let (sender, _) = channel();
    assert!(matches!(
        PeerTransport::bind(options, EchoHandler(sender)),
        Err(TransportBindError::InsecureAddress(_))
    ));
}

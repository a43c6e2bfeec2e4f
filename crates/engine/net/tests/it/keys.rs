//! Tests the transport with pinned keys, over loopback sockets.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use synod_base::{ClusterId, GroupId, MemberId, checksum, encode_to_vec};
use synod_crypto::ed25519::{PublicKey, SigningKey};
use synod_crypto::{MemberIdentity, raw_key_client_config, raw_key_server_config};
use synod_net::{
    JoinRequestError, JoinSecurity, MessageBatch, PeerFrame, PeerHandler, PeerRequest,
    PeerRequestError, PeerSecurity, PeerTransport, TransportHandle, TransportOptions,
    request_as_non_member,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// Generous, for busy machines. Passing tests do not wait this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Requests with this topic are passed to the test. All others get the sender's id as the response.
const HELD_TOPIC: u16 = 9;

/// The kinds of frames.
const HELLO: u8 = 1;
const WELCOME: u8 = 2;
const REQUEST: u8 = 4;

fn id(member: u8) -> MemberId {
    MemberId::new(member.into())
}

fn key(seed: u8) -> SigningKey {
    SigningKey::from_seed([seed; 32])
}

/// Builds pins from pairs of member id and key seed.
fn pins(seeds: &[(u8, u8)]) -> Vec<(MemberId, PublicKey)> {
    seeds.iter().map(|(member, seed)| (id(*member), key(*seed).public_key())).collect()
}

struct RecordingHandler {
    messages: UnboundedSender<(MemberId, Vec<u8>)>,
    held_requests: UnboundedSender<PeerRequest>,
    saw_exclusion_report: Arc<AtomicBool>,
}

impl PeerHandler for RecordingHandler {
    fn on_messages(&self, from: MemberId, messages: MessageBatch<'_>) {
        for (_, bytes) in messages {
            let _ = self.messages.send((from, bytes.to_vec()));
        }
    }

    fn on_request(&self, request: PeerRequest) {
        if request.topic == HELD_TOPIC {
            let _ = self.held_requests.send(request);
        } else {
            let from = request.from.map_or(0, MemberId::get);
            request.respond(&[from as u8]);
        }
    }

    fn on_exclusion_report(&self) {
        self.saw_exclusion_report.store(true, Ordering::SeqCst);
    }
}

struct KeyedPeer {
    transport: PeerTransport,
    handle: TransportHandle,
    messages: UnboundedReceiver<(MemberId, Vec<u8>)>,
    held_requests: UnboundedReceiver<PeerRequest>,
    saw_exclusion_report: Arc<AtomicBool>,
}

/// Returns options that use the key `seed`, and pin members 1 to 3 to the seeds 1 to 3.
fn options(member: u8, seed: u8) -> TransportOptions {
    let pins = pins(&[(1, 1), (2, 2), (3, 3)]).into_iter().collect();
    let identity = MemberIdentity { cluster: ClusterId::new(1), member: id(member) };
    let security = PeerSecurity::PinnedKeys { key: Arc::new(key(seed)), pins };
    TransportOptions::new(identity, synod_testkit::reserved_address(), security)
}

fn start(options: TransportOptions) -> KeyedPeer {
    let ((message_sender, messages), (request_sender, held_requests)) =
        (unbounded_channel(), unbounded_channel());
    let saw_exclusion_report = Arc::<AtomicBool>::default();
    let handler = RecordingHandler {
        messages: message_sender,
        held_requests: request_sender,
        saw_exclusion_report: saw_exclusion_report.clone(),
    };
    let transport = PeerTransport::bind(options, handler).unwrap();
    KeyedPeer {
        handle: transport.handle(),
        transport,
        messages,
        held_requests,
        saw_exclusion_report,
    }
}

fn start_honest(member: u8) -> KeyedPeer {
    start(options(member, member))
}

impl KeyedPeer {
    fn address(&self) -> SocketAddr {
        self.transport.address()
    }

    /// Makes `member` the only peer, with a new connection.
    fn set_peer(&self, member: u8, address: SocketAddr) {
        self.handle.set_peers([]);
        self.handle.set_peers([(id(member), vec![address.to_string()])]);
    }

    fn send(&self, to: u8, bytes: &[u8]) -> bool {
        let mut frame = PeerFrame::new();
        frame.extend_from_slice(bytes);
        self.handle.send(id(to), GroupId::new(1), frame)
    }

    /// Returns the id under which `to` has authenticated this member.
    async fn id_seen_by(&self, to: u8) -> Result<u8, PeerRequestError> {
        Ok(self.handle.request(id(to), 0, b"", TIMEOUT).await?[0])
    }

    /// Connects to this member, which must be member 1, as `member` with the key `seed`. Returns
    /// the stream and whether it was accepted. The hello claims a wrong incarnation for member 1,
    /// which must be ignored under pinned keys.
    async fn connect_as(&self, member: u8, seed: u8) -> (client::TlsStream<TcpStream>, bool) {
        let stream = TcpStream::connect(self.address()).await.unwrap();
        let tls = TlsConnector::from(raw_key_client_config(&key(seed)));
        let mut stream = tls.connect("any".try_into().unwrap(), stream).await.unwrap();
        let from = Some(((ClusterId::new(1), id(member)), 7_u64));
        let hello = encode_to_vec(&((1_u8, from), (Some((id(1), Some(8_u64))), 1_u32)));
        write_frame(&mut stream, HELLO, 0, &hello).await;
        let is_welcome = read_frame(&mut stream).await[0] == 0;
        (stream, is_welcome)
    }
}

async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), kind: u8, topic: u16, payload: &[u8]) {
    let [low, high] = topic.to_le_bytes();
    let fields = [1, kind, low, high, 0, 0, 0, 0];
    let sum = checksum(u64::from_le_bytes(fields), payload).to_le_bytes();
    let len = (payload.len() as u32).to_le_bytes();
    stream.write_all(&[&len[..], &fields, &sum, payload].concat()).await.unwrap();
    stream.flush().await.unwrap();
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut payload = vec![0; with_timeout(stream.read_u32_le()).await.unwrap() as usize];
    stream.read_exact(&mut [0; 16]).await.unwrap();
    stream.read_exact(&mut payload).await.unwrap();
    payload
}

/// Accepts a connection with the key `seed`, and sends `response` to its hello.
async fn accept_with(
    listener: &TcpListener,
    seed: u8,
    response: &[u8],
) -> server::TlsStream<TcpStream> {
    let (stream, _) = with_timeout(listener.accept()).await.unwrap();
    let mut stream =
        TlsAcceptor::from(raw_key_server_config(&key(seed))).accept(stream).await.unwrap();
    read_frame(&mut stream).await;
    write_frame(&mut stream, WELCOME, 0, response).await;
    stream
}

fn welcome() -> Vec<u8> {
    encode_to_vec(&(0_u8, (7_u64, 1_u32)))
}

async fn with_timeout<T>(step: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, step).await.expect("timed out")
}

async fn assert_closed(mut stream: impl AsyncRead + Unpin) {
    assert!(matches!(with_timeout(stream.read(&mut [0])).await, Ok(0) | Err(_)));
}

#[tokio::test]
async fn delivers_messages_with_pinned_keys() {
    let (one, mut two) = (start_honest(1), start_honest(2));
    one.set_peer(2, two.address());
    two.set_peer(1, one.address());
    assert_eq!((one.id_seen_by(2).await, two.id_seen_by(1).await), (Ok(1), Ok(2)));
    assert!(!one.send(2, &vec![7; 15 << 20]), "an oversized frame must not be sent");
    let long = vec![7; 9 << 20];
    assert!(one.send(2, &long));
    assert!(with_timeout(two.messages.recv()).await == Some((id(1), long)));
}

#[tokio::test]
async fn rejects_wrong_key_in_both_directions() {
    let (one, impostor) = (start_honest(1), start(options(2, 9)));
    one.set_peer(2, impostor.address());
    impostor.set_peer(1, one.address());
    assert_eq!(one.id_seen_by(2).await, Err(PeerRequestError::ConnectionLost));
    assert_eq!(impostor.id_seen_by(1).await, Err(PeerRequestError::ConnectionLost));
}

#[tokio::test]
async fn impostor_cannot_displace_connection() {
    let (one, three_as_two) = (start_honest(1), start(options(2, 3)));
    let (mut two, _) = one.connect_as(2, 2).await;
    assert!(!one.connect_as(2, 3).await.1);
    write_frame(&mut two, REQUEST, 0, &[0; 8]).await;
    assert_eq!(read_frame(&mut two).await[8..], [1, 2]);
    one.set_peer(2, three_as_two.address());
    assert_eq!(one.id_seen_by(2).await, Err(PeerRequestError::ConnectionLost));
}

#[tokio::test]
async fn pin_change_closes_only_that_members_connections() {
    let changes: [fn(&TransportHandle); 3] = [
        |handle| handle.set_pins(pins(&[(2, 9), (3, 3)])),
        |handle| handle.set_pins(pins(&[(3, 3)])),
        |handle| handle.remove_members(&BTreeSet::from([id(2)])),
    ];
    for change in changes {
        let (one, listener) = (start_honest(1), TcpListener::bind("127.0.0.1:0").await.unwrap());
        one.set_peer(2, listener.local_addr().unwrap());
        let outgoing = accept_with(&listener, 2, &welcome()).await;
        let ((incoming, _), (mut three, _)) =
            (one.connect_as(2, 2).await, one.connect_as(3, 3).await);
        change(&one.handle);
        assert_closed(outgoing).await;
        assert_closed(incoming).await;
        assert!(!one.connect_as(2, 2).await.1);
        write_frame(&mut three, REQUEST, 0, &[0; 8]).await;
        assert_eq!(read_frame(&mut three).await[8..], [1, 3]);
    }
}

#[tokio::test]
async fn adds_member_and_rotates_key_at_runtime() {
    let (one, four) = (start_honest(1), start_honest(4));
    one.set_peer(4, four.address());
    assert_eq!(one.id_seen_by(4).await, Err(PeerRequestError::ConnectionLost));
    for seed in [4, 9] {
        four.handle.set_key(&key(seed));
        one.handle.set_pins(pins(&[(4, seed)]));
        four.set_peer(1, one.address());
        assert_eq!((one.id_seen_by(4).await, four.id_seen_by(1).await), (Ok(1), Ok(4)));
    }
}

#[tokio::test]
async fn ignores_exclusion_claims() {
    let (one, listener) = (start_honest(1), TcpListener::bind("127.0.0.1:0").await.unwrap());
    assert!(one.connect_as(2, 2).await.1);
    one.set_peer(2, listener.local_addr().unwrap());
    for replaced_or_removed in [2_u8, 3] {
        accept_with(&listener, 2, &encode_to_vec(&(replaced_or_removed, id(1)))).await;
    }
    // The next attempt shows that both rejections were read.
    accept_with(&listener, 2, &welcome()).await;
    assert!(!one.saw_exclusion_report.load(Ordering::SeqCst));
}

#[tokio::test]
async fn accepts_pinned_member_with_empty_directory() {
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let one =
        start(TransportOptions { data_dir: Some(directories[0].path().into()), ..options(1, 1) });
    for directory in &directories[1..] {
        let two =
            start(TransportOptions { data_dir: Some(directory.path().into()), ..options(2, 2) });
        one.set_peer(2, two.address());
        two.set_peer(1, one.address());
        assert_eq!((one.id_seen_by(2).await, two.id_seen_by(1).await), (Ok(1), Ok(2)));
    }
}

#[tokio::test]
async fn rejects_join_requests() {
    let one = start_honest(1);
    let address = one.address().to_string();
    let result = request_as_non_member(&address, JoinSecurity::LoopbackOnly, 0, b"", TIMEOUT).await;
    assert!(
        matches!(result, Err(JoinRequestError::Rejected { reason, .. }) if reason.contains("pinned"))
    );
}

#[tokio::test]
async fn idle_connections_do_not_block_members() {
    let (one, two) = (start_honest(1), start_honest(2));
    let mut idle = Vec::new();
    for _ in 0..300 {
        idle.push(TcpStream::connect(one.address()).await.unwrap());
    }
    two.set_peer(1, one.address());
    assert_eq!(two.id_seen_by(1).await, Ok(2));
}

#[tokio::test]
async fn reconnecting_does_not_reset_request_quota() {
    let mut one = start_honest(1);
    let (mut first, _) = one.connect_as(2, 2).await;
    let mut held = Vec::new();
    for _ in 0..64 {
        write_frame(&mut first, REQUEST, HELD_TOPIC, &[0; 8]).await;
        held.push(with_timeout(one.held_requests.recv()).await);
    }
    let ((mut second, _), (mut three, _)) =
        (one.connect_as(2, 2).await, one.connect_as(3, 3).await);
    assert_closed(first).await;
    let is_served = async |stream: &mut client::TlsStream<TcpStream>| {
        write_frame(stream, REQUEST, 0, &[0; 8]).await;
        read_frame(stream).await[8] == 1
    };
    assert!(!is_served(&mut second).await);
    assert!(is_served(&mut three).await);
    held.pop();
    assert!(is_served(&mut second).await);
}

#[tokio::test]
async fn oversized_frame_closes_connection() {
    let one = start_honest(1);
    let (mut stream, _) = one.connect_as(2, 2).await;
    let header = [&(16_u32 << 20).to_le_bytes()[..], &[1, REQUEST], &[0; 14]].concat();
    stream.write_all(&header).await.unwrap();
    stream.flush().await.unwrap();
    assert_closed(stream).await;
}

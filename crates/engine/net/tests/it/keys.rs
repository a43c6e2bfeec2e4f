//! Members that know each other by pinned keys, over real sockets on the loopback.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use synod_base::{ClusterId, GroupId, MemberId, checksum, encode_to_vec};
use synod_crypto::ed25519::{PublicKey, SigningKey};
use synod_crypto::{MemberIdentity, key_client, key_server};
use synod_net::{
    AskError, Frame, Handle, Handler, JoinError, JoinSecurity, Messages, Options, Question,
    Security, Transport, ask_to_join,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// Long enough for a busy machine; what is awaited with it comes at once otherwise.
const PATIENCE: Duration = Duration::from_secs(60);

/// Questions about this wait for the test; others are answered with the asker's id.
const HELD: u16 = 9;

/// The kinds of frames.
const HELLO: u8 = 1;
const WELCOME: u8 = 2;
const QUESTION: u8 = 4;

fn id(member: u8) -> MemberId {
    MemberId::new(member.into())
}

fn key(seed: u8) -> SigningKey {
    SigningKey::from_seed([seed; 32])
}

/// Members and the seeds of their keys.
fn pins(seeds: &[(u8, u8)]) -> Vec<(MemberId, PublicKey)> {
    seeds.iter().map(|(member, seed)| (id(*member), key(*seed).public_key())).collect()
}

struct Forward {
    messages: UnboundedSender<(MemberId, Vec<u8>)>,
    held: UnboundedSender<Question>,
    is_doubted: Arc<AtomicBool>,
}

impl Handler for Forward {
    fn on_messages(&self, from: MemberId, messages: Messages<'_>) {
        for (_, bytes) in messages {
            let _ = self.messages.send((from, bytes.to_vec()));
        }
    }

    fn on_question(&self, question: Question) {
        if question.topic == HELD {
            let _ = self.held.send(question);
        } else {
            let from = question.from.map_or(0, MemberId::get);
            question.answer(&[from as u8]);
        }
    }

    fn on_doubt(&self) {
        self.is_doubted.store(true, Ordering::SeqCst);
    }
}

struct Member {
    transport: Transport,
    handle: Handle,
    messages: UnboundedReceiver<(MemberId, Vec<u8>)>,
    held: UnboundedReceiver<Question>,
    is_doubted: Arc<AtomicBool>,
}

/// Members 1 to 3 are pinned to the keys with those seeds.
fn options(member: u8, seed: u8) -> Options {
    let pins = pins(&[(1, 1), (2, 2), (3, 3)]).into_iter().collect();
    let identity = MemberIdentity { cluster: ClusterId::new(1), member: id(member) };
    let security = Security::Keys { key: Arc::new(key(seed)), pins };
    Options::new(identity, synod_testkit::reserved_address(), security)
}

fn start(options: Options) -> Member {
    let ((to_messages, messages), (to_held, held)) = (unbounded_channel(), unbounded_channel());
    let is_doubted = Arc::<AtomicBool>::default();
    let forward = Forward { messages: to_messages, held: to_held, is_doubted: is_doubted.clone() };
    let transport = Transport::bind(options, forward).unwrap();
    Member { handle: transport.handle(), transport, messages, held, is_doubted }
}

fn honest(member: u8) -> Member {
    start(options(member, member))
}

impl Member {
    fn address(&self) -> SocketAddr {
        self.transport.address()
    }

    /// Makes `member` the only peer, with a new connection.
    fn dials(&self, member: u8, address: SocketAddr) {
        self.handle.set_peers([]);
        self.handle.set_peers([(id(member), vec![address.to_string()])]);
    }

    fn send(&self, to: u8, bytes: &[u8]) -> bool {
        let mut frame = Frame::new();
        frame.copy(bytes);
        self.handle.send(id(to), GroupId::new(1), frame)
    }

    /// For whom `to` takes this member.
    async fn ask(&self, to: u8) -> Result<u8, AskError> {
        Ok(self.handle.ask(id(to), 0, b"", PATIENCE).await?[0])
    }

    /// A connection to this member, which is member 1, from one that holds the key `seed` and claims to be `member`, and whether
    /// it was welcomed. The hello says that this member was met with another data directory.
    async fn call(&self, member: u8, seed: u8) -> (client::TlsStream<TcpStream>, bool) {
        let stream = TcpStream::connect(self.address()).await.unwrap();
        let tls = TlsConnector::from(key_client(&key(seed)));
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
    let place = [1, kind, low, high, 0, 0, 0, 0];
    let sum = checksum(u64::from_le_bytes(place), payload).to_le_bytes();
    let len = (payload.len() as u32).to_le_bytes();
    stream.write_all(&[&len[..], &place, &sum, payload].concat()).await.unwrap();
    stream.flush().await.unwrap();
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut payload = vec![0; soon(stream.read_u32_le()).await.unwrap() as usize];
    stream.read_exact(&mut [0; 16]).await.unwrap();
    stream.read_exact(&mut payload).await.unwrap();
    payload
}

/// Takes a connection as the holder of the key `seed`, and gives `answer` to its hello.
async fn answer(listener: &TcpListener, seed: u8, answer: &[u8]) -> server::TlsStream<TcpStream> {
    let (stream, _) = soon(listener.accept()).await.unwrap();
    let mut stream = TlsAcceptor::from(key_server(&key(seed))).accept(stream).await.unwrap();
    read_frame(&mut stream).await;
    write_frame(&mut stream, WELCOME, 0, answer).await;
    stream
}

fn welcome() -> Vec<u8> {
    encode_to_vec(&(0_u8, (7_u64, 1_u32)))
}

async fn soon<T>(step: impl Future<Output = T>) -> T {
    timeout(PATIENCE, step).await.expect("it happens in time")
}

async fn assert_ends(mut stream: impl AsyncRead + Unpin) {
    assert!(matches!(soon(stream.read(&mut [0])).await, Ok(0) | Err(_)));
}

#[tokio::test]
async fn members_with_pinned_keys_talk() {
    let (one, mut two) = (honest(1), honest(2));
    one.dials(2, two.address());
    two.dials(1, one.address());
    assert_eq!((one.ask(2).await, two.ask(1).await), (Ok(1), Ok(2)));
    assert!(!one.send(2, &vec![7; 15 << 20]), "the peer would end the connection over it");
    let long = vec![7; 9 << 20];
    assert!(one.send(2, &long));
    assert!(soon(two.messages.recv()).await == Some((id(1), long)));
}

#[tokio::test]
async fn a_wrong_key_is_refused_in_both_directions() {
    let (one, wrong) = (honest(1), start(options(2, 9)));
    one.dials(2, wrong.address());
    wrong.dials(1, one.address());
    assert_eq!(one.ask(2).await, Err(AskError::Lost));
    assert_eq!(wrong.ask(1).await, Err(AskError::Lost));
}

#[tokio::test]
async fn a_member_that_claims_anothers_id_is_refused_and_takes_no_connection() {
    let (one, three_as_two) = (honest(1), start(options(2, 3)));
    let (mut two, _) = one.call(2, 2).await;
    assert!(!one.call(2, 3).await.1);
    write_frame(&mut two, QUESTION, 0, &[0; 8]).await;
    assert_eq!(read_frame(&mut two).await[8..], [1, 2]);
    one.dials(2, three_as_two.address());
    assert_eq!(one.ask(2).await, Err(AskError::Lost));
}

#[tokio::test]
async fn a_changed_or_removed_pin_ends_that_members_connections_and_no_others() {
    let changes: [fn(&Handle); 3] = [
        |handle| handle.set_pins(pins(&[(2, 9), (3, 3)])),
        |handle| handle.set_pins(pins(&[(3, 3)])),
        |handle| handle.remove(&BTreeSet::from([id(2)])),
    ];
    for change in changes {
        let (one, listener) = (honest(1), TcpListener::bind("127.0.0.1:0").await.unwrap());
        one.dials(2, listener.local_addr().unwrap());
        let outgoing = answer(&listener, 2, &welcome()).await;
        let ((incoming, _), (mut three, _)) = (one.call(2, 2).await, one.call(3, 3).await);
        change(&one.handle);
        assert_ends(outgoing).await;
        assert_ends(incoming).await;
        assert!(!one.call(2, 2).await.1);
        write_frame(&mut three, QUESTION, 0, &[0; 8]).await;
        assert_eq!(read_frame(&mut three).await[8..], [1, 3]);
    }
}

#[tokio::test]
async fn a_member_is_added_and_given_a_new_key_while_both_run() {
    let (one, four) = (honest(1), honest(4));
    one.dials(4, four.address());
    assert_eq!(one.ask(4).await, Err(AskError::Lost));
    for seed in [4, 9] {
        four.handle.set_key(&key(seed));
        one.handle.set_pins(pins(&[(4, seed)]));
        four.dials(1, one.address());
        assert_eq!((one.ask(4).await, four.ask(1).await), (Ok(1), Ok(4)));
    }
}

#[tokio::test]
async fn what_a_peer_says_of_this_member_raises_no_doubt() {
    let (one, listener) = (honest(1), TcpListener::bind("127.0.0.1:0").await.unwrap());
    assert!(one.call(2, 2).await.1);
    one.dials(2, listener.local_addr().unwrap());
    for replaced_or_removed in [2_u8, 3] {
        answer(&listener, 2, &encode_to_vec(&(replaced_or_removed, id(1)))).await;
    }
    // The next attempt shows that both answers were read.
    answer(&listener, 2, &welcome()).await;
    assert!(!one.is_doubted.load(Ordering::SeqCst));
}

#[tokio::test]
async fn a_member_with_its_key_and_an_empty_directory_is_admitted() {
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let one = start(Options { data_dir: Some(directories[0].path().into()), ..options(1, 1) });
    for directory in &directories[1..] {
        let two = start(Options { data_dir: Some(directory.path().into()), ..options(2, 2) });
        one.dials(2, two.address());
        two.dials(1, one.address());
        assert_eq!((one.ask(2).await, two.ask(1).await), (Ok(1), Ok(2)));
    }
}

#[tokio::test]
async fn nobody_can_ask_to_join() {
    let one = honest(1);
    let address = one.address().to_string();
    let asked = ask_to_join(&address, JoinSecurity::LoopbackOnly, 0, b"", PATIENCE).await;
    assert!(matches!(asked, Err(JoinError::Refused { reason, .. }) if reason.contains("pinned")));
}

#[tokio::test]
async fn idle_connections_keep_no_member_out() {
    let (one, two) = (honest(1), honest(2));
    let mut idle = Vec::new();
    for _ in 0..300 {
        idle.push(TcpStream::connect(one.address()).await.unwrap());
    }
    two.dials(1, one.address());
    assert_eq!(two.ask(1).await, Ok(2));
}

#[tokio::test]
async fn a_member_gets_no_more_room_by_connecting_again() {
    let mut one = honest(1);
    let (mut first, _) = one.call(2, 2).await;
    let mut held = Vec::new();
    for _ in 0..64 {
        write_frame(&mut first, QUESTION, HELD, &[0; 8]).await;
        held.push(soon(one.held.recv()).await);
    }
    let ((mut second, _), (mut three, _)) = (one.call(2, 2).await, one.call(3, 3).await);
    assert_ends(first).await;
    let is_answered = async |stream: &mut client::TlsStream<TcpStream>| {
        write_frame(stream, QUESTION, 0, &[0; 8]).await;
        read_frame(stream).await[8] == 1
    };
    assert!(!is_answered(&mut second).await);
    assert!(is_answered(&mut three).await);
    held.pop();
    assert!(is_answered(&mut second).await);
}

#[tokio::test]
async fn a_frame_that_is_too_long_ends_its_connection() {
    let one = honest(1);
    let (mut stream, _) = one.call(2, 2).await;
    let header = [&(16_u32 << 20).to_le_bytes()[..], &[1, QUESTION], &[0; 14]].concat();
    stream.write_all(&header).await.unwrap();
    stream.flush().await.unwrap();
    assert_ends(stream).await;
}

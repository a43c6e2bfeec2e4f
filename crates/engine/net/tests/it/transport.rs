//! Members over real sockets on the loopback, and what may stand between them.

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
    AskError, BindError, Frame, Handler, JoinError, JoinSecurity, Messages, Options, Question,
    Security, Transport, ask_to_join,
};

/// Long enough for a busy machine; what is awaited with it comes at once otherwise.
const PATIENCE: Duration = Duration::from_secs(60);
const GROUP: GroupId = GroupId::new(1);
/// Questions about this have no answer.
const SECRET: u16 = 9;

type Received = (MemberId, Vec<u8>);

struct Forward(Sender<Received>);

impl Handler for Forward {
    fn on_messages(&self, from: MemberId, messages: Messages<'_>) {
        for (group, bytes) in messages {
            assert_eq!(group, GROUP);
            let _ = self.0.send((from, bytes.to_vec()));
        }
    }

    fn on_question(&self, question: Question) {
        if question.topic != SECRET {
            let from = question.from.map_or(0, MemberId::get);
            let answer = [&[from as u8], &question.bytes[..]].concat();
            question.answer(&answer);
        }
    }
}

struct Member {
    id: MemberId,
    transport: Transport,
    received: Receiver<Received>,
}

fn options(cluster: u64, member: u64, security: Security) -> Options {
    let identity =
        MemberIdentity { cluster: ClusterId::new(cluster), member: MemberId::new(member) };
    Options::new(identity, synod_testkit::reserved_address(), security)
}

fn start(options: Options) -> Member {
    let (sender, received) = channel();
    let id = options.identity.member;
    Member { id, transport: Transport::bind(options, Forward(sender)).unwrap(), received }
}

fn plain(cluster: u64, member: u64) -> Member {
    start(options(cluster, member, Security::LoopbackOnly))
}

fn certified(authority: &ClusterCa, member: u64) -> Member {
    let key = MemberKey::create().unwrap();
    let issued = authority.issue(MemberId::new(member), &key.request().unwrap(), &[]).unwrap();
    let credentials: MemberCredentials = key.with_certificates(issued).unwrap();
    let security = Security::Certificates(Arc::new(credentials));
    start(options(authority.cluster().get(), member, security))
}

impl Member {
    fn knows(&self, peers: &[(MemberId, SocketAddr)]) {
        let peers = peers.iter().map(|(id, address)| (*id, vec![address.to_string()]));
        self.transport.handle().set_peers(peers);
    }

    fn at(&self) -> (MemberId, SocketAddr) {
        (self.id, self.transport.address())
    }

    fn send(&self, to: MemberId, bytes: &[u8]) -> bool {
        let mut frame = Frame::new();
        frame.copy(bytes);
        self.transport.handle().send(to, GROUP, frame)
    }

    fn receive(&self) -> Received {
        self.received.recv_timeout(PATIENCE).expect("a message")
    }

    async fn ask(&self, to: MemberId, topic: u16) -> Result<Vec<u8>, AskError> {
        self.transport.handle().ask(to, topic, b"?", PATIENCE).await
    }
}

/// Passes connections on to `target`, each until so many bytes went that way: then the n-th is cut
/// or, if `stall`, left open and not read any more.
fn proxy(target: SocketAddr, bytes: fn(usize) -> usize, stall: bool) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for (n, client) in listener.incoming().enumerate() {
            let (mut client, mut server) = (client.unwrap(), TcpStream::connect(target).unwrap());
            let (mut back_from, mut back_to) =
                (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut back_from, &mut back_to));
            let _ = std::io::copy(&mut (&mut client).take(bytes(n) as u64), &mut server);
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
fn messages_arrive_whole_and_in_order_with_and_without_certificates() {
    let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
    for (one, two) in
        [(plain(1, 1), plain(1, 2)), (certified(&authority, 1), certified(&authority, 2))]
    {
        one.knows(&[two.at()]);
        // Of every length, some beyond the buffer and with shared parts.
        let sent = |n: u32| vec![n as u8; if n.is_multiple_of(50) { 300_000 } else { n as usize }];
        for n in 0..200 {
            let mut frame = Frame::of(&n);
            frame.share(&Bytes::from(sent(n)));
            assert!(one.transport.handle().send(two.id, GROUP, frame));
        }
        for n in 0..200_u32 {
            let (from, bytes) = two.receive();
            assert_eq!(from, one.id);
            assert!(bytes == [&n.to_le_bytes()[..], &sent(n)].concat(), "message {n}");
        }
    }
}

#[test]
fn a_lost_connection_loses_messages_but_doubles_and_reorders_none() {
    let (one, two) = (plain(1, 1), plain(1, 2));
    // The cuts fall anywhere in a message.
    let between =
        proxy(two.transport.address(), |n| if n < 5 { 2000 + n * 777 } else { usize::MAX }, false);
    one.knows(&[(two.id, between)]);
    let (mut sent, mut last, mut lost) = (0_u64, 0, 0);
    // Enough that every cut was reached: each connection before the last carries less than 8 kB.
    while last < 5_000 || sent < 5_000 {
        sent += 1;
        one.send(two.id, &[&sent.to_le_bytes()[..], &[0; 92]].concat());
        while let Ok((_, bytes)) = two.received.recv_timeout(Duration::from_micros(50)) {
            let number = u64::from_le_bytes(bytes[..8].try_into().unwrap());
            assert!(number > last, "{number} came after {last}");
            lost += number - last - 1;
            last = number;
        }
    }
    println!("{lost} of {last} were lost");
}

#[test]
fn a_peer_that_stops_reading_has_a_bounded_queue_and_delays_no_other() {
    let mut options = options(1, 1, Security::LoopbackOnly);
    (options.queue_bytes_max, options.queue_frames_max) = (4 << 20, 100);
    let (one, two, three) = (start(options), plain(1, 2), plain(1, 3));
    one.knows(&[(two.id, proxy(two.transport.address(), |_| 1000, true)), three.at()]);
    // The bound in bytes, once the sockets are full.
    while one.send(two.id, &[0; 100_000]) {}
    let status = |member| {
        let peers = one.transport.handle().peers();
        peers.into_iter().find(|status| status.member == member).unwrap()
    };
    assert!(status(two.id).dropped > 0);
    assert!(status(two.id).waiting_bytes <= 4 << 20);
    // The bound in frames.
    let small = (0..200).filter(|_| one.send(two.id, b"small")).count();
    assert!(small <= 100, "{small} small ones were taken");
    assert!(one.send(three.id, b"still here"));
    assert_eq!(three.receive(), (one.id, b"still here".to_vec()));
    assert_eq!(status(three.id).dropped, 0);
}

#[tokio::test]
async fn the_wrong_cluster_member_or_authority_is_refused() {
    let (one, foreign) = (plain(1, 1), plain(2, 2));
    one.knows(&[foreign.at(), (MemberId::new(3), foreign.transport.address())]);
    assert_eq!(one.ask(foreign.id, 1).await, Err(AskError::Lost));
    assert_eq!(one.ask(MemberId::new(3), 1).await, Err(AskError::Lost));
    assert_eq!(one.ask(MemberId::new(4), 1).await, Err(AskError::Unsent));
    // The same cluster by name, under an authority of its own.
    let authority = || ClusterCa::create(ClusterId::new(1)).unwrap();
    let ours = authority();
    let (one, two, forged) = (certified(&ours, 1), certified(&ours, 2), certified(&authority(), 2));
    one.knows(&[forged.at()]);
    assert_eq!(one.ask(forged.id, 1).await, Err(AskError::Lost));
    forged.knows(&[one.at()]);
    assert_eq!(forged.ask(one.id, 1).await, Err(AskError::Lost));
    one.knows(&[two.at()]);
    assert_eq!(one.ask(two.id, 1).await.unwrap(), b"\x01?");
    // A member that is not the one meant, though its certificate is good.
    one.knows(&[(MemberId::new(3), two.transport.address())]);
    assert_eq!(one.ask(MemberId::new(3), 1).await, Err(AskError::Lost));
}

/// It does not know any more for whom it has voted, and what it said was safe.
#[tokio::test]
async fn a_member_that_comes_back_without_its_directory_is_refused_both_ways() {
    let directory = tempfile::tempdir().unwrap();
    let start = |member, data_dir: &str| {
        let mut options = options(1, member, Security::LoopbackOnly);
        let data_dir = directory.path().join(data_dir);
        std::fs::create_dir_all(&data_dir).unwrap();
        options.data_dir = Some(data_dir);
        start(options)
    };
    let (one, two) = (start(1, "one"), start(2, "two"));
    one.knows(&[two.at()]);
    one.ask(two.id, 1).await.unwrap();
    drop(two);
    let replaced = start(2, "two-replaced");
    one.knows(&[replaced.at()]);
    assert_eq!(one.ask(replaced.id, 1).await, Err(AskError::Lost));
    replaced.knows(&[one.at()]);
    assert_eq!(replaced.ask(one.id, 1).await, Err(AskError::Lost));
    drop(one);
    // The first two know each other still, also where the other one did not connect before.
    let (one, two) = (start(1, "one"), start(2, "two"));
    two.knows(&[one.at()]);
    two.ask(one.id, 1).await.unwrap();
    // Those that were refused have met nobody: members that all begin anew get along.
    let replaced_too = start(1, "one-replaced");
    replaced.knows(&[replaced_too.at()]);
    replaced.ask(replaced_too.id, 1).await.unwrap();
}

/// Has an error of its own where it is to look into what others say.
struct Broken;

impl Handler for Broken {
    fn on_messages(&self, _: MemberId, _: Messages<'_>) {}
    fn on_question(&self, _: Question) {}

    fn on_doubt(&self) {
        panic!("nobody has thought of this");
    }
}

#[tokio::test]
async fn the_owner_hears_of_a_task_that_is_gone() {
    let options = options(1, 1, Security::LoopbackOnly);
    let (id, tasks) = (options.identity.member, options.tasks.clone());
    let transport = Transport::bind(options, Broken).unwrap();
    let other = plain(1, 2);
    // Which has the one ask why, each time that it connects.
    other.transport.handle().remove(&BTreeSet::from([id]));
    let (peer, address) = other.at();
    transport.handle().set_peers([(peer, vec![address.to_string()])]);
    let failure = tokio::time::timeout(PATIENCE, tasks.failed()).await.expect("it is told");
    assert_eq!(failure.to_string(), "task peer failed: panicked: nobody has thought of this");
}

#[tokio::test]
async fn where_certificates_name_hosts_one_of_the_authority_lets_in() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: String| directory.path().join(name);
    let [ours, theirs] = [1, 2].map(|id| ClusterCa::create(ClusterId::new(id)).unwrap());
    ours.save(&path("ca".into())).unwrap();
    let credentials = |authority: &ClusterCa, member: u64, host: &str| {
        let (key, file) = (MemberKey::create().unwrap(), path(member.to_string()));
        // What it says of the member is not looked at.
        let nobody = MemberId::new(99);
        let issued = authority.issue(nobody, &key.request().unwrap(), &[host.into()]).unwrap();
        key.with_certificates(issued).unwrap().save(&file).unwrap();
        HostCredentials::open(&file, &file, &path("ca".into())).unwrap()
    };
    let member = |credentials, member| start(options(1, member, Security::Hosts(credentials)));
    let one = member(credentials(&ours, 1, "127.0.0.1"), 1);
    let two = member(credentials(&ours, 2, "127.0.0.1"), 2);
    let moved = member(credentials(&ours, 3, "127.0.0.2"), 3);
    let foreign = member(credentials(&theirs, 4, "127.0.0.1"), 4);
    one.knows(&[two.at(), moved.at(), foreign.at()]);
    assert_eq!(one.ask(two.id, 1).await.unwrap(), b"\x01?");
    assert_eq!(one.ask(moved.id, 1).await, Err(AskError::Lost));
    assert_eq!(one.ask(foreign.id, 1).await, Err(AskError::Lost));
    // Only who is connected to is at the host that was meant.
    moved.knows(&[one.at()]);
    assert_eq!(moved.ask(one.id, 1).await.unwrap(), b"\x03?");
    foreign.knows(&[one.at()]);
    assert_eq!(foreign.ask(one.id, 1).await, Err(AskError::Lost));

    let address = one.transport.address().to_string();
    let ask = |security| ask_to_join(&address, security, 1, b"?", PATIENCE);
    let joining = JoinSecurity::Hosts(credentials(&ours, 5, "127.0.0.1"));
    assert_eq!(ask(joining).await.unwrap(), b"\0?");
    let stranger = JoinSecurity::Hosts(credentials(&theirs, 6, "127.0.0.1"));
    assert!(matches!(ask(stranger).await, Err(JoinError::Connect { .. })));
    let told = ask(JoinSecurity::None).await.unwrap_err();
    assert!(told.to_string().contains("has to show its certificate"), "{told}");
}

#[tokio::test]
async fn one_that_joins_asks_the_cluster_of_its_token_and_no_other() {
    let [ours, theirs] = [1, 2].map(|id| ClusterCa::create(ClusterId::new(id)).unwrap());
    let member = certified(&ours, 1);
    let address = member.transport.address().to_string();
    let ask = |authority: &ClusterCa, topic| {
        let (address, trust) =
            (address.clone(), JoinSecurity::Trust(ClusterTrust::Digest(authority.digest())));
        async move { ask_to_join(&address, trust, topic, b"?", PATIENCE).await }
    };
    assert_eq!(ask(&ours, 1).await.unwrap(), b"\0?");
    assert!(matches!(ask(&ours, SECRET).await, Err(JoinError::Declined(_))));
    assert!(matches!(ask(&theirs, 1).await, Err(JoinError::Connect { .. })));
    // Who has no token speaks in the clear, and hears in the clear what it needs.
    let told = ask_to_join(&address, JoinSecurity::LoopbackOnly, 1, b"?", PATIENCE).await;
    let told = told.unwrap_err();
    assert!(matches!(told, JoinError::Refused { .. }), "{told:?}");
    assert!(told.to_string().contains("`synod member invite`"), "{told}");
    // A member that does the same is no better off.
    let two = plain(1, 2);
    two.knows(&[member.at()]);
    assert_eq!(two.ask(member.id, 1).await, Err(AskError::Lost));
}

/// Clients have an address of their own, which is easily taken for that of the members.
#[tokio::test]
async fn one_that_joins_is_told_that_no_member_speaks_there() {
    let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
    let trust = JoinSecurity::Trust(ClusterTrust::Digest(authority.digest()));
    // What servers of HTTP and of TLS answer to what they do not understand.
    for answer in [&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], b"\x15\x03\x03\0\x02\x02\x32"] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for client in listener.incoming().take(2) {
                let mut client = client.unwrap();
                let _ = client.read(&mut [0; 4096]);
                let _ = client.write_all(answer);
            }
        });
        let ask = |security| ask_to_join(&address, security, 1, b"?", PATIENCE);
        let told = ask(JoinSecurity::LoopbackOnly).await;
        assert!(matches!(told, Err(JoinError::Foreign(_))), "{told:?}");
        // An alert is an answer that TLS understands.
        let told = ask(trust.clone()).await;
        let is_foreign = matches!(told, Err(JoinError::Foreign(_)));
        assert_eq!(is_foreign, answer.starts_with(b"HTTP"), "{told:?}");
    }
}

/// Linux reaches this machine at 0.0.0.0, too, and does not call it loopback.
#[tokio::test]
async fn one_that_joins_asks_beyond_this_machine_only_if_it_is_told_to() {
    let member = plain(1, 1);
    let address = format!("0.0.0.0:{}", member.transport.address().port());
    let ask = |security| ask_to_join(&address, security, 1, b"?", PATIENCE);
    assert!(matches!(ask(JoinSecurity::LoopbackOnly).await, Err(JoinError::Connect { .. })));
    assert_eq!(ask(JoinSecurity::None).await.unwrap(), b"\0?");
}

#[tokio::test]
async fn questions_have_one_answer_or_a_reason() {
    let (one, two) = (plain(1, 1), plain(1, 2));
    one.knows(&[two.at()]);
    assert_eq!(one.ask(two.id, 1).await.unwrap(), b"\x01?");
    assert_eq!(one.ask(two.id, SECRET).await, Err(AskError::Declined));
    let handle = one.transport.handle();
    let late = handle.ask(two.id, 1, b"?", Duration::ZERO).await;
    assert!(matches!(late, Err(AskError::TimedOut) | Ok(_)), "{late:?}");
    assert_eq!(one.ask(two.id, 1).await.unwrap(), b"\x01?", "the late answer is not taken for it");
}

#[test]
fn garbage_ends_its_connection_and_nothing_else() {
    let (one, two) = (plain(1, 1), plain(1, 2));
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
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let _ = stream.write_all(bytes);
        // Closed without an answer; with unread bytes that is a reset.
        let answer = stream.read(&mut [0; 16]);
        let is_closed = match &answer {
            Ok(read) => *read == 0,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        };
        assert!(is_closed, "{answer:?}");
    }
    one.knows(&[two.at()]);
    assert!(one.send(two.id, b"fine"));
    assert_eq!(two.receive().1, b"fine");
}

#[test]
fn open_addresses_need_certificates() {
    let mut options = options(1, 1, Security::LoopbackOnly);
    options.listen = ([0, 0, 0, 0], 0).into();
    let (sender, _) = channel();
    assert!(matches!(Transport::bind(options, Forward(sender)), Err(BindError::Unsafe(_))));
}

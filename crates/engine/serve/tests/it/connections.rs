//! Who gets a place, and what is counted.

use std::net::SocketAddr;
use std::time::Duration;

use synod_base::{ClusterId, MemberId};
use synod_crypto::{ClusterCa, MemberKey};
use synod_serve::{Connection, Connections, Entry, Front, Listener, Metrics, Room, Tls};
use synod_task::{BoxFuture, Tasks};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// How long something may take on a busy machine.
const SOON: Duration = Duration::from_secs(30);

/// Greets each client, waits until it leaves or everything ends, and says goodbye.
#[derive(Clone)]
struct Host(Tasks);

impl Front for Host {
    fn serve(&self, mut connection: Connection) -> BoxFuture<'static, ()> {
        let tasks = self.0.clone();
        Box::pin(async move {
            connection.io.write_all(b"hello").await.unwrap();
            let mut byte = [0];
            tokio::select! {
                _ = connection.io.read(&mut byte) => {}
                () = tasks.cancelled() => {}
            }
            let _ = connection.io.write_all(b" bye").await;
        })
    }
}

#[derive(Default)]
struct Process {
    metrics: Metrics,
    tasks: Tasks,
}

impl Process {
    async fn open(&self, name: &'static str, places: usize, tls: Option<Tls>) -> SocketAddr {
        let listener = Listener::tcp(synod_testkit::reserved_address()).await.unwrap();
        let address = listener.address().expect("it is none of a file");
        let listener = tls.into_iter().fold(listener, Listener::with_tls);
        let entry = Entry::new(name, [listener], &Room::new(places), Host(self.tasks.clone()));
        entry.open(&self.metrics, &self.tasks);
        address
    }

    /// The connections of the first front, once they are as they should be.
    async fn until(&self, is_so: impl Fn(&Connections) -> bool) -> Connections {
        let found = async {
            loop {
                match self.metrics.read().swap_remove(0) {
                    found if is_so(&found) => return found,
                    _ => tokio::task::yield_now().await,
                }
            }
        };
        tokio::time::timeout(SOON, found).await.expect("it will be so")
    }
}

async fn hello(client: &mut TcpStream) {
    let mut hello = [0; 5];
    let read = tokio::time::timeout(SOON, client.read_exact(&mut hello)).await;
    read.expect("it is served").unwrap();
    assert_eq!(&hello, b"hello");
}

#[tokio::test]
async fn clients_without_a_place_wait_and_operators_have_places_of_their_own() {
    let process = Process::default();
    let clients = process.open("clients", 1, None).await;
    let operators = process.open("operators", 1, None).await;
    let mut first = TcpStream::connect(clients).await.unwrap();
    hello(&mut first).await;
    let mut second = TcpStream::connect(clients).await.unwrap();
    let counted = process.until(|counted| counted.delayed == 1).await;
    assert_eq!((counted.front, counted.accepted, counted.open), ("clients", 1, 1));
    hello(&mut TcpStream::connect(operators).await.unwrap()).await;
    drop(first);
    hello(&mut second).await;
    drop(second);
    let counted = process.until(|counted| counted.open == 0).await;
    assert_eq!((counted.accepted, counted.delayed), (2, 1));
}

#[tokio::test]
async fn what_is_under_way_at_the_end_is_finished() {
    let process = Process::default();
    let address = process.open("clients", 8, None).await;
    let mut client = TcpStream::connect(address).await.unwrap();
    hello(&mut client).await;
    assert_eq!(process.tasks.shutdown(SOON).await.0, Vec::<&str>::new());
    let mut rest = String::new();
    client.read_to_string(&mut rest).await.unwrap();
    assert_eq!(rest, " bye");
    TcpStream::connect(address).await.expect_err("nobody listens any more");
}

#[tokio::test]
async fn whoever_speaks_no_tls_where_it_must_is_refused_and_counted() {
    let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
    let key = MemberKey::create().unwrap();
    let certificates = authority.issue(MemberId::new(1), &key.request().unwrap(), &[]).unwrap();
    let credentials = key.with_certificates(certificates).unwrap();
    let tls = Tls::new(synod_crypto::member_server(&credentials).unwrap());
    let process = Process::default();
    let address = process.open("clients", 1, Some(tls)).await;
    for refused in 1..=2 {
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let mut answer = Vec::new();
        let _ = client.read_to_end(&mut answer).await;
        assert!(!answer.starts_with(b"hello"), "{answer:?}");
        // Its place is free for the next one.
        let counted =
            process.until(|counted| counted.open == 0 && counted.accepted == refused).await;
        assert_eq!(counted.refused, [("silent", 0), ("tls", refused)]);
    }
    // One that says nothing keeps nobody from leaving.
    let _silent = TcpStream::connect(address).await.unwrap();
    process.until(|counted| counted.open == 1).await;
    // Less than it may take to agree on keys.
    let overdue = process.tasks.shutdown(Duration::from_secs(5)).await;
    assert_eq!(overdue.0, Vec::<&str>::new());
}

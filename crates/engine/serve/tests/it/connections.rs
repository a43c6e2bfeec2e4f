//! Tests connection limits, shutdown and connection metrics.

use std::net::SocketAddr;
use std::time::Duration;

use synod_base::{ClusterId, MemberId};
use synod_crypto::{ClusterCa, MemberKey};
use synod_serve::{
    ConnectionLimit, ConnectionMetrics, ConnectionStats, Front, FrontConnection, FrontListener,
    FrontServer, ListenerTls,
};
use synod_task::{BoxFuture, Tasks};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Long enough for a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes `hello`, waits for a disconnect or shutdown, and writes ` bye`.
#[derive(Clone)]
struct GreetingFront(Tasks);

impl Front for GreetingFront {
    fn serve(&self, mut connection: FrontConnection) -> BoxFuture<'static, ()> {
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
struct TestFronts {
    metrics: ConnectionMetrics,
    tasks: Tasks,
}

impl TestFronts {
    async fn start(
        &self,
        name: &'static str,
        max_connections: usize,
        tls: Option<ListenerTls>,
    ) -> SocketAddr {
        let listener = FrontListener::tcp(synod_testkit::reserved_address()).await.unwrap();
        let address = listener.address().expect("a TCP listener has an address");
        let listener = tls.into_iter().fold(listener, FrontListener::with_tls);
        let server = FrontServer::new(
            name,
            [listener],
            &ConnectionLimit::new(max_connections),
            GreetingFront(self.tasks.clone()),
        );
        server.start(&self.metrics, &self.tasks);
        address
    }

    /// Waits until the first front's statistics satisfy `condition`, and returns them.
    async fn wait_for_stats(
        &self,
        condition: impl Fn(&ConnectionStats) -> bool,
    ) -> ConnectionStats {
        let stats = async {
            loop {
                match self.metrics.snapshot().swap_remove(0) {
                    stats if condition(&stats) => return stats,
                    _ => tokio::task::yield_now().await,
                }
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, stats)
            .await
            .expect("timed out waiting for the statistics")
    }
}

async fn expect_hello(client: &mut TcpStream) {
    let mut hello = [0; 5];
    let read = tokio::time::timeout(TEST_TIMEOUT, client.read_exact(&mut hello)).await;
    read.expect("timed out waiting for the greeting").unwrap();
    assert_eq!(&hello, b"hello");
}

#[tokio::test]
async fn full_limit_delays_only_its_own_clients() {
    let fronts = TestFronts::default();
    let clients = fronts.start("clients", 1, None).await;
    let operators = fronts.start("operators", 1, None).await;
    let mut first = TcpStream::connect(clients).await.unwrap();
    expect_hello(&mut first).await;
    let mut second = TcpStream::connect(clients).await.unwrap();
    let stats = fronts.wait_for_stats(|stats| stats.delayed == 1).await;
    assert_eq!((stats.front, stats.accepted, stats.open), ("clients", 1, 1));
    expect_hello(&mut TcpStream::connect(operators).await.unwrap()).await;
    drop(first);
    expect_hello(&mut second).await;
    drop(second);
    let stats = fronts.wait_for_stats(|stats| stats.open == 0).await;
    assert_eq!((stats.accepted, stats.delayed), (2, 1));
}

#[tokio::test]
async fn shutdown_lets_open_connections_finish() {
    let fronts = TestFronts::default();
    let address = fronts.start("clients", 8, None).await;
    let mut client = TcpStream::connect(address).await.unwrap();
    expect_hello(&mut client).await;
    assert_eq!(fronts.tasks.shutdown(TEST_TIMEOUT).await.0, Vec::<&str>::new());
    let mut rest = String::new();
    client.read_to_string(&mut rest).await.unwrap();
    assert_eq!(rest, " bye");
    TcpStream::connect(address).await.expect_err("the listener should be closed");
}

#[tokio::test]
async fn rejects_and_counts_plaintext_on_tls_listener() {
    let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
    let key = MemberKey::create().unwrap();
    let certificates = authority.issue(MemberId::new(1), &key.request().unwrap(), &[]).unwrap();
    let credentials = key.with_certificates(certificates).unwrap();
    let tls = ListenerTls::new(synod_crypto::member_server_config(&credentials).unwrap());
    let fronts = TestFronts::default();
    let address = fronts.start("clients", 1, Some(tls)).await;
    for refused in 1..=2 {
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let mut response = Vec::new();
        let _ = client.read_to_end(&mut response).await;
        assert!(!response.starts_with(b"hello"), "{response:?}");
        // The connection's permit is released.
        let stats =
            fronts.wait_for_stats(|stats| stats.open == 0 && stats.accepted == refused).await;
        assert_eq!(stats.refused, [("silent", 0), ("tls", refused)]);
    }
    // A stalled handshake must not block shutdown.
    let _silent = TcpStream::connect(address).await.unwrap();
    fronts.wait_for_stats(|stats| stats.open == 1).await;
    // Shorter than the handshake timeout.
    let aborted = fronts.tasks.shutdown(Duration::from_secs(5)).await;
    assert_eq!(aborted.0, Vec::<&str>::new());
}

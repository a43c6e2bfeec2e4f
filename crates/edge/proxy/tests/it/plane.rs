//! A data plane without a daemon, and a daemon without a data plane.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use synod_proxy::{DaemonLiveness, DaemonRestarter, DataPlane, DataPlaneView, OnFailedConnection};
use synod_task::Tasks;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::support::{any_port, parse_response, read_to_end, with_timeout};

/// A restarter that counts restarts and never needs the data plane.
struct FakeRestarter {
    liveness: DaemonLiveness,
    restarts: AtomicU32,
}

impl FakeRestarter {
    fn new(liveness: DaemonLiveness) -> Self {
        Self { liveness, restarts: AtomicU32::new(0) }
    }
}

impl DaemonRestarter for FakeRestarter {
    fn liveness(&self) -> DaemonLiveness {
        self.liveness
    }

    fn restart(&self) {
        self.restarts.fetch_add(1, Ordering::Relaxed);
    }

    fn is_needed(&self) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn restarts_daemon_only_if_it_died() {
    for (liveness, restarts) in
        [(DaemonLiveness::Died, 1), (DaemonLiveness::Stopped, 0), (DaemonLiveness::Running, 0)]
    {
        let dir = tempfile::tempdir().expect("create temp dir");
        let mut plane = DataPlane::new(&dir.path().join("control.sock"), Tasks::new())
            .expect("bind control socket");
        let restarter = FakeRestarter::new(liveness);
        plane.run(&restarter).await.expect("run data plane");
        assert_eq!(restarter.restarts.into_inner(), restarts, "{liveness:?}");
    }
}

/// Two data planes are spawned if a daemon dies while it is spawning one.
#[tokio::test(start_paused = true)]
async fn exits_if_its_socket_was_replaced() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let socket = dir.path().join("control.sock");
    let mut first = DataPlane::new(&socket, Tasks::new()).expect("bind control socket");
    let _second = DataPlane::new(&socket, Tasks::new()).expect("rebind control socket");
    let start = Instant::now();
    first.run(&FakeRestarter::new(DaemonLiveness::Running)).await.expect("run data plane");
    assert!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());
}

#[tokio::test]
async fn retiring_fallback_serves_accepted_connections() {
    let (view, tasks) = (DataPlaneView::new(OnFailedConnection::new(|_| ())), Tasks::new());
    view.set_gateway_listener(std::net::TcpListener::bind(any_port()).expect("bind listener"));
    let address = view.gateway_address().expect("the gateway should be listening");
    let fallback = view.start_fallback("it does not come", &tasks).expect("start fallback");
    let get_status = async |mut socket: TcpStream| {
        let request = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
        socket.write_all(request).await.expect("send request");
        parse_response(&read_to_end(&mut socket).await).0
    };
    let waiting = TcpStream::connect(address).await.expect("the gateway should be listening");
    // Connections are accepted in order, so this response proves that `waiting` was accepted.
    assert_eq!(
        get_status(TcpStream::connect(address).await.expect("the gateway should be listening"))
            .await,
        503
    );
    let mut retired = pin!(fallback.retire());
    assert!(poll_fn(|cx| Poll::Ready(retired.as_mut().poll(cx).is_pending())).await);
    tokio::task::yield_now().await;
    assert_eq!(get_status(waiting).await, 503);
    with_timeout(retired).await;
}

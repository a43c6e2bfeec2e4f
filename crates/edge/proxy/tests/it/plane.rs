//! A data plane without a daemon, and a daemon without a data plane.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use synod_proxy::{Absence, OnFailedConnection, Plane, Reviver, View};
use synod_task::Tasks;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::world::{any_port, read_to_end, soon, split};

/// Nothing runs that needs a data plane.
struct Idle {
    absence: Absence,
    revived: AtomicU32,
}

impl Idle {
    fn new(absence: Absence) -> Self {
        Self { absence, revived: AtomicU32::new(0) }
    }
}

impl Reviver for Idle {
    fn absence(&self) -> Absence {
        self.absence
    }

    fn revive(&self) {
        self.revived.fetch_add(1, Ordering::Relaxed);
    }

    fn is_needed(&self) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_daemon_that_died_is_started_again() {
    for (absence, revived) in [(Absence::Died, 1), (Absence::Ended, 0), (Absence::Held, 0)] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut plane = Plane::new(&dir.path().join("control.sock"), Tasks::new()).expect("a name");
        let idle = Idle::new(absence);
        plane.run(&idle).await.expect("it ends");
        assert_eq!(idle.revived.into_inner(), revived, "{absence:?}");
    }
}

/// Two are started when a daemon dies while it starts the next one.
#[tokio::test(start_paused = true)]
async fn one_that_another_has_taken_the_name_of_waits_for_no_daemon() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let socket = dir.path().join("control.sock");
    let mut first = Plane::new(&socket, Tasks::new()).expect("a name");
    let _second = Plane::new(&socket, Tasks::new()).expect("the same");
    let begun = Instant::now();
    first.run(&Idle::new(Absence::Held)).await.expect("it ends");
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
}

#[tokio::test]
async fn a_stand_in_that_retires_answers_whom_it_has_accepted() {
    let (view, tasks) = (View::new(OnFailedConnection::new(|_| ())), Tasks::new());
    view.move_gateway(std::net::TcpListener::bind(any_port()).expect("a port"));
    let address = view.gateway().expect("it listens");
    let stand_in = view.stand_in("it does not come", &tasks).expect("descriptors");
    let ask = async |mut socket: TcpStream| {
        let request = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
        socket.write_all(request).await.expect("it is open");
        split(&read_to_end(&mut socket).await).0
    };
    let silent = TcpStream::connect(address).await.expect("it listens");
    // Connections are accepted in turn.
    assert_eq!(ask(TcpStream::connect(address).await.expect("it listens")).await, 503);
    let mut retired = pin!(stand_in.retire());
    assert!(poll_fn(|cx| Poll::Ready(retired.as_mut().poll(cx).is_pending())).await);
    tokio::task::yield_now().await;
    assert_eq!(ask(silent).await, 503);
    soon(retired).await;
}

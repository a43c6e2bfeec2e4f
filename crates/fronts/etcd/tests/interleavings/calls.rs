//! Tests that the connection driver polls woken calls and sends their responses.

use std::future::{Future, pending, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use shuttle::future::{block_on, spawn};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::sync::{mpsc, oneshot};

use crate::buffered_socket::BufferedSocket;
use crate::connection::{ConnectionDriver, SpawnQueue};
use crate::explore;

#[test]
fn wake_from_other_thread_sends_responses() {
    explore(3000, || {
        let (client, mut server) = duplex(1024);
        let (mut socket, spawn_queue) = (BufferedSocket::new(client), SpawnQueue::default());
        let mut driver = ConnectionDriver::new(socket.clone(), spawn_queue.clone());
        let (response_tx, mut response_rx) = mpsc::channel(2);
        let (start_tx, start_rx) = oneshot::channel();
        spawn_queue.push(Box::pin(async move {
            start_rx.await.unwrap();
            // This wakes the connection while the task is being polled.
            response_tx.send(b"done").await.unwrap();
            response_tx.send(b"more").await.unwrap();
            pending::<()>().await;
        }));
        let connection = async move {
            while let Some(response) = response_rx.recv().await {
                socket.write_all(response).await.unwrap();
            }
        };
        drop(spawn(async move { driver.run(pin!(connection)).await }));
        let waking = shuttle::thread::spawn(move || start_tx.send(()).unwrap());
        let mut read = [0; 8];
        block_on(server.read_exact(&mut read)).unwrap();
        assert_eq!(&read, b"donemore");
        waking.join().unwrap();
    });
}

#[test]
fn yields_when_calls_stay_busy() {
    explore(1, || {
        let (client, _server) = duplex(1024);
        let spawn_queue = SpawnQueue::default();
        let mut driver = ConnectionDriver::new(BufferedSocket::new(client), spawn_queue.clone());
        spawn_queue.push(Box::pin(poll_fn(|context| {
            context.waker().wake_by_ref();
            Poll::Pending
        })));
        let mut connection = pin!(pending::<()>());
        let mut running = pin!(driver.run(connection.as_mut()));
        let mut context = Context::from_waker(Waker::noop());
        assert!(running.as_mut().poll(&mut context).is_pending());
    });
}

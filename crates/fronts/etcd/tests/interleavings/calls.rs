//! The calls of a connection go on when they are woken, and their answers leave.

use std::future::{Future, pending, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use shuttle::future::{block_on, spawn};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::sync::{mpsc, oneshot};

use crate::connection::{Begun, Calls};
use crate::explore;
use crate::wire::Wire;

#[test]
fn a_call_that_is_woken_from_elsewhere_moves_its_connection_on() {
    explore(3000, || {
        let (client, mut server) = duplex(1024);
        let (mut wire, begun) = (Wire::new(client), Begun::default());
        let mut calls = Calls::new(wire.clone(), begun.clone());
        let (answers, mut answered) = mpsc::channel(2);
        let (go, gone) = oneshot::channel();
        begun.push(Box::pin(async move {
            gone.await.unwrap();
            // This wakes the connection while the task is at work.
            answers.send(b"done").await.unwrap();
            answers.send(b"more").await.unwrap();
            pending::<()>().await;
        }));
        let connection = async move {
            while let Some(answer) = answered.recv().await {
                wire.write_all(answer).await.unwrap();
            }
        };
        drop(spawn(async move { calls.run(pin!(connection)).await }));
        let waking = shuttle::thread::spawn(move || go.send(()).unwrap());
        let mut read = [0; 8];
        block_on(server.read_exact(&mut read)).unwrap();
        assert_eq!(&read, b"donemore");
        waking.join().unwrap();
    });
}

#[test]
fn calls_that_never_rest_let_others_have_their_turn() {
    explore(1, || {
        let (client, _server) = duplex(1024);
        let begun = Begun::default();
        let mut calls = Calls::new(Wire::new(client), begun.clone());
        begun.push(Box::pin(poll_fn(|context| {
            context.waker().wake_by_ref();
            Poll::Pending
        })));
        let mut connection = pin!(pending::<()>());
        let mut running = pin!(calls.run(connection.as_mut()));
        let mut context = Context::from_waker(Waker::noop());
        assert!(running.as_mut().poll(&mut context).is_pending());
    });
}

//! Tests the multiplexer without a connection.

use std::sync::Arc;

use synod_base::{ClientId, Revision, decode_all, encode_to_vec};
use synod_keyspace::SESSION_WINDOW;
use synod_store::{KeyRange, SYNOD, WatchBatch, WatchRequest};
use tokio::sync::{Semaphore, mpsc};

use super::*;

struct MultiplexerHarness {
    multiplexer: Multiplexer,
    now: Instant,
    out: Vec<u8>,
    permits: Arc<Semaphore>,
    next_id: u64,
}

type ResultReceiver = oneshot::Receiver<NativeResult>;

impl MultiplexerHarness {
    fn new() -> Self {
        Self {
            multiplexer: Multiplexer::new(Duration::from_secs(10)),
            now: Instant::now(),
            out: Vec::new(),
            permits: Arc::new(Semaphore::new(1024)),
            next_id: FIRST_ID,
        }
    }

    /// Creates a connected client with an open session.
    fn with_session() -> Self {
        let mut client = Self::new();
        let first = client.write();
        client.respond(
            OPEN_SESSION_ID,
            Ok(NativeReply::Applied(CommandOutcome::SessionOpened(ClientId::new(9)))),
        );
        client.respond(FIRST_ID, applied());
        assert!(first.blocking_recv().unwrap().is_ok());
        client.take_sent();
        client
    }

    fn submit(&mut self, body: CallBody) -> ResultReceiver {
        let (result_tx, receiver) = oneshot::channel();
        let permit = Arc::clone(&self.permits).try_acquire_owned().unwrap();
        let request = OutgoingCall { id: self.next_id, body, result_tx, permit };
        self.next_id += 1;
        self.multiplexer.submit(self.now, request, Some(&mut self.out));
        receiver
    }

    fn write(&mut self) -> ResultReceiver {
        let command = encode_to_vec(&Command::Noop);
        self.submit(CallBody::Write { command, origin: None, is_own_session: true })
    }

    fn respond(&mut self, id: u64, result: NativeResult) {
        self.deliver(ToClient::Response { id, result });
    }

    fn deliver(&mut self, message: ToClient) {
        self.multiplexer.receive(self.now, message, &mut self.out).unwrap();
    }

    fn reconnect(&mut self) {
        self.multiplexer.on_disconnected("cut");
        self.out.clear();
        self.multiplexer.on_connected(&mut self.out);
    }

    /// Drains and decodes the sent messages.
    fn take_sent(&mut self) -> Vec<ToMember> {
        let (mut bytes, mut sent) = (&self.out[..], Vec::new());
        while let Some((len, rest)) = bytes.split_first_chunk() {
            let (frame, rest) = rest.split_at(u32::from_le_bytes(*len) as usize);
            sent.push(decode_all(frame).unwrap());
            bytes = rest;
        }
        self.out.clear();
        sent
    }

    /// Drains the sent messages and returns the writes' sequence numbers.
    fn take_sequences(&mut self) -> Vec<u64> {
        let number = |message| match message {
            ToMember::Call { call: NativeCall::Apply(origin, _), .. } => Some(origin.sequence),
            _ => None,
        };
        self.take_sent().into_iter().filter_map(number).collect()
    }
}

fn applied() -> NativeResult {
    Ok(NativeReply::Applied(CommandOutcome::Noop))
}

fn rejected(error: KeyspaceError) -> NativeResult {
    Err(Error::from(error).into())
}

fn try_result(mut receiver: ResultReceiver) -> Option<Result<NativeReply, Error>> {
    let result = receiver.try_recv().ok()?;
    Some(result.map_err(|error| match error {
        ClusterChangeError::Store(error) => error,
        other => panic!("{other}"),
    }))
}

#[test]
fn write_keeps_sequence_after_reconnect() {
    let mut client = MultiplexerHarness::with_session();
    let receiver = client.write();
    assert_eq!(client.take_sequences(), [2]);
    client.reconnect();
    assert_eq!(client.take_sequences(), [2]);
    client.respond(3, applied());
    assert!(try_result(receiver).unwrap().is_ok());
    client.reconnect();
    assert_eq!(client.take_sequences(), [] as [u64; 0]);
}

#[test]
fn limits_writes_to_session_window() {
    let mut client = MultiplexerHarness::with_session();
    let mut receivers: Vec<_> = (0..=SESSION_WINDOW).map(|_| client.write()).collect();
    assert_eq!(client.take_sequences().len() as u64, SESSION_WINDOW);
    // Completing a later write does not move the window past the first.
    client.respond(4, applied());
    assert!(client.take_sequences().is_empty());
    client.respond(3, applied());
    assert_eq!(client.take_sequences(), [SESSION_WINDOW + 2]);
    assert!(try_result(receivers.remove(0)).unwrap().is_ok());
}

#[test]
fn returns_busy_only_for_first_attempt() {
    let mut client = MultiplexerHarness::with_session();
    let first = client.write();
    client.respond(3, Err(Error::Busy.into()));
    assert!(matches!(try_result(first), Some(Err(Error::Busy))));

    let second = client.write();
    client.reconnect();
    client.take_sent();
    client.respond(4, Err(Error::Busy.into()));
    assert!(client.take_sequences().is_empty(), "the retry is delayed");
    client.now += RETRY_DELAY;
    client.multiplexer.retry(client.now, &mut client.out);
    assert_eq!(client.take_sequences(), [3], "the retry keeps the sequence number");
    client.now += Duration::from_secs(10);
    client.respond(4, Err(Error::Busy.into()));
    assert!(matches!(try_result(second), Some(Err(Error::Unknown { .. }))));
}

#[test]
fn retries_in_new_session_only_after_single_attempt() {
    let mut client = MultiplexerHarness::with_session();
    let expired = || rejected(KeyspaceError::SessionExpired { client: ClientId::new(9) });
    let [sent_twice, sent_once] = {
        let first = client.write();
        client.reconnect();
        [first, client.write()]
    };
    client.take_sent();
    client.respond(3, expired());
    client.respond(4, expired());
    assert!(matches!(try_result(sent_twice), Some(Err(Error::Unknown { .. }))));
    let open = ToMember::Call {
        id: OPEN_SESSION_ID,
        call: NativeCall::Apply(RequestOrigin::default(), Command::SessionOpen),
    };
    assert_eq!(client.take_sent(), [open]);
    client.respond(
        OPEN_SESSION_ID,
        Ok(NativeReply::Applied(CommandOutcome::SessionOpened(ClientId::new(10)))),
    );
    assert_eq!(client.take_sequences(), [1]);
    client.respond(4, applied());
    assert!(try_result(sent_once).unwrap().is_ok());
}

#[test]
fn never_resends_cluster_change() {
    let mut client = MultiplexerHarness::new();
    let receiver =
        client.submit(CallBody::AtMostOnce(encode_to_vec(&NativeCall::TransferLeadership(None))));
    assert_eq!(client.take_sent().len(), 1);
    client.reconnect();
    assert!(client.take_sent().is_empty());
    assert!(matches!(try_result(receiver), Some(Err(Error::Unknown { .. }))));
}

#[test]
fn timeout_is_unknown_for_write_and_unreachable_for_read() {
    let mut client = MultiplexerHarness::with_session();
    let (write, read) =
        (client.write(), client.submit(CallBody::Idempotent(encode_to_vec(&NativeCall::Leases))));
    client.multiplexer.on_disconnected("cut");
    client.multiplexer.expire(client.now, "refused");
    client.now += Duration::from_secs(10);
    client.multiplexer.expire(client.now, "refused");
    assert!(matches!(try_result(write), Some(Err(Error::Unknown { .. }))));
    assert!(
        matches!(try_result(read), Some(Err(Error::Unreachable { reason })) if reason == "refused")
    );
}

#[test]
fn watch_resumes_after_last_complete_batch() {
    let mut client = MultiplexerHarness::new();
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: None };
    let (batches, mut watch) = mpsc::channel(QUEUE_CAPACITY);
    let receiver = client.submit(CallBody::Stream(IncomingStream::watch(request.clone(), batches)));
    client.respond(FIRST_ID, Ok(NativeReply::Watching(Revision::new(5))));
    assert!(try_result(receiver).unwrap().is_ok());
    let events = |revision| ToClient::Events { id: FIRST_ID, events: vec![], revision };
    client.deliver(events(Some(Revision::new(7))));
    client.deliver(events(None));
    assert!(matches!(watch.try_recv(), Ok(Ok(WatchBatch { revision, .. })) if revision.get() == 7));
    client.reconnect();
    let from = Some(Revision::new(8));
    let call = NativeCall::Watch(WatchRequest { from, ..request });
    assert_eq!(client.take_sent(), [ToMember::Call { id: FIRST_ID, call }]);
    // The credit is one short of the window of 4, because `on_consumed` was not called for the
    // first batch.
    client.respond(FIRST_ID, Ok(NativeReply::Watching(Revision::new(8))));
    assert_eq!(client.take_sent(), [ToMember::Credit { id: FIRST_ID, parts: 3 }]);
    let compacted =
        KeyspaceError::Compacted { requested: Revision::new(8), compacted: Revision::new(9) };
    client.reconnect();
    client.respond(FIRST_ID, rejected(compacted.clone()));
    assert!(matches!(watch.try_recv(), Ok(Err(Error::Rejected(error))) if error == compacted));
    assert!(watch.try_recv().is_err_and(|end| end == mpsc::error::TryRecvError::Disconnected));
}

/// Starts a watch at revision 5 and grants the initial credit.
fn start_watch(client: &mut MultiplexerHarness) -> mpsc::Receiver<Result<WatchBatch, Error>> {
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: None };
    let (batches, watch) = mpsc::channel(QUEUE_CAPACITY);
    let receiver = client.submit(CallBody::Stream(IncomingStream::watch(request, batches)));
    client.respond(FIRST_ID, Ok(NativeReply::Watching(Revision::new(5))));
    assert!(try_result(receiver).unwrap().is_ok());
    client.take_sent();
    watch
}

fn batch(revision: u64) -> ToClient {
    ToClient::Events { id: FIRST_ID, events: vec![], revision: Some(Revision::new(revision)) }
}

#[test]
fn part_consumed_before_resume_is_credited_once() {
    let mut client = MultiplexerHarness::new();
    let mut watch = start_watch(&mut client);
    (5..9).for_each(|revision| client.deliver(batch(revision)));
    client.reconnect();
    client.take_sent();
    assert!(watch.try_recv().unwrap().is_ok());
    client.multiplexer.on_consumed(FIRST_ID, Some(&mut client.out));
    assert_eq!(client.take_sent(), [], "no credit before the watch has resumed");
    client.respond(FIRST_ID, Ok(NativeReply::Watching(Revision::new(9))));
    assert_eq!(client.take_sent(), [ToMember::Credit { id: FIRST_ID, parts: 1 }]);
}

#[test]
fn reconnects_without_loss_if_member_exceeds_credit() {
    let mut client = MultiplexerHarness::new();
    let _watch = start_watch(&mut client);
    (5..9).for_each(|revision| client.deliver(batch(revision)));
    client.multiplexer.receive(client.now, batch(9), &mut client.out).unwrap_err();
    client.reconnect();
    let [ToMember::Call { call: NativeCall::Watch(WatchRequest { from, .. }), .. }] =
        &client.take_sent()[..]
    else {
        panic!("expected the watch to resume");
    };
    assert_eq!(*from, Some(Revision::new(9)));
}

#[test]
fn cancelled_long_poll_frees_permit_and_sends_close() {
    let mut client = MultiplexerHarness::new();
    let call = NativeCall::Status;
    let wait = Duration::from_secs(60);
    let receiver = client.submit(CallBody::LongPoll(encode_to_vec(&call), wait));
    // The long poll's wait does not count toward the timeout, even across a reconnect.
    client.now += wait;
    client.multiplexer.expire(client.now, "cut");
    client.take_sent();
    client.reconnect();
    assert_eq!(client.take_sent().len(), 1);
    client.multiplexer.on_dropped(FIRST_ID, Some(&mut client.out));
    drop(receiver);
    assert_eq!(client.take_sent(), [ToMember::Close { id: FIRST_ID }]);
    assert_eq!(client.permits.available_permits(), 1024);
    client.multiplexer.on_dropped(FIRST_ID, Some(&mut client.out));
    assert_eq!(client.take_sent(), []);
}

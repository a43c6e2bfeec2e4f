//! The exchange, without a connection: bytes out, messages in.

use std::sync::Arc;

use synod_base::{ClientId, Revision, decode_all, encode_to_vec};
use synod_keyspace::SESSION_WINDOW;
use synod_store::{KeyRange, SYNOD, WatchBatch, WatchRequest};
use tokio::sync::{Semaphore, mpsc};

use super::*;

struct Client {
    exchange: Exchange,
    now: Instant,
    out: Vec<u8>,
    places: Arc<Semaphore>,
    next_id: u64,
}

type Answered = oneshot::Receiver<Answer>;

impl Client {
    fn new() -> Self {
        Self {
            exchange: Exchange::new(Duration::from_secs(10)),
            now: Instant::now(),
            out: Vec::new(),
            places: Arc::new(Semaphore::new(1024)),
            next_id: FIRST_ID,
        }
    }

    /// One that has a session and is connected.
    fn with_session() -> Self {
        let mut client = Self::new();
        let first = client.write();
        client.receive(OPEN, Ok(Reply::Applied(CommandOutcome::SessionOpened(ClientId::new(9)))));
        client.receive(FIRST_ID, done());
        assert!(first.blocking_recv().unwrap().is_ok());
        client.sent();
        client
    }

    fn ask(&mut self, body: Body) -> Answered {
        let (answer, answered) = oneshot::channel();
        let place = Arc::clone(&self.places).try_acquire_owned().unwrap();
        let ask = Ask { id: self.next_id, body, answer, place };
        self.next_id += 1;
        self.exchange.ask(self.now, ask, Some(&mut self.out));
        answered
    }

    fn write(&mut self) -> Answered {
        let command = encode_to_vec(&Command::Noop);
        self.ask(Body::Write { command, origin: None, is_own: true })
    }

    fn receive(&mut self, id: u64, answer: Answer) {
        self.hear(ToClient::Answer { id, answer });
    }

    fn hear(&mut self, message: ToClient) {
        self.exchange.receive(self.now, message, &mut self.out).unwrap();
    }

    fn reconnect(&mut self) {
        self.exchange.on_disconnected("cut");
        self.out.clear();
        self.exchange.on_connected(&mut self.out);
    }

    /// What was sent since the last time.
    fn sent(&mut self) -> Vec<ToMember> {
        let (mut bytes, mut sent) = (&self.out[..], Vec::new());
        while let Some((len, rest)) = bytes.split_first_chunk() {
            let (frame, rest) = rest.split_at(u32::from_le_bytes(*len) as usize);
            sent.push(decode_all(frame).unwrap());
            bytes = rest;
        }
        self.out.clear();
        sent
    }

    /// The numbers of the writes that were sent since the last time.
    fn sequences(&mut self) -> Vec<u64> {
        let number = |message| match message {
            ToMember::Call { call: Call::Apply(origin, _), .. } => Some(origin.sequence),
            _ => None,
        };
        self.sent().into_iter().filter_map(number).collect()
    }
}

fn done() -> Answer {
    Ok(Reply::Applied(CommandOutcome::Noop))
}

fn refused(refusal: Refusal) -> Answer {
    Err(Error::from(refusal).into())
}

fn told(mut answered: Answered) -> Option<Result<Reply, Error>> {
    let answer = answered.try_recv().ok()?;
    Some(answer.map_err(|error| match error {
        ChangeError::Store(error) => error,
        other => panic!("{other}"),
    }))
}

#[test]
fn a_write_keeps_its_number_on_the_next_connection() {
    let mut client = Client::with_session();
    let answered = client.write();
    assert_eq!(client.sequences(), [2]);
    client.reconnect();
    assert_eq!(client.sequences(), [2]);
    client.receive(3, done());
    assert!(told(answered).unwrap().is_ok());
    client.reconnect();
    assert_eq!(client.sequences(), [] as [u64; 0]);
}

#[test]
fn no_more_writes_are_sent_than_the_session_tells_apart() {
    let mut client = Client::with_session();
    let mut answered: Vec<_> = (0..=SESSION_WINDOW).map(|_| client.write()).collect();
    assert_eq!(client.sequences().len() as u64, SESSION_WINDOW);
    // Others being done does not move the window past the first.
    client.receive(4, done());
    assert!(client.sequences().is_empty());
    client.receive(3, done());
    assert_eq!(client.sequences(), [SESSION_WINDOW + 2]);
    assert!(told(answered.remove(0)).unwrap().is_ok());
}

#[test]
fn busy_is_told_only_when_the_write_was_never_sent_before() {
    let mut client = Client::with_session();
    let first = client.write();
    client.receive(3, Err(Error::Busy.into()));
    assert!(matches!(told(first), Some(Err(Error::Busy))));

    let second = client.write();
    client.reconnect();
    client.sent();
    client.receive(4, Err(Error::Busy.into()));
    assert!(client.sequences().is_empty(), "it pauses");
    client.now += RETRY_PAUSE;
    client.exchange.retry(client.now, &mut client.out);
    assert_eq!(client.sequences(), [3], "it is asked again under its number");
    client.now += Duration::from_secs(10);
    client.receive(4, Err(Error::Busy.into()));
    assert!(matches!(told(second), Some(Err(Error::Unknown { .. }))));
}

#[test]
fn a_session_that_ended_is_replaced_unless_the_write_may_have_been_done() {
    let mut client = Client::with_session();
    let expired = || refused(Refusal::SessionExpired { client: ClientId::new(9) });
    let [sent_twice, sent_once] = {
        let first = client.write();
        client.reconnect();
        [first, client.write()]
    };
    client.sent();
    client.receive(3, expired());
    client.receive(4, expired());
    assert!(matches!(told(sent_twice), Some(Err(Error::Unknown { .. }))));
    let open = ToMember::Call {
        id: OPEN,
        call: Call::Apply(RequestOrigin::default(), Command::SessionOpen),
    };
    assert_eq!(client.sent(), [open]);
    client.receive(OPEN, Ok(Reply::Applied(CommandOutcome::SessionOpened(ClientId::new(10)))));
    assert_eq!(client.sequences(), [1]);
    client.receive(4, done());
    assert!(told(sent_once).unwrap().is_ok());
}

#[test]
fn a_change_of_the_cluster_is_never_sent_twice() {
    let mut client = Client::new();
    let answered = client.ask(Body::Once(encode_to_vec(&Call::TransferLeadership(None))));
    assert_eq!(client.sent().len(), 1);
    client.reconnect();
    assert!(client.sent().is_empty());
    assert!(matches!(told(answered), Some(Err(Error::Unknown { .. }))));
}

#[test]
fn who_waits_too_long_is_told_whether_it_may_have_been_done() {
    let mut client = Client::with_session();
    let (write, read) = (client.write(), client.ask(Body::Repeat(encode_to_vec(&Call::Leases))));
    client.exchange.on_disconnected("cut");
    client.exchange.expire(client.now, "refused");
    client.now += Duration::from_secs(10);
    client.exchange.expire(client.now, "refused");
    assert!(matches!(told(write), Some(Err(Error::Unknown { .. }))));
    assert!(matches!(told(read), Some(Err(Error::Unreachable { reason })) if reason == "refused"));
}

#[test]
fn a_watch_goes_on_behind_the_last_whole_batch() {
    let mut client = Client::new();
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: None };
    let (batches, mut watch) = mpsc::channel(ROOM);
    let answered = client.ask(Body::Start(Flow::watch(request.clone(), batches)));
    client.receive(FIRST_ID, Ok(Reply::Watching(Revision::new(5))));
    assert!(told(answered).unwrap().is_ok());
    let events = |revision| ToClient::Events { id: FIRST_ID, events: vec![], revision };
    client.hear(events(Some(Revision::new(7))));
    client.hear(events(None));
    assert!(matches!(watch.try_recv(), Ok(Ok(WatchBatch { revision, .. })) if revision.get() == 7));
    client.reconnect();
    let from = Some(Revision::new(8));
    let call = Call::Watch(WatchRequest { from, ..request });
    assert_eq!(client.sent(), [ToMember::Call { id: FIRST_ID, call }]);
    // One part is still with the reader.
    client.receive(FIRST_ID, Ok(Reply::Watching(Revision::new(8))));
    assert_eq!(client.sent(), [ToMember::Credit { id: FIRST_ID, parts: 3 }]);
    let compacted = Refusal::Compacted { requested: Revision::new(8), compacted: Revision::new(9) };
    client.reconnect();
    client.receive(FIRST_ID, refused(compacted.clone()));
    assert!(matches!(watch.try_recv(), Ok(Err(Error::Refused(refusal))) if refusal == compacted));
    assert!(watch.try_recv().is_err_and(|end| end == mpsc::error::TryRecvError::Disconnected));
}

/// A watch from revision 5 on, whose member was given its first credit.
fn watching(client: &mut Client) -> mpsc::Receiver<Result<WatchBatch, Error>> {
    let request = WatchRequest { keyspace: SYNOD, range: KeyRange::all(), from: None };
    let (batches, watch) = mpsc::channel(ROOM);
    let answered = client.ask(Body::Start(Flow::watch(request, batches)));
    client.receive(FIRST_ID, Ok(Reply::Watching(Revision::new(5))));
    assert!(told(answered).unwrap().is_ok());
    client.sent();
    watch
}

fn batch(revision: u64) -> ToClient {
    ToClient::Events { id: FIRST_ID, events: vec![], revision: Some(Revision::new(revision)) }
}

#[test]
fn what_is_taken_before_a_watch_is_resumed_is_not_credited_twice() {
    let mut client = Client::new();
    let mut watch = watching(&mut client);
    (5..9).for_each(|revision| client.hear(batch(revision)));
    client.reconnect();
    client.sent();
    assert!(watch.try_recv().unwrap().is_ok());
    client.exchange.on_taken(FIRST_ID, Some(&mut client.out));
    assert_eq!(client.sent(), [], "the member may have begun, or not");
    client.receive(FIRST_ID, Ok(Reply::Watching(Revision::new(9))));
    assert_eq!(client.sent(), [ToMember::Credit { id: FIRST_ID, parts: 1 }]);
}

#[test]
fn a_member_that_sends_more_than_it_may_is_left_and_nothing_is_lost() {
    let mut client = Client::new();
    let _watch = watching(&mut client);
    (5..9).for_each(|revision| client.hear(batch(revision)));
    client.exchange.receive(client.now, batch(9), &mut client.out).unwrap_err();
    client.reconnect();
    let [ToMember::Call { call: Call::Watch(WatchRequest { from, .. }), .. }] = &client.sent()[..]
    else {
        panic!("the watch goes on");
    };
    assert_eq!(*from, Some(Revision::new(9)));
}

#[test]
fn who_waits_no_more_frees_the_place_and_tells_the_member() {
    let mut client = Client::new();
    let records = Call::Status;
    let wait = Duration::from_secs(60);
    let answered = client.ask(Body::Await(encode_to_vec(&records), wait));
    // The member may take that long, also on the next connection.
    client.now += wait;
    client.exchange.expire(client.now, "cut");
    client.sent();
    client.reconnect();
    assert_eq!(client.sent().len(), 1);
    client.exchange.on_dropped(FIRST_ID, Some(&mut client.out));
    drop(answered);
    assert_eq!(client.sent(), [ToMember::Close { id: FIRST_ID }]);
    assert_eq!(client.places.available_permits(), 1024);
    client.exchange.on_dropped(FIRST_ID, Some(&mut client.out));
    assert_eq!(client.sent(), []);
}

//! One client's connection.

use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::FuturesUnordered;
use synod_remote::wire::{
    FrameBuffer, FrameOutbox, NativeCall, NativeReply, OversizedFrameError, RESPONSE_BYTES_MAX,
    ToClient, ToMember, push_frame,
};
use synod_store::{ClusterChangeError, Error, batch};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::answer::{Answer, answer};
use crate::flow::{Flow, Part, Valve, messages};
use crate::shared::Shared;

/// Calls of one connection that may be under way: twice as many as our client makes. More are not
/// read, nor are others while so many bytes of requests wait for their answers.
const CALLS_MAX: usize = 2048;
const CALLS_BYTES_MAX: usize = 64 << 20;

/// Answers that are put into one message to the system: more at a time save nothing.
const DONE_MAX: usize = 256;

/// Watches, snapshots and readers who wait that one connection may have open.
const FLOWS_MAX: usize = 1 << 16;

/// The same where anyone may connect. Our client has a few requests open, and one call for each keyspace
/// that it watches.
const PUBLIC_WAITS_MAX: usize = 512;

/// Bytes of the calls that wait. More are refused and not left unread, so that a close is noticed.
const WAITS_BYTES_MAX: usize = 32 << 20;

/// How long a client may take nothing of what was sent, or say nothing: ours speaks every 2 seconds.
const STALL_MAX: Duration = Duration::from_secs(15);
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How long the last words have to leave.
const FAREWELL_TIME_MAX: Duration = Duration::from_secs(1);

/// Something that was waited for.
enum Done {
    Answered {
        id: u64,
        len: usize,
        answer: Answer,
    },
    /// A call was answered that may have waited for long.
    Awaited {
        id: u64,
        answer: Answer,
    },
    /// The client closed the flow.
    Closed,
    Flowed {
        id: u64,
        flow: Flow,
        credit: Arc<Semaphore>,
        part: Part,
    },
}

/// What a client has asked and not been told yet.
pub(crate) struct Connection {
    shared: Arc<Shared>,
    under_way: FuturesUnordered<Pin<Box<dyn Future<Output = Done> + Send>>>,
    calls: usize,
    calls_bytes: usize,
    flows: HashMap<u64, Valve>,
    /// Calls that wait for something. They don't count as under way: others go on beside them.
    waits: HashMap<u64, Wait>,
    waits_bytes: usize,
}

/// A call that waits. Dropping it ends the call.
struct Wait {
    abort: AbortHandle,
    len: usize,
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

impl Connection {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            under_way: FuturesUnordered::new(),
            calls: 0,
            calls_bytes: 0,
            flows: HashMap::new(),
            waits: HashMap::new(),
            waits_bytes: 0,
        }
    }

    /// Serves the client until one side has enough, and answers why.
    pub(crate) async fn run(
        mut self,
        stream: impl AsyncRead + AsyncWrite,
        mut inbox: FrameBuffer,
        cancelled: impl Future<Output = ()>,
    ) -> String {
        let (mut reader, writer) = tokio::io::split(stream);
        let outbox = FrameOutbox::default();
        let (mut sending, mut cancelled) =
            (pin!(outbox.run_writer(writer, STALL_MAX)), pin!(cancelled));
        let mut looks = tokio::time::interval(SILENCE_MAX / 3);
        let mut heard = Instant::now();
        // The client may have sent calls right behind its hello.
        let mut step = self.take_all(&mut inbox);
        while step.is_ok() {
            let is_full = outbox.is_full();
            let is_busy = self.calls >= CALLS_MAX || self.calls_bytes >= CALLS_BYTES_MAX;
            step = tokio::select! {
                // Sending first, so that what the last turn brought leaves at once. Answers come
                // before new calls, because they free what the calls take.
                biased;
                error = &mut sending => return error.to_string(),
                () = &mut cancelled => Err("the member is shutting down".into()),
                done = self.done(), if !is_full => {
                    outbox.put(|out| done.into_iter().for_each(|one| self.on_done(one, out)));
                    Ok(())
                }
                received = inbox.fill(&mut reader), if !is_full && !is_busy => {
                    heard = Instant::now();
                    received.map_err(|e| e.to_string()).and_then(|()| self.take_all(&mut inbox))
                }
                () = outbox.drained(), if is_full => Ok(()),
                _ = looks.tick() => match heard.elapsed() < SILENCE_MAX || is_busy || is_full {
                    true => Ok(()),
                    false => Err(format!("the client said nothing for {SILENCE_MAX:?}")),
                },
            };
        }
        let reason = step.expect_err("only an error ends it");
        let closing = ToClient::Closing { reason: reason.clone() };
        outbox.put(|out| push(out, &closing)).expect("it is short");
        let farewell = async {
            tokio::select! {
                _ = &mut sending => {}
                () = outbox.flushed() => {}
            }
            // What is left unread when a connection closes takes the last words with it.
            tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
        };
        let _ = tokio::time::timeout(FAREWELL_TIME_MAX, farewell).await;
        reason
    }

    /// Waits until something is done, and answers all that is: what was written to disk together leaves together.
    /// What the calls bring to the store is brought together, too. Cancel safe.
    async fn done(&mut self) -> Vec<Done> {
        poll_fn(|context| {
            let mut done = Vec::new();
            batch_requests(|| {
                while done.len() < DONE_MAX
                    && let Poll::Ready(Some(one)) = self.under_way.poll_next_unpin(context)
                {
                    done.push(one);
                }
            });
            if done.is_empty() { Poll::Pending } else { Poll::Ready(done) }
        })
        .await
    }

    /// Takes all messages that are here.
    fn take_all(&mut self, inbox: &mut FrameBuffer) -> Result<(), String> {
        while let Some(frame) = inbox.next_frame().map_err(|error| error.to_string())? {
            let len = frame.len();
            let message = synod_base::decode_all(frame)
                .map_err(|error| format!("a message can't be understood: {error}"))?;
            self.on_message(message, len)?;
        }
        Ok(())
    }

    fn on_message(&mut self, message: ToMember, len: usize) -> Result<(), String> {
        match message {
            ToMember::Call { id, call } if call.is_long_poll() => self.wait(id, call, len),
            ToMember::Call { id, call } => {
                self.calls += 1;
                self.calls_bytes += len;
                self.call(id, call, len);
            }
            ToMember::Close { id } => {
                self.flows.remove(&id);
                self.end_wait(id);
            }
            ToMember::Credit { id, parts } => {
                // A flow that ended by itself needs none.
                if self.flows.get(&id).is_some_and(|valve| !valve.open(parts)) {
                    return Err("more credit was given than there is use for".into());
                }
            }
        }
        Ok(())
    }

    fn call(&self, id: u64, call: NativeCall, len: usize) {
        let shared = Arc::clone(&self.shared);
        self.under_way.push(Box::pin(async move {
            let answer = answer(&shared, call).await;
            Done::Answered { id, len, answer }
        }));
    }

    /// Has a call answered that may take long.
    fn wait(&mut self, id: u64, call: NativeCall, len: usize) {
        // A client that uses an id twice loses the call it had there.
        self.end_wait(id);
        let (abort, registration) = AbortHandle::new_pair();
        let shared = Arc::clone(&self.shared);
        let has_room = self.has_room() && self.waits_bytes + len <= WAITS_BYTES_MAX;
        let call = has_room.then_some(call);
        let answered = async move {
            match call {
                Some(call) => answer(&shared, call).await,
                None => Answer { reply: Err(Error::Busy.into()), flow: None },
            }
        };
        let answered = Abortable::new(answered, registration);
        self.under_way.push(Box::pin(async move {
            answered.await.map_or(Done::Closed, |answer| Done::Awaited { id, answer })
        }));
        self.waits.insert(id, Wait { abort, len });
        self.waits_bytes += len;
    }

    /// Answers whether the call was waiting.
    fn end_wait(&mut self, id: u64) -> bool {
        self.waits.remove(&id).inspect(|wait| self.waits_bytes -= wait.len).is_some()
    }

    /// Whether the client may have one more flow, or wait once more.
    fn has_room(&self) -> bool {
        let max = self.shared.party.as_ref().map_or(FLOWS_MAX, |_| PUBLIC_WAITS_MAX);
        self.flows.len() + self.waits.len() < max
    }

    fn on_done(&mut self, done: Done, out: &mut Vec<u8>) {
        match done {
            Done::Answered { id, len, answer: Answer { reply, flow } } => {
                self.calls -= 1;
                self.calls_bytes -= len;
                let reply = match flow {
                    Some(flow) => self.start(id, flow).and(reply),
                    None => reply,
                };
                push_answer(out, id, reply);
            }
            Done::Awaited { id, answer } => {
                if self.end_wait(id) {
                    push_answer(out, id, answer.reply);
                }
            }
            Done::Closed => {}
            // It was closed when this part was on its way already.
            Done::Flowed { id, credit, .. } if !self.is_open(id, &credit) => {}
            Done::Flowed { id, flow, credit, part } => {
                let (messages, goes_on) = match part {
                    Part::Batch(batch) => (messages(id, batch), true),
                    Part::Bytes(bytes) => (vec![ToClient::Part { id, bytes }], true),
                    Part::End(error) => (vec![ToClient::Ended { id, error }], false),
                };
                for message in messages {
                    push(out, &message).expect("parts are cut to size");
                }
                match goes_on {
                    true => self.go_on(id, flow, credit),
                    false => drop(self.flows.remove(&id)),
                }
            }
        }
    }

    /// Waits for the next part of a flow.
    fn go_on(&mut self, id: u64, mut flow: Flow, credit: Arc<Semaphore>) {
        let (abort, registration) = AbortHandle::new_pair();
        let next = {
            let credit = Arc::clone(&credit);
            async move {
                let part = flow.next(&credit).await;
                Done::Flowed { id, flow, credit, part }
            }
        };
        let next = Abortable::new(next, registration);
        self.under_way.push(Box::pin(async move { next.await.unwrap_or(Done::Closed) }));
        self.flows.insert(id, Valve { credit, abort });
    }

    fn is_open(&self, id: u64, credit: &Arc<Semaphore>) -> bool {
        self.flows.get(&id).is_some_and(|valve| Arc::ptr_eq(&valve.credit, credit))
    }

    fn start(&mut self, id: u64, flow: Flow) -> Result<(), ClusterChangeError> {
        if !self.has_room() {
            return Err(Error::Busy.into());
        }
        // A client that uses an id twice loses the flow it had there.
        self.flows.remove(&id);
        let credit = Arc::new(Semaphore::new(0));
        self.go_on(id, flow, credit);
        Ok(())
    }
}

fn push_answer(out: &mut Vec<u8>, id: u64, answer: Result<NativeReply, ClusterChangeError>) {
    if let Err(OversizedFrameError { len }) = push(out, &ToClient::Response { id, result: answer })
    {
        let what = format!("answers of {len} bytes; ask for less at a time");
        let error = Error::Unsupported { feature: what.into() };
        let answer = ToClient::Response { id, result: Err(error.into()) };
        push(out, &answer).expect("it is short");
    }
}

fn push(out: &mut Vec<u8>, message: &ToClient) -> Result<(), OversizedFrameError> {
    push_frame(out, RESPONSE_BYTES_MAX, message)
}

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

use crate::dispatch::{NativeResponse, dispatch};
use crate::shared::NativeFrontState;
use crate::stream::{OutgoingStream, StreamHandle, StreamPart, split_batch};

/// Calls of one connection that may be under way: twice as many as our client makes. More are not
/// read, nor are others while so many bytes of requests wait for their answers.
const CALLS_MAX: usize = 2048;
const CALLS_BYTES_MAX: usize = 64 << 20;

/// Answers that are put into one message to the system: more at a time save nothing.
const COMPLETIONS_MAX: usize = 256;

/// Watches, snapshots and readers who wait that one connection may have open.
const STREAMS_MAX: usize = 1 << 16;

/// The same where anyone may connect. Our client has a few requests open, and one call for each keyspace
/// that it watches.
const PUBLIC_LONG_POLLS_MAX: usize = 512;

/// Bytes of the calls that wait. More are refused and not left unread, so that a close is noticed.
const LONG_POLL_BYTES_MAX: usize = 32 << 20;

/// How long a client may take nothing of what was sent, or say nothing: ours speaks every 2 seconds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the last words have to leave.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Something that was waited for.
enum CallCompletion {
    Call {
        id: u64,
        len: usize,
        response: NativeResponse,
    },
    /// A call was answered that may have waited for long.
    LongPoll {
        id: u64,
        response: NativeResponse,
    },
    /// The client closed the flow.
    Closed,
    StreamPart {
        id: u64,
        stream: OutgoingStream,
        credit: Arc<Semaphore>,
        part: StreamPart,
    },
}

/// What a client has asked and not been told yet.
pub(crate) struct NativeServerConnection {
    shared: Arc<NativeFrontState>,
    in_flight: FuturesUnordered<Pin<Box<dyn Future<Output = CallCompletion> + Send>>>,
    calls: usize,
    calls_bytes: usize,
    streams: HashMap<u64, StreamHandle>,
    /// Calls that wait for something. They don't count as under way: others go on beside them.
    long_polls: HashMap<u64, LongPollHandle>,
    long_poll_bytes: usize,
}

/// A call that waits. Dropping it ends the call.
struct LongPollHandle {
    abort: AbortHandle,
    len: usize,
}

impl Drop for LongPollHandle {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

impl NativeServerConnection {
    pub(crate) fn new(shared: Arc<NativeFrontState>) -> Self {
        Self {
            shared,
            in_flight: FuturesUnordered::new(),
            calls: 0,
            calls_bytes: 0,
            streams: HashMap::new(),
            long_polls: HashMap::new(),
            long_poll_bytes: 0,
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
            (pin!(outbox.run_writer(writer, WRITE_TIMEOUT)), pin!(cancelled));
        let mut ticks = tokio::time::interval(IDLE_TIMEOUT / 3);
        let mut last_received = Instant::now();
        // The client may have sent calls right behind its hello.
        let mut step = self.handle_frames(&mut inbox);
        while step.is_ok() {
            let is_full = outbox.is_full();
            let is_busy = self.calls >= CALLS_MAX || self.calls_bytes >= CALLS_BYTES_MAX;
            step = tokio::select! {
                // Sending first, so that what the last turn brought leaves at once. Answers come
                // before new calls, because they free what the calls take.
                biased;
                error = &mut sending => return error.to_string(),
                () = &mut cancelled => Err("the member is shutting down".into()),
                done = self.next_completions(), if !is_full => {
                    outbox.put(|out| done.into_iter().for_each(|completion| self.on_completion(completion, out)));
                    Ok(())
                }
                received = inbox.fill(&mut reader), if !is_full && !is_busy => {
                    last_received = Instant::now();
                    received.map_err(|e| e.to_string()).and_then(|()| self.handle_frames(&mut inbox))
                }
                () = outbox.drained(), if is_full => Ok(()),
                _ = ticks.tick() => match last_received.elapsed() < IDLE_TIMEOUT || is_busy || is_full {
                    true => Ok(()),
                    false => Err(format!("the client said nothing for {IDLE_TIMEOUT:?}")),
                },
            };
        }
        let reason = step.expect_err("only an error ends it");
        let closing = ToClient::Closing { reason: reason.clone() };
        outbox.put(|out| push(out, &closing)).expect("it is short");
        let close = async {
            tokio::select! {
                _ = &mut sending => {}
                () = outbox.flushed() => {}
            }
            // What is left unread when a connection closes takes the last words with it.
            tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
        };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, close).await;
        reason
    }

    /// Waits until something is done, and answers all that is: what was written to disk together leaves together.
    /// What the calls bring to the store is brought together, too. Cancel safe.
    async fn next_completions(&mut self) -> Vec<CallCompletion> {
        poll_fn(|context| {
            let mut done = Vec::new();
            batch_requests(|| {
                while done.len() < COMPLETIONS_MAX
                    && let Poll::Ready(Some(completion)) = self.in_flight.poll_next_unpin(context)
                {
                    done.push(completion);
                }
            });
            if done.is_empty() { Poll::Pending } else { Poll::Ready(done) }
        })
        .await
    }

    /// Takes all messages that are here.
    fn handle_frames(&mut self, inbox: &mut FrameBuffer) -> Result<(), String> {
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
            ToMember::Call { id, call } if call.is_long_poll() => {
                self.start_long_poll(id, call, len)
            }
            ToMember::Call { id, call } => {
                self.calls += 1;
                self.calls_bytes += len;
                self.start_call(id, call, len);
            }
            ToMember::Close { id } => {
                self.streams.remove(&id);
                self.remove_long_poll(id);
            }
            ToMember::Credit { id, parts } => {
                // A flow that ended by itself needs none.
                if self.streams.get(&id).is_some_and(|handle| !handle.add_credit(parts)) {
                    return Err("more credit was given than there is use for".into());
                }
            }
        }
        Ok(())
    }

    fn start_call(&self, id: u64, call: NativeCall, len: usize) {
        let shared = Arc::clone(&self.shared);
        self.in_flight.push(Box::pin(async move {
            let response = dispatch(&shared, call).await;
            CallCompletion::Call { id, len, response }
        }));
    }

    /// Has a call answered that may take long.
    fn start_long_poll(&mut self, id: u64, call: NativeCall, len: usize) {
        // A client that uses an id twice loses the call it had there.
        self.remove_long_poll(id);
        let (abort, registration) = AbortHandle::new_pair();
        let shared = Arc::clone(&self.shared);
        let has_capacity = self.has_capacity() && self.long_poll_bytes + len <= LONG_POLL_BYTES_MAX;
        let call = has_capacity.then_some(call);
        let future = async move {
            match call {
                Some(call) => dispatch(&shared, call).await,
                None => NativeResponse { reply: Err(Error::Busy.into()), stream: None },
            }
        };
        let future = Abortable::new(future, registration);
        self.in_flight.push(Box::pin(async move {
            future.await.map_or(CallCompletion::Closed, |response| CallCompletion::LongPoll {
                id,
                response,
            })
        }));
        self.long_polls.insert(id, LongPollHandle { abort, len });
        self.long_poll_bytes += len;
    }

    /// Answers whether the call was waiting.
    fn remove_long_poll(&mut self, id: u64) -> bool {
        self.long_polls.remove(&id).inspect(|wait| self.long_poll_bytes -= wait.len).is_some()
    }

    /// Whether the client may have one more flow, or wait once more.
    fn has_capacity(&self) -> bool {
        let max = self.shared.pbft.as_ref().map_or(STREAMS_MAX, |_| PUBLIC_LONG_POLLS_MAX);
        self.streams.len() + self.long_polls.len() < max
    }

    fn on_completion(&mut self, done: CallCompletion, out: &mut Vec<u8>) {
        match done {
            CallCompletion::Call { id, len, response: NativeResponse { reply, stream } } => {
                self.calls -= 1;
                self.calls_bytes -= len;
                let reply = match stream {
                    Some(stream) => self.start_stream(id, stream).and(reply),
                    None => reply,
                };
                push_response(out, id, reply);
            }
            CallCompletion::LongPoll { id, response } => {
                if self.remove_long_poll(id) {
                    push_response(out, id, response.reply);
                }
            }
            CallCompletion::Closed => {}
            // It was closed when this part was on its way already.
            CallCompletion::StreamPart { id, credit, .. } if !self.is_open(id, &credit) => {}
            CallCompletion::StreamPart { id, stream, credit, part } => {
                let (messages, continues) = match part {
                    StreamPart::Batch(batch) => (split_batch(id, batch), true),
                    StreamPart::Bytes(bytes) => (vec![ToClient::Part { id, bytes }], true),
                    StreamPart::End(error) => (vec![ToClient::Ended { id, error }], false),
                };
                for message in messages {
                    push(out, &message).expect("parts are cut to size");
                }
                match continues {
                    true => self.schedule_next_part(id, stream, credit),
                    false => drop(self.streams.remove(&id)),
                }
            }
        }
    }

    /// Waits for the next part of a flow.
    fn schedule_next_part(&mut self, id: u64, mut stream: OutgoingStream, credit: Arc<Semaphore>) {
        let (abort, registration) = AbortHandle::new_pair();
        let next = {
            let credit = Arc::clone(&credit);
            async move {
                let part = stream.next(&credit).await;
                CallCompletion::StreamPart { id, stream, credit, part }
            }
        };
        let next = Abortable::new(next, registration);
        self.in_flight.push(Box::pin(async move { next.await.unwrap_or(CallCompletion::Closed) }));
        self.streams.insert(id, StreamHandle { credit, abort });
    }

    fn is_open(&self, id: u64, credit: &Arc<Semaphore>) -> bool {
        self.streams.get(&id).is_some_and(|handle| Arc::ptr_eq(&handle.credit, credit))
    }

    fn start_stream(&mut self, id: u64, stream: OutgoingStream) -> Result<(), ClusterChangeError> {
        if !self.has_capacity() {
            return Err(Error::Busy.into());
        }
        // A client that uses an id twice loses the flow it had there.
        self.streams.remove(&id);
        let credit = Arc::new(Semaphore::new(0));
        self.schedule_next_part(id, stream, credit);
        Ok(())
    }
}

fn push_response(out: &mut Vec<u8>, id: u64, result: Result<NativeReply, ClusterChangeError>) {
    if let Err(OversizedFrameError { len }) = push(out, &ToClient::Response { id, result }) {
        let what = format!("answers of {len} bytes; ask for less at a time");
        let error = Error::Unsupported { feature: what.into() };
        let result = ToClient::Response { id, result: Err(error.into()) };
        push(out, &result).expect("it is short");
    }
}

fn push(out: &mut Vec<u8>, message: &ToClient) -> Result<(), OversizedFrameError> {
    push_frame(out, RESPONSE_BYTES_MAX, message)
}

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
use synod_store::{ClusterChangeError, Error, batch_requests};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::dispatch::{NativeResponse, dispatch};
use crate::state::NativeFrontState;
use crate::stream::{OutgoingStream, StreamHandle, StreamPart, split_batch};

/// Maximum number of in-flight calls per connection, twice the native client's limit. The
/// connection stops reading at this limit or at `CALLS_BYTES_MAX`.
const CALLS_MAX: usize = 2048;
const CALLS_BYTES_MAX: usize = 64 << 20;

/// Maximum number of responses per socket write. Larger batches save nothing.
const COMPLETIONS_MAX: usize = 256;

/// Maximum number of watches, snapshots and long polls per connection.
const STREAMS_MAX: usize = 1 << 16;

/// Replaces `STREAMS_MAX` on a PBFT member, whose port is unauthenticated. The PBFT client needs a
/// few requests, plus one call per watched keyspace.
const PUBLIC_LONG_POLLS_MAX: usize = 512;

/// Maximum total request size of a connection's long polls. Further ones fail with `Busy`: if the
/// connection stopped reading instead, it would not notice the client cancelling or disconnecting.
const LONG_POLL_BYTES_MAX: usize = 32 << 20;

/// The time a client may go without reading.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// The time a client may go without sending. The native client pings every 2 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The time allowed for delivering the `Closing` message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The output of one of a connection's in-flight futures.
enum CallCompletion {
    Call {
        id: u64,
        len: usize,
        response: NativeResponse,
    },
    LongPoll {
        id: u64,
        response: NativeResponse,
    },
    /// The client cancelled the stream or long poll.
    Cancelled,
    StreamPart {
        id: u64,
        stream: OutgoingStream,
        credit: Arc<Semaphore>,
        part: StreamPart,
    },
}

/// The in-flight calls and streams of one client.
pub(crate) struct NativeServerConnection {
    state: Arc<NativeFrontState>,
    in_flight: FuturesUnordered<Pin<Box<dyn Future<Output = CallCompletion> + Send>>>,
    call_count: usize,
    calls_bytes: usize,
    streams: HashMap<u64, StreamHandle>,
    /// Not counted in `call_count`, so that long polls do not block other calls.
    long_polls: HashMap<u64, LongPollHandle>,
    long_poll_bytes: usize,
}

/// Cancels a long poll on drop.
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
    pub(crate) fn new(state: Arc<NativeFrontState>) -> Self {
        Self {
            state,
            in_flight: FuturesUnordered::new(),
            call_count: 0,
            calls_bytes: 0,
            streams: HashMap::new(),
            long_polls: HashMap::new(),
            long_poll_bytes: 0,
        }
    }

    /// Serves the client until either side closes the connection. Returns the reason.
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
        // The client may have sent calls right after its hello.
        let mut step = self.handle_frames(&mut inbox);
        while step.is_ok() {
            let is_full = outbox.is_full();
            let is_busy = self.call_count >= CALLS_MAX || self.calls_bytes >= CALLS_BYTES_MAX;
            step = tokio::select! {
                // Poll the writer first, so that queued frames are sent immediately. Completions
                // come before new calls, because they free capacity.
                biased;
                error = &mut sending => return error.to_string(),
                () = &mut cancelled => Err("the member is shutting down".into()),
                completions = self.next_completions(), if !is_full => {
                    outbox.put(|out| completions.into_iter().for_each(|completion| self.on_completion(completion, out)));
                    Ok(())
                }
                received = inbox.fill(&mut reader), if !is_full && !is_busy => {
                    last_received = Instant::now();
                    received.map_err(|e| e.to_string()).and_then(|()| self.handle_frames(&mut inbox))
                }
                () = outbox.drained(), if is_full => Ok(()),
                _ = ticks.tick() => match last_received.elapsed() < IDLE_TIMEOUT || is_busy || is_full {
                    true => Ok(()),
                    false => Err(format!("the client sent nothing for {IDLE_TIMEOUT:?}")),
                },
            };
        }
        let reason = step.expect_err("the loop exits only on an error");
        let closing = ToClient::Closing { reason: reason.clone() };
        outbox.put(|out| push_message(out, &closing)).expect("the message fits in a frame");
        let close = async {
            tokio::select! {
                _ = &mut sending => {}
                () = outbox.flushed() => {}
            }
            // Drain the input: closing with unread data resets the connection, which can discard
            // the `Closing` message.
            tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
        };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, close).await;
        reason
    }

    /// Waits for a completion and returns all that are ready, so that writes committed together
    /// share one socket write. The calls' submissions to the store are batched too. Cancel safe.
    async fn next_completions(&mut self) -> Vec<CallCompletion> {
        poll_fn(|context| {
            let mut completions = Vec::new();
            batch_requests(|| {
                while completions.len() < COMPLETIONS_MAX
                    && let Poll::Ready(Some(completion)) = self.in_flight.poll_next_unpin(context)
                {
                    completions.push(completion);
                }
            });
            if completions.is_empty() { Poll::Pending } else { Poll::Ready(completions) }
        })
        .await
    }

    /// Handles all complete frames in the buffer.
    fn handle_frames(&mut self, inbox: &mut FrameBuffer) -> Result<(), String> {
        while let Some(frame) = inbox.next_frame().map_err(|error| error.to_string())? {
            let len = frame.len();
            let message = synod_base::decode_all(frame)
                .map_err(|error| format!("failed to decode a message: {error}"))?;
            self.on_message(message, len)?;
        }
        Ok(())
    }

    fn on_message(&mut self, message: ToMember, len: usize) -> Result<(), String> {
        match message {
            ToMember::Call { id, call } if call.is_long_poll() => {
                self.start_long_poll(id, call, len);
            }
            ToMember::Call { id, call } => {
                self.call_count += 1;
                self.calls_bytes += len;
                self.start_call(id, call, len);
            }
            ToMember::Close { id } => {
                self.streams.remove(&id);
                self.remove_long_poll(id);
            }
            ToMember::Credit { id, parts } => {
                // Ignore credit for a stream that has already ended.
                if self.streams.get(&id).is_some_and(|handle| !handle.add_credit(parts)) {
                    return Err("the client exceeded the stream credit limit".into());
                }
            }
        }
        Ok(())
    }

    fn start_call(&self, id: u64, call: NativeCall, len: usize) {
        let state = Arc::clone(&self.state);
        self.in_flight.push(Box::pin(async move {
            let response = dispatch(&state, call).await;
            CallCompletion::Call { id, len, response }
        }));
    }

    fn start_long_poll(&mut self, id: u64, call: NativeCall, len: usize) {
        // Reusing an id cancels the earlier call.
        self.remove_long_poll(id);
        let (abort, registration) = AbortHandle::new_pair();
        let state = Arc::clone(&self.state);
        let has_capacity = self.has_capacity() && self.long_poll_bytes + len <= LONG_POLL_BYTES_MAX;
        let call = has_capacity.then_some(call);
        let future = async move {
            match call {
                Some(call) => dispatch(&state, call).await,
                None => NativeResponse { reply: Err(Error::Busy.into()), stream: None },
            }
        };
        let future = Abortable::new(future, registration);
        self.in_flight.push(Box::pin(async move {
            future.await.map_or(CallCompletion::Cancelled, |response| CallCompletion::LongPoll {
                id,
                response,
            })
        }));
        self.long_polls.insert(id, LongPollHandle { abort, len });
        self.long_poll_bytes += len;
    }

    /// Cancels a long poll. Returns whether it existed.
    fn remove_long_poll(&mut self, id: u64) -> bool {
        self.long_polls
            .remove(&id)
            .inspect(|long_poll| self.long_poll_bytes -= long_poll.len)
            .is_some()
    }

    /// Returns whether the client may start another stream or long poll.
    fn has_capacity(&self) -> bool {
        let max = self.state.pbft.as_ref().map_or(STREAMS_MAX, |_| PUBLIC_LONG_POLLS_MAX);
        self.streams.len() + self.long_polls.len() < max
    }

    fn on_completion(&mut self, completion: CallCompletion, out: &mut Vec<u8>) {
        match completion {
            CallCompletion::Call { id, len, response: NativeResponse { reply, stream } } => {
                self.call_count -= 1;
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
            CallCompletion::Cancelled => {}
            // The stream was closed after this part had been produced.
            CallCompletion::StreamPart { id, credit, .. } if !self.is_open(id, &credit) => {}
            CallCompletion::StreamPart { id, stream, credit, part } => {
                let (messages, continues) = match part {
                    StreamPart::Batch(batch) => (split_batch(id, batch), true),
                    StreamPart::Bytes(bytes) => (vec![ToClient::Part { id, bytes }], true),
                    StreamPart::End(error) => (vec![ToClient::Ended { id, error }], false),
                };
                for message in messages {
                    push_message(out, &message).expect("parts fit in a frame");
                }
                match continues {
                    true => self.schedule_next_part(id, stream, credit),
                    false => drop(self.streams.remove(&id)),
                }
            }
        }
    }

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
        self.in_flight
            .push(Box::pin(async move { next.await.unwrap_or(CallCompletion::Cancelled) }));
        self.streams.insert(id, StreamHandle { credit, abort });
    }

    /// Returns whether the stream that owns `credit` is still open. The id alone is not enough,
    /// because the client may reuse it.
    fn is_open(&self, id: u64, credit: &Arc<Semaphore>) -> bool {
        self.streams.get(&id).is_some_and(|handle| Arc::ptr_eq(&handle.credit, credit))
    }

    fn start_stream(&mut self, id: u64, stream: OutgoingStream) -> Result<(), ClusterChangeError> {
        if !self.has_capacity() {
            return Err(Error::Busy.into());
        }
        // Reusing an id cancels the earlier stream.
        self.streams.remove(&id);
        let credit = Arc::new(Semaphore::new(0));
        self.schedule_next_part(id, stream, credit);
        Ok(())
    }
}

fn push_response(out: &mut Vec<u8>, id: u64, result: Result<NativeReply, ClusterChangeError>) {
    if let Err(OversizedFrameError { len }) = push_message(out, &ToClient::Response { id, result })
    {
        let feature = format!("responses of {len} bytes; read less at a time");
        let error = Error::Unsupported { feature: feature.into() };
        let result = ToClient::Response { id, result: Err(error.into()) };
        push_message(out, &result).expect("the message fits in a frame");
    }
}

fn push_message(out: &mut Vec<u8>, message: &ToClient) -> Result<(), OversizedFrameError> {
    push_frame(out, RESPONSE_BYTES_MAX, message)
}

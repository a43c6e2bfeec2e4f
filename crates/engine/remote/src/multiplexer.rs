//! Tracks a client's in-flight calls across connections, without doing I/O.
//!
//! Reads are simply retried. A write belongs to the client's session and keeps its sequence number,
//! so that the store applies it once however often it arrives. If a resent write fails with `Busy`
//! or `Unreachable`, an earlier attempt may still have succeeded. It is then retried until the
//! response is definitive, or until it times out with an unknown outcome. Cluster changes have no
//! session, so their outcome is unknown as soon as the connection is lost.

mod progress;
mod session;
mod stream;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use synod_base::Encode;
use synod_keyspace::{Command, CommandOutcome, Error as KeyspaceError, RequestOrigin};
use synod_store::{ClusterChangeError, Error};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::wire::{
    APPLY_TAG, NativeCall, NativeReply, REQUEST_BYTES_MAX, ToClient, ToMember, encode_call_header,
    push_frame_with,
};
use session::WriteSession;
pub(crate) use stream::{IncomingStream, QUEUE_CAPACITY};

/// The delay before retrying a call that failed temporarily.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The call id reserved for pings.
const PING_ID: u64 = 0;
const OPEN_SESSION_ID: u64 = 1;
/// The first id for ordinary calls.
pub(crate) const FIRST_ID: u64 = 2;

pub(crate) type NativeResult = Result<NativeReply, ClusterChangeError>;

/// A call submitted by a client handle.
#[derive(Debug)]
pub(crate) struct OutgoingCall {
    /// Unique for the lifetime of the client.
    pub(crate) id: u64,
    pub(crate) body: CallBody,
    pub(crate) result_tx: oneshot::Sender<NativeResult>,
    /// Counts against the concurrency limit until the call completes.
    pub(crate) permit: OwnedSemaphorePermit,
}

/// A call's payload and retry policy. The caller encodes payloads that may be large.
#[derive(Debug)]
pub(crate) enum CallBody {
    /// An idempotent call that the member may hold for up to the given duration.
    LongPoll(Vec<u8>, Duration),
    /// A call that must not be sent twice.
    AtMostOnce(Vec<u8>),
    /// A call that may be repeated.
    Idempotent(Vec<u8>),
    /// Starts a watch or snapshot stream.
    Stream(IncomingStream),
    /// A command, to be applied once.
    Write {
        command: Vec<u8>,
        /// `None` until the client's session assigns a sequence number.
        origin: Option<RequestOrigin>,
        /// `false` if the caller supplied the origin, and so handles session errors itself.
        is_own_session: bool,
    },
}

/// The calls, streams and write session of one client.
///
/// Methods append the frames to send to `out`, which is `None` while disconnected.
#[derive(Debug)]
pub(crate) struct Multiplexer {
    timeout: Duration,
    calls: BTreeMap<u64, InFlightCall>,
    streams: BTreeMap<u64, IncomingStream>,
    session: WriteSession,
    /// The ids of writes without a sequence number, because no session is open or its deduplication
    /// window is full.
    waiting_writes: VecDeque<u64>,
    /// Calls to retry on this connection, with their due times.
    retries: VecDeque<(Instant, u64)>,
    pong: Option<Pong>,
}

#[derive(Debug)]
struct InFlightCall {
    body: CallBody,
    result_tx: oneshot::Sender<NativeResult>,
    _permit: OwnedSemaphorePermit,
    /// The start of the timeout: the submission time, plus the wait of a long poll.
    timeout_start: Instant,
    attempts: u32,
}

/// The response to a ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pong {
    pub(crate) has_leader: bool,
}

/// The connection is still open but must be abandoned for the given reason.
#[derive(Debug)]
pub(crate) struct BadConnectionError(pub(crate) String);

impl Multiplexer {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            calls: BTreeMap::new(),
            streams: BTreeMap::new(),
            session: WriteSession::default(),
            waiting_writes: VecDeque::new(),
            retries: VecDeque::new(),
            pong: None,
        }
    }

    /// Registers a call, and sends it if there is a connection.
    pub(crate) fn submit(
        &mut self,
        now: Instant,
        request: OutgoingCall,
        out: Option<&mut Vec<u8>>,
    ) {
        let OutgoingCall { id, body, result_tx, permit } = request;
        let needs_sequence = matches!(body, CallBody::Write { origin: None, .. });
        let timeout_start = match &body {
            CallBody::LongPoll(_, wait) => now.checked_add(*wait).unwrap_or(now),
            _ => now,
        };
        self.calls.insert(
            id,
            InFlightCall { body, result_tx, _permit: permit, timeout_start, attempts: 0 },
        );
        if needs_sequence {
            self.waiting_writes.push_back(id);
        }
        match out {
            Some(out) if needs_sequence => self.send_waiting_writes(out),
            Some(out) => self.send(id, out),
            None => {}
        }
    }

    /// Sends all pending calls on a new connection.
    pub(crate) fn on_connected(&mut self, out: &mut Vec<u8>) {
        // Drop cancelled calls. A caller that cancels a sent write accepts an unknown outcome.
        let is_cancelled = |pending: &InFlightCall| pending.result_tx.is_closed();
        let ids: Vec<u64> = self.calls.keys().copied().collect();
        for id in ids {
            if is_cancelled(&self.calls[&id]) {
                self.remove_call(id);
            } else if !self.needs_sequence(id) {
                self.send(id, out);
            }
        }
        self.waiting_writes.retain(|id| self.calls.contains_key(id));
        let streams: Vec<u64> = self.streams.keys().copied().collect();
        streams.into_iter().for_each(|id| self.send(id, out));
        self.session.is_opening = false;
        self.send_waiting_writes(out);
    }

    /// Fails the calls and streams that cannot be resumed on another connection.
    pub(crate) fn on_disconnected(&mut self, reason: &str) {
        self.retries.clear();
        self.pong = None;
        let lost = |pending: &InFlightCall| {
            matches!(pending.body, CallBody::AtMostOnce(_)) && pending.attempts > 0
        };
        let lost: Vec<u64> =
            self.calls.iter().filter(|(_, call)| lost(call)).map(|(id, _)| *id).collect();
        for id in lost {
            self.complete(id, Err(unknown_outcome(reason).into()));
        }
        let broken: Vec<u64> = self
            .streams
            .iter_mut()
            .filter_map(|(id, stream)| (!stream.on_disconnected()).then_some(*id))
            .collect();
        for id in broken {
            self.streams.remove(&id).expect("checked above").fail(unknown_outcome(reason));
        }
    }

    /// Fails the calls that timed out while disconnected. `reason` is the last connection error.
    pub(crate) fn expire(&mut self, now: Instant, reason: &str) {
        let is_due =
            |call: &InFlightCall| now.saturating_duration_since(call.timeout_start) >= self.timeout;
        let due: Vec<u64> =
            self.calls.iter().filter(|(_, call)| is_due(call)).map(|(id, _)| *id).collect();
        for id in due {
            let call = &self.calls[&id];
            let error = match call.body {
                CallBody::Write { .. } if call.attempts > 0 => unknown_outcome(reason),
                _ => Error::Unreachable { reason: reason.into() },
            };
            self.complete(id, Err(error.into()));
        }
    }

    /// Handles a message from the member.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        message: ToClient,
        out: &mut Vec<u8>,
    ) -> Result<(), BadConnectionError> {
        match message {
            ToClient::Response { id: PING_ID, result } => self.on_pong(result),
            ToClient::Response { id: OPEN_SESSION_ID, result } => self.on_session(result, out),
            ToClient::Response { id, result } => self.on_response(now, id, result, out),
            // Ignore late messages for a closed stream.
            ToClient::Events { id, events, revision } => self
                .streams
                .get_mut(&id)
                .map_or(Ok(()), |stream| stream.on_events(events, revision)),
            ToClient::Part { id, bytes } => {
                self.streams.get_mut(&id).map_or(Ok(()), |stream| stream.on_part(bytes))
            }
            ToClient::Closing { reason }
            | ToClient::Ended { error: Some(Error::Stopped { reason }), .. } => {
                Err(BadConnectionError(reason))
            }
            ToClient::Ended { id, error } => {
                let stream = self.streams.remove(&id);
                stream.into_iter().zip(error).for_each(|(stream, error)| stream.fail(error));
                Ok(())
            }
        }
    }

    /// Sends a status call to check that the member is alive and has a leader.
    pub(crate) fn ping(&mut self, out: &mut Vec<u8>) {
        self.pong = None;
        push_call(PING_ID, out, |out| NativeCall::Status.encode(out));
    }

    /// Returns the response to the last ping, if it has arrived.
    pub(crate) fn pong(&self) -> Option<Pong> {
        self.pong
    }

    /// Resends the calls whose retry is due.
    pub(crate) fn retry(&mut self, now: Instant, out: &mut Vec<u8>) {
        while self.retries.front().is_some_and(|(due, _)| *due <= now) {
            let (_, id) = self.retries.pop_front().expect("checked above");
            self.send(id, out);
        }
    }

    /// Returns the time at which [`retry`](Self::retry) is next due.
    pub(crate) fn next_retry(&self) -> Option<Instant> {
        self.retries.front().map(|(due, _)| *due)
    }

    /// Grants credit after a stream's reader has consumed a part.
    pub(crate) fn on_consumed(&mut self, id: u64, out: Option<&mut Vec<u8>>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let parts = stream.on_consumed();
        if let (1.., Some(out)) = (parts, out) {
            push_message(out, &ToMember::Credit { id, parts });
        }
    }

    /// Cancels a stream or call whose receiver was dropped.
    pub(crate) fn on_dropped(&mut self, id: u64, out: Option<&mut Vec<u8>>) {
        let was_open = self.streams.remove(&id).is_some() || self.remove_call(id).is_some();
        if let (true, Some(out)) = (was_open, out) {
            push_message(out, &ToMember::Close { id });
        }
    }

    fn needs_sequence(&self, id: u64) -> bool {
        matches!(self.calls[&id].body, CallBody::Write { origin: None, .. })
    }

    /// Sends a pending call or a stream's resume call. Does nothing if `id` has finished.
    fn send(&mut self, id: u64, out: &mut Vec<u8>) {
        if let Some(stream) = self.streams.get(&id) {
            return push_call(id, out, |out| stream.call().encode(out));
        }
        let Some(pending) = self.calls.get_mut(&id) else { return };
        pending.attempts += 1;
        push_call(id, out, |out| match &pending.body {
            CallBody::LongPoll(call, _)
            | CallBody::AtMostOnce(call)
            | CallBody::Idempotent(call) => {
                out.extend_from_slice(call);
            }
            CallBody::Stream(stream) => stream.call().encode(out),
            CallBody::Write { command, origin, .. } => {
                out.push(APPLY_TAG);
                origin
                    .as_ref()
                    .expect("a write has a sequence number before it is sent")
                    .encode(out);
                out.extend_from_slice(command);
            }
        });
    }

    /// Assigns sequence numbers to waiting writes and sends them, as far as the window allows.
    /// Opens a session first if needed.
    fn send_waiting_writes(&mut self, out: &mut Vec<u8>) {
        if !self.session.is_open() {
            if !self.waiting_writes.is_empty() && !self.session.is_opening {
                self.session.is_opening = true;
                let open = NativeCall::Apply(RequestOrigin::default(), Command::SessionOpen);
                push_call(OPEN_SESSION_ID, out, |out| open.encode(out));
            }
            return;
        }
        while let Some(id) = self.waiting_writes.front().copied() {
            if let Some(InFlightCall { body: CallBody::Write { origin, .. }, .. }) =
                self.calls.get_mut(&id)
            {
                let Some(allocated_origin) = self.session.allocate() else { return };
                *origin = Some(allocated_origin);
                self.send(id, out);
            }
            self.waiting_writes.pop_front();
        }
    }

    fn on_pong(&mut self, result: NativeResult) -> Result<(), BadConnectionError> {
        match result {
            Ok(NativeReply::Status(status)) => {
                self.pong = Some(Pong { has_leader: status.leader.is_some() });
                Ok(())
            }
            // The member is alive but overloaded.
            Err(ClusterChangeError::Store(Error::Busy)) => {
                self.pong = Some(Pong { has_leader: true });
                Ok(())
            }
            other => Err(BadConnectionError(format!("status check failed: {other:?}"))),
        }
    }

    /// Handles the response to opening a session, and sends or fails the waiting writes.
    fn on_session(
        &mut self,
        result: NativeResult,
        out: &mut Vec<u8>,
    ) -> Result<(), BadConnectionError> {
        self.session.is_opening = false;
        let error = match result {
            Ok(NativeReply::Applied(CommandOutcome::SessionOpened(client))) => {
                self.session.open(client);
                self.send_waiting_writes(out);
                return Ok(());
            }
            Err(ClusterChangeError::Store(Error::Stopped { reason })) => {
                return Err(BadConnectionError(reason));
            }
            Err(ClusterChangeError::Store(
                error @ (Error::Rejected(_) | Error::Unsupported { .. }),
            )) => error,
            // Report `Busy`, since the waiting writes were never sent and are safe to retry. If the
            // session was opened despite the error, it expires on its own.
            _ => Error::Busy,
        };
        for id in std::mem::take(&mut self.waiting_writes) {
            self.complete(id, Err(error.clone().into()));
        }
        Ok(())
    }

    fn on_response(
        &mut self,
        now: Instant,
        id: u64,
        result: NativeResult,
        out: &mut Vec<u8>,
    ) -> Result<(), BadConnectionError> {
        if self.streams.contains_key(&id) {
            return self.on_resumed(now, id, result, out);
        }
        let Some(pending) = self.calls.get(&id) else { return Ok(()) };
        match (&pending.body, result) {
            (
                CallBody::LongPoll(..)
                | CallBody::Idempotent(_)
                | CallBody::Stream(_)
                | CallBody::Write { .. },
                Err(error),
            ) if has_stopped(&error) => Err(BadConnectionError(error.to_string())),
            (CallBody::Stream(_), Ok(reply)) => self.on_stream_started(id, reply, out),
            (CallBody::Write { .. }, Err(ClusterChangeError::Store(error))) => {
                self.on_write_failed(now, id, error, out);
                Ok(())
            }
            (_, result) => {
                self.complete(id, result);
                self.send_waiting_writes(out);
                Ok(())
            }
        }
    }

    fn on_stream_started(
        &mut self,
        id: u64,
        reply: NativeReply,
        out: &mut Vec<u8>,
    ) -> Result<(), BadConnectionError> {
        let pending = self.calls.remove(&id).expect("the caller checked the id");
        let CallBody::Stream(mut stream) = pending.body else {
            unreachable!("the call starts a stream")
        };
        let start = if let NativeReply::Watching(start) = reply { Some(start) } else { None };
        let parts = stream.on_started(start);
        if pending.result_tx.send(Ok(reply)).is_err() {
            push_message(out, &ToMember::Close { id });
            return Ok(());
        }
        push_message(out, &ToMember::Credit { id, parts });
        self.streams.insert(id, stream);
        Ok(())
    }

    /// Handles the response to resuming a watch.
    fn on_resumed(
        &mut self,
        now: Instant,
        id: u64,
        result: NativeResult,
        out: &mut Vec<u8>,
    ) -> Result<(), BadConnectionError> {
        let stream = self.streams.get_mut(&id).expect("the caller checked the id");
        match result {
            Ok(NativeReply::Watching(start)) => match stream.on_resumed(start) {
                Some(parts) => push_message(out, &ToMember::Credit { id, parts }),
                None => {
                    return Err(BadConnectionError(format!(
                        "the watch resumed at revision {start}, which would skip events"
                    )));
                }
            },
            Ok(other) => {
                return Err(BadConnectionError(format!(
                    "unexpected response to a watch: {other:?}"
                )));
            }
            Err(error) if has_stopped(&error) => return Err(BadConnectionError(error.to_string())),
            Err(ClusterChangeError::Store(
                error @ (Error::Rejected(_) | Error::Unsupported { .. }),
            )) => {
                self.streams.remove(&id).expect("checked above").fail(error);
            }
            Err(_) => self.retries.push_back((now + RETRY_DELAY, id)),
        }
        Ok(())
    }

    /// Retries or fails a write whose latest attempt returned an error.
    fn on_write_failed(&mut self, now: Instant, id: u64, error: Error, out: &mut Vec<u8>) {
        let timeout = self.timeout;
        let pending = self.calls.get_mut(&id).expect("the caller checked the id");
        let CallBody::Write { origin, is_own_session, .. } = &mut pending.body else {
            unreachable!("it is a write")
        };
        let was_sent_before = pending.attempts > 1;
        let has_time_left = now.saturating_duration_since(pending.timeout_start) < timeout;
        let final_error = match error {
            Error::Rejected(KeyspaceError::SessionExpired { client }) if *is_own_session => {
                self.session.close(client);
                if !was_sent_before {
                    // The only attempt had no effect, so the write can be retried in a new session.
                    (*origin, pending.attempts) = (None, 0);
                    self.waiting_writes.push_back(id);
                    return self.send_waiting_writes(out);
                }
                unknown_outcome("the session expired before the response arrived")
            }
            Error::Rejected(KeyspaceError::ResponseEvicted { .. }) if *is_own_session => {
                unknown_outcome("the write was applied, but its response is no longer available")
            }
            Error::Busy | Error::Unreachable { .. } if !was_sent_before => error,
            Error::Busy | Error::Unreachable { .. } | Error::Unknown { .. } if has_time_left => {
                return self.retries.push_back((now + RETRY_DELAY, id));
            }
            Error::Busy | Error::Unreachable { .. } => {
                unknown_outcome("the connection was lost, and the store has been busy since")
            }
            other => other,
        };
        self.complete(id, Err(final_error.into()));
        self.send_waiting_writes(out);
    }

    fn complete(&mut self, id: u64, result: NativeResult) {
        if let Some(pending) = self.remove_call(id) {
            // The caller may have cancelled.
            let _ = pending.result_tx.send(result);
        }
    }

    /// Removes a call and releases its sequence number.
    fn remove_call(&mut self, id: u64) -> Option<InFlightCall> {
        let pending = self.calls.remove(&id)?;
        if let CallBody::Write { origin: Some(origin), .. } = &pending.body {
            self.session.release(origin);
        }
        Some(pending)
    }
}

fn has_stopped(error: &ClusterChangeError) -> bool {
    matches!(error, ClusterChangeError::Store(Error::Stopped { .. }))
}

fn unknown_outcome(reason: &str) -> Error {
    Error::Unknown { reason: reason.into() }
}

fn push_message(out: &mut Vec<u8>, message: &ToMember) {
    push_frame_with(out, REQUEST_BYTES_MAX, |out| message.encode(out))
        .expect("the message fits in a frame");
}

fn push_call(id: u64, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let frame = |out: &mut Vec<u8>| {
        encode_call_header(id, out);
        write(out);
    };
    push_frame_with(out, REQUEST_BYTES_MAX, frame).expect("the length was checked on submission");
}

#[cfg(test)]
mod tests;

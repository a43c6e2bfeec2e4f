//! What a client has asked and not been told yet, as a value: what to send on a connection, what to
//! send again on the next one, and what to tell whom.
//!
//! Reads are simply repeated. A write belongs to the client's session in the log and keeps its number,
//! so that the group does it once however often it arrives. A write that was sent before and is now
//! answered with "not done" may have been done the first time: it is asked again, until the answer
//! speaks for all times, or patience ends and the outcome is unknown. Changes of the cluster have no
//! session; after a lost connection their outcome is unknown at once.

mod progress;
mod session;
mod stream;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use synod_base::Encode;
use synod_keyspace::{Command, CommandOutcome, Error as Refusal, RequestOrigin};
use synod_store::{ClusterChangeError, Error};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::wire::{
    APPLY_TAG, NativeCall, NativeReply, REQUEST_BYTES_MAX, ToClient, ToMember, encode_call_header,
    push_frame_with,
};
use session::WriteSession;
pub(crate) use stream::{IncomingStream, QUEUE_CAPACITY};

/// The pause before something is asked again that the member could not do now.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The id of the call that asks whether the member is still there.
const PING_ID: u64 = 0;
/// The id of the call that opens the session.
const OPEN_SESSION_ID: u64 = 1;
/// The first id for calls of others.
pub(crate) const FIRST_ID: u64 = 2;

/// What a caller is told.
pub(crate) type NativeResult = Result<NativeReply, ClusterChangeError>;

/// Something for a member.
#[derive(Debug)]
pub(crate) struct OutgoingCall {
    /// Used for nothing else.
    pub(crate) id: u64,
    pub(crate) body: CallBody,
    pub(crate) result_tx: oneshot::Sender<NativeResult>,
    /// The room that it takes up until it is answered.
    pub(crate) permit: OwnedSemaphorePermit,
}

/// What is asked. Long things are encoded by who asks.
#[derive(Debug)]
pub(crate) enum CallBody {
    /// A call that may be repeated. The member may take so long to answer: it waits for something.
    LongPoll(Vec<u8>, Duration),
    /// A call that must not be sent twice.
    AtMostOnce(Vec<u8>),
    /// A call that may be repeated.
    Idempotent(Vec<u8>),
    /// Starts a flow of parts.
    Stream(IncomingStream),
    /// A command, to be applied once.
    Write {
        command: Vec<u8>,
        /// None until the client's own session has a number for it.
        origin: Option<RequestOrigin>,
        /// Whether the origin is that of the client's own session.
        is_own_session: bool,
    },
}

/// Calls, flows and the session of one client.
#[derive(Debug)]
pub(crate) struct Multiplexer {
    timeout: Duration,
    calls: BTreeMap<u64, InFlightCall>,
    streams: BTreeMap<u64, IncomingStream>,
    session: WriteSession,
    /// Writes that wait for the session, or for room in its window.
    waiting: VecDeque<u64>,
    /// What is to be asked again on this connection, and when.
    retries: VecDeque<(Instant, u64)>,
    pong: Option<Pong>,
}

#[derive(Debug)]
struct InFlightCall {
    body: CallBody,
    result_tx: oneshot::Sender<NativeResult>,
    _permit: OwnedSemaphorePermit,
    /// When its answer was due: at once, but for what waits.
    since: Instant,
    /// How often it was sent.
    attempts: u32,
}

/// The answer to a ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pong {
    pub(crate) has_leader: bool,
}

/// Why a connection is of no more use, although it stands.
#[derive(Debug)]
pub(crate) struct BadConnectionError(pub(crate) String);

impl Multiplexer {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            calls: BTreeMap::new(),
            streams: BTreeMap::new(),
            session: WriteSession::default(),
            waiting: VecDeque::new(),
            retries: VecDeque::new(),
            pong: None,
        }
    }

    /// Takes something to ask, and sends it if there is a connection.
    pub(crate) fn submit(
        &mut self,
        now: Instant,
        request: OutgoingCall,
        out: Option<&mut Vec<u8>>,
    ) {
        let OutgoingCall { id, body, result_tx, permit } = request;
        let needs_sequence = matches!(body, CallBody::Write { origin: None, .. });
        let since = match &body {
            CallBody::LongPoll(_, wait) => now.checked_add(*wait).unwrap_or(now),
            _ => now,
        };
        self.calls
            .insert(id, InFlightCall { body, result_tx, _permit: permit, since, attempts: 0 });
        if needs_sequence {
            self.waiting.push_back(id);
        }
        match out {
            Some(out) if needs_sequence => self.send_waiting(out),
            Some(out) => self.send(id, out),
            None => {}
        }
    }

    /// There is a new connection: everything that is not answered is sent on it.
    pub(crate) fn on_connected(&mut self, out: &mut Vec<u8>) {
        // Nobody waits for these any more. Of a write that was sent they have accepted not to know.
        let is_cancelled = |pending: &InFlightCall| pending.result_tx.is_closed();
        let ids: Vec<u64> = self.calls.keys().copied().collect();
        for id in ids {
            if is_cancelled(&self.calls[&id]) {
                self.finish(id);
            } else if !self.needs_sequence(id) {
                self.send(id, out);
            }
        }
        self.waiting.retain(|id| self.calls.contains_key(id));
        let streams: Vec<u64> = self.streams.keys().copied().collect();
        streams.into_iter().for_each(|id| self.send(id, out));
        self.session.is_opening = false;
        self.send_waiting(out);
    }

    /// The connection is gone. What can't be asked again gets its answer.
    pub(crate) fn on_disconnected(&mut self, reason: &str) {
        self.retries.clear();
        self.pong = None;
        let lost = |pending: &InFlightCall| {
            matches!(pending.body, CallBody::AtMostOnce(_)) && pending.attempts > 0
        };
        let lost: Vec<u64> =
            self.calls.iter().filter(|(_, call)| lost(call)).map(|(id, _)| *id).collect();
        for id in lost {
            self.complete(id, Err(unknown(reason).into()));
        }
        let broken: Vec<u64> = self
            .streams
            .iter_mut()
            .filter_map(|(id, stream)| (!stream.on_disconnected()).then_some(*id))
            .collect();
        for id in broken {
            self.streams.remove(&id).expect("just seen").fail(unknown(reason));
        }
    }

    /// Tells those who have waited for too long that there is no connection, and `why`.
    pub(crate) fn expire(&mut self, now: Instant, reason: &str) {
        let is_due =
            |call: &InFlightCall| now.saturating_duration_since(call.since) >= self.timeout;
        let due: Vec<u64> =
            self.calls.iter().filter(|(_, call)| is_due(call)).map(|(id, _)| *id).collect();
        for id in due {
            let call = &self.calls[&id];
            let error = match call.body {
                CallBody::Write { .. } if call.attempts > 0 => unknown(reason),
                _ => Error::Unreachable { reason: reason.into() },
            };
            self.complete(id, Err(error.into()));
        }
    }

    /// Takes what the member says.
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
            // What comes for a flow that was closed meanwhile is late.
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

    /// Asks whether the member is there and knows a leader.
    pub(crate) fn ping(&mut self, out: &mut Vec<u8>) {
        self.pong = None;
        push_call(PING_ID, out, |out| NativeCall::Status.encode(out));
    }

    /// The answer to the last ping, if it has come.
    pub(crate) fn pong(&self) -> Option<Pong> {
        self.pong
    }

    /// Asks again what is due.
    pub(crate) fn retry(&mut self, now: Instant, out: &mut Vec<u8>) {
        while self.retries.front().is_some_and(|(due, _)| *due <= now) {
            let (_, id) = self.retries.pop_front().expect("just seen");
            self.send(id, out);
        }
    }

    /// When [`retry`](Self::retry) has something to do.
    pub(crate) fn next_retry(&self) -> Option<Instant> {
        self.retries.front().map(|(due, _)| *due)
    }

    /// The reader of a flow took a part.
    pub(crate) fn on_consumed(&mut self, id: u64, out: Option<&mut Vec<u8>>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let parts = stream.on_consumed();
        if let (1.., Some(out)) = (parts, out) {
            push_message(out, &ToMember::Credit { id, parts });
        }
    }

    /// The reader of a flow is gone, or who waited for an answer.
    pub(crate) fn on_dropped(&mut self, id: u64, out: Option<&mut Vec<u8>>) {
        let was_open = self.streams.remove(&id).is_some() || self.finish(id).is_some();
        if let (true, Some(out)) = (was_open, out) {
            push_message(out, &ToMember::Close { id });
        }
    }

    fn needs_sequence(&self, id: u64) -> bool {
        matches!(self.calls[&id].body, CallBody::Write { origin: None, .. })
    }

    /// Sends a call or the call of a flow, if it is still wanted.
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
                origin.as_ref().expect("writes are sent with a number").encode(out);
                out.extend_from_slice(command);
            }
        });
    }

    /// Gives numbers to the writes that wait for one, as far as there are any.
    fn send_waiting(&mut self, out: &mut Vec<u8>) {
        if !self.session.is_open() {
            if !self.waiting.is_empty() && !self.session.is_opening {
                self.session.is_opening = true;
                let open = NativeCall::Apply(RequestOrigin::default(), Command::SessionOpen);
                push_call(OPEN_SESSION_ID, out, |out| open.encode(out));
            }
            return;
        }
        while let Some(id) = self.waiting.front().copied() {
            if let Some(InFlightCall { body: CallBody::Write { origin, .. }, .. }) =
                self.calls.get_mut(&id)
            {
                let Some(number) = self.session.allocate() else { return };
                *origin = Some(number);
                self.send(id, out);
            }
            self.waiting.pop_front();
        }
    }

    fn on_pong(&mut self, result: NativeResult) -> Result<(), BadConnectionError> {
        match result {
            Ok(NativeReply::Status(status)) => {
                self.pong = Some(Pong { has_leader: status.leader.is_some() });
                Ok(())
            }
            // It is there, but has too much to do to say more.
            Err(ClusterChangeError::Store(Error::Busy)) => {
                self.pong = Some(Pong { has_leader: true });
                Ok(())
            }
            other => Err(BadConnectionError(format!("it can't say how it stands: {other:?}"))),
        }
    }

    /// A session was opened, or not; then those who wait for it are told.
    fn on_session(
        &mut self,
        result: NativeResult,
        out: &mut Vec<u8>,
    ) -> Result<(), BadConnectionError> {
        self.session.is_opening = false;
        let error = match result {
            Ok(NativeReply::Applied(CommandOutcome::SessionOpened(client))) => {
                self.session.open(client);
                self.send_waiting(out);
                return Ok(());
            }
            Err(ClusterChangeError::Store(Error::Stopped { reason })) => {
                return Err(BadConnectionError(reason));
            }
            Err(ClusterChangeError::Store(
                error @ (Error::Rejected(_) | Error::Unsupported { .. }),
            )) => error,
            // One that was opened without our knowing ends by itself.
            _ => Error::Busy,
        };
        for id in std::mem::take(&mut self.waiting) {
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
            (CallBody::Stream(_), Ok(reply)) => self.on_started(id, reply, out),
            (CallBody::Write { .. }, Err(ClusterChangeError::Store(error))) => {
                self.on_write_failed(now, id, error, out);
                Ok(())
            }
            (_, result) => {
                self.complete(id, result);
                self.send_waiting(out);
                Ok(())
            }
        }
    }

    fn on_started(
        &mut self,
        id: u64,
        reply: NativeReply,
        out: &mut Vec<u8>,
    ) -> Result<(), BadConnectionError> {
        let pending = self.calls.remove(&id).expect("it was just answered");
        let CallBody::Stream(mut stream) = pending.body else { unreachable!("it starts a flow") };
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

    /// A flow that was cut goes on, or does not.
    fn on_resumed(
        &mut self,
        now: Instant,
        id: u64,
        result: NativeResult,
        out: &mut Vec<u8>,
    ) -> Result<(), BadConnectionError> {
        let stream = self.streams.get_mut(&id).expect("it was just answered");
        match result {
            Ok(NativeReply::Watching(start)) => match stream.on_resumed(start) {
                Some(parts) => push_message(out, &ToMember::Credit { id, parts }),
                None => {
                    return Err(BadConnectionError(format!(
                        "it takes up a watch as late as at {start}"
                    )));
                }
            },
            Ok(other) => {
                return Err(BadConnectionError(format!("it answers a watch with {other:?}")));
            }
            Err(error) if has_stopped(&error) => return Err(BadConnectionError(error.to_string())),
            Err(ClusterChangeError::Store(
                error @ (Error::Rejected(_) | Error::Unsupported { .. }),
            )) => {
                self.streams.remove(&id).expect("just seen").fail(error);
            }
            Err(_) => self.retries.push_back((now + RETRY_DELAY, id)),
        }
        Ok(())
    }

    /// A write was refused, or not done this time.
    fn on_write_failed(&mut self, now: Instant, id: u64, error: Error, out: &mut Vec<u8>) {
        let timeout = self.timeout;
        let pending = self.calls.get_mut(&id).expect("it was just answered");
        let CallBody::Write { origin, is_own_session, .. } = &mut pending.body else {
            unreachable!("it is a write")
        };
        let was_sent_before = pending.attempts > 1;
        let has_time_left = now.saturating_duration_since(pending.since) < timeout;
        let final_error = match error {
            Error::Rejected(Refusal::SessionExpired { client }) if *is_own_session => {
                self.session.close(client);
                if !was_sent_before {
                    // Only this entry knew of it, and did nothing.
                    (*origin, pending.attempts) = (None, 0);
                    self.waiting.push_back(id);
                    return self.send_waiting(out);
                }
                unknown("the session ended before the answer came")
            }
            Error::Rejected(Refusal::ResponseEvicted { .. }) if *is_own_session => {
                unknown("it was done, but its answer is forgotten")
            }
            Error::Busy | Error::Unreachable { .. } if !was_sent_before => error,
            Error::Busy | Error::Unreachable { .. } | Error::Unknown { .. } if has_time_left => {
                return self.retries.push_back((now + RETRY_DELAY, id));
            }
            Error::Busy | Error::Unreachable { .. } => {
                unknown("the connection was lost, and the store is busy since")
            }
            other => other,
        };
        self.complete(id, Err(final_error.into()));
        self.send_waiting(out);
    }

    fn complete(&mut self, id: u64, result: NativeResult) {
        if let Some(pending) = self.finish(id) {
            // Who has gone away needs no answer.
            let _ = pending.result_tx.send(result);
        }
    }

    /// Forgets a call, and frees its number.
    fn finish(&mut self, id: u64) -> Option<InFlightCall> {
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

fn unknown(reason: &str) -> Error {
    Error::Unknown { reason: reason.into() }
}

fn push_message(out: &mut Vec<u8>, message: &ToMember) {
    push_frame_with(out, REQUEST_BYTES_MAX, |out| message.encode(out)).expect("it is short");
}

fn push_call(id: u64, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let frame = |out: &mut Vec<u8>| {
        encode_call_header(id, out);
        write(out);
    };
    push_frame_with(out, REQUEST_BYTES_MAX, frame).expect("its length was checked when it came");
}

#[cfg(test)]
mod tests;

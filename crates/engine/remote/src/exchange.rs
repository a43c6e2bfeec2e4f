//! What a client has asked and not been told yet, as a value: what to send on a connection, what to
//! send again on the next one, and what to tell whom.
//!
//! Reads are simply repeated. A write belongs to the client's session in the log and keeps its number,
//! so that the group does it once however often it arrives. A write that was sent before and is now
//! answered with "not done" may have been done the first time: it is asked again, until the answer
//! speaks for all times, or patience ends and the outcome is unknown. Changes of the cluster have no
//! session; after a lost connection their outcome is unknown at once.

mod course;
mod flow;
mod session;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use synod_base::Encode;
use synod_keyspace::{Command, CommandOutcome, Error as Refusal, RequestOrigin};
use synod_store::{ChangeError, Error};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::wire::{
    APPLY, Call, REQUEST_BYTES_MAX, Reply, ToClient, ToMember, encode_call_head, push_frame_with,
};
pub(crate) use flow::{Flow, ROOM};
use session::Session;

/// The pause before something is asked again that the member could not do now.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The id of the call that asks whether the member is still there.
const PING: u64 = 0;
/// The id of the call that opens the session.
const OPEN: u64 = 1;
/// The first id for calls of others.
pub(crate) const FIRST_ID: u64 = 2;

/// What a caller is told.
pub(crate) type Answer = Result<Reply, ChangeError>;

/// Something for a member.
#[derive(Debug)]
pub(crate) struct Ask {
    /// Used for nothing else.
    pub(crate) id: u64,
    pub(crate) body: Body,
    pub(crate) answer: oneshot::Sender<Answer>,
    /// The room that it takes up until it is answered.
    pub(crate) place: OwnedSemaphorePermit,
}

/// What is asked. Long things are encoded by who asks.
#[derive(Debug)]
pub(crate) enum Body {
    /// A call that may be repeated. The member may take so long to answer: it waits for something.
    Await(Vec<u8>, Duration),
    /// A call that must not be sent twice.
    Once(Vec<u8>),
    /// A call that may be repeated.
    Repeat(Vec<u8>),
    /// Starts a flow of parts.
    Start(Flow),
    /// A command, to be applied once.
    Write {
        command: Vec<u8>,
        /// None until the client's own session has a number for it.
        origin: Option<RequestOrigin>,
        /// Whether the origin is that of the client's own session.
        is_own: bool,
    },
}

/// Calls, flows and the session of one client.
#[derive(Debug)]
pub(crate) struct Exchange {
    patience: Duration,
    calls: BTreeMap<u64, Pending>,
    flows: BTreeMap<u64, Flow>,
    session: Session,
    /// Writes that wait for the session, or for room in its window.
    waiting: VecDeque<u64>,
    /// What is to be asked again on this connection, and when.
    retries: VecDeque<(Instant, u64)>,
    pong: Option<Pong>,
}

#[derive(Debug)]
struct Pending {
    body: Body,
    answer: oneshot::Sender<Answer>,
    _place: OwnedSemaphorePermit,
    /// When its answer was due: at once, but for what waits.
    since: Instant,
    /// How often it was sent.
    sent: u32,
}

/// The answer to a ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pong {
    pub(crate) has_leader: bool,
}

/// Why a connection is of no more use, although it stands.
#[derive(Debug)]
pub(crate) struct Useless(pub(crate) String);

impl Exchange {
    pub(crate) fn new(patience: Duration) -> Self {
        Self {
            patience,
            calls: BTreeMap::new(),
            flows: BTreeMap::new(),
            session: Session::default(),
            waiting: VecDeque::new(),
            retries: VecDeque::new(),
            pong: None,
        }
    }

    /// Takes something to ask, and sends it if there is a connection.
    pub(crate) fn ask(&mut self, now: Instant, ask: Ask, out: Option<&mut Vec<u8>>) {
        let Ask { id, body, answer, place } = ask;
        let needs_number = matches!(body, Body::Write { origin: None, .. });
        let since = match &body {
            Body::Await(_, wait) => now.checked_add(*wait).unwrap_or(now),
            _ => now,
        };
        self.calls.insert(id, Pending { body, answer, _place: place, since, sent: 0 });
        if needs_number {
            self.waiting.push_back(id);
        }
        match out {
            Some(out) if needs_number => self.send_waiting(out),
            Some(out) => self.send(id, out),
            None => {}
        }
    }

    /// There is a new connection: everything that is not answered is sent on it.
    pub(crate) fn on_connected(&mut self, out: &mut Vec<u8>) {
        // Nobody waits for these any more. Of a write that was sent they have accepted not to know.
        let given_up = |pending: &Pending| pending.answer.is_closed();
        let ids: Vec<u64> = self.calls.keys().copied().collect();
        for id in ids {
            if given_up(&self.calls[&id]) {
                self.finish(id);
            } else if !self.needs_number(id) {
                self.send(id, out);
            }
        }
        self.waiting.retain(|id| self.calls.contains_key(id));
        let flows: Vec<u64> = self.flows.keys().copied().collect();
        flows.into_iter().for_each(|id| self.send(id, out));
        self.session.is_opening = false;
        self.send_waiting(out);
    }

    /// The connection is gone. What can't be asked again gets its answer.
    pub(crate) fn on_disconnected(&mut self, why: &str) {
        self.retries.clear();
        self.pong = None;
        let lost = |pending: &Pending| matches!(pending.body, Body::Once(_)) && pending.sent > 0;
        let lost: Vec<u64> =
            self.calls.iter().filter(|(_, call)| lost(call)).map(|(id, _)| *id).collect();
        for id in lost {
            self.answer(id, Err(unknown(why).into()));
        }
        let cut: Vec<u64> = self
            .flows
            .iter_mut()
            .filter_map(|(id, flow)| (!flow.on_disconnected()).then_some(*id))
            .collect();
        for id in cut {
            self.flows.remove(&id).expect("just seen").end(unknown(why));
        }
    }

    /// Tells those who have waited for too long that there is no connection, and `why`.
    pub(crate) fn expire(&mut self, now: Instant, why: &str) {
        let is_due = |call: &Pending| now.saturating_duration_since(call.since) >= self.patience;
        let due: Vec<u64> =
            self.calls.iter().filter(|(_, call)| is_due(call)).map(|(id, _)| *id).collect();
        for id in due {
            let call = &self.calls[&id];
            let error = match call.body {
                Body::Write { .. } if call.sent > 0 => unknown(why),
                _ => Error::Unreachable { reason: why.into() },
            };
            self.answer(id, Err(error.into()));
        }
    }

    /// Takes what the member says.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        message: ToClient,
        out: &mut Vec<u8>,
    ) -> Result<(), Useless> {
        match message {
            ToClient::Answer { id: PING, answer } => self.on_pong(answer),
            ToClient::Answer { id: OPEN, answer } => self.on_session(answer, out),
            ToClient::Answer { id, answer } => self.on_answer(now, id, answer, out),
            // What comes for a flow that was closed meanwhile is late.
            ToClient::Events { id, events, revision } => {
                self.flows.get_mut(&id).map_or(Ok(()), |flow| flow.on_events(events, revision))
            }
            ToClient::Part { id, bytes } => {
                self.flows.get_mut(&id).map_or(Ok(()), |flow| flow.on_part(bytes))
            }
            ToClient::Closing { reason }
            | ToClient::Ended { error: Some(Error::Stopped { reason }), .. } => {
                Err(Useless(reason))
            }
            ToClient::Ended { id, error } => {
                let flow = self.flows.remove(&id);
                flow.into_iter().zip(error).for_each(|(flow, error)| flow.end(error));
                Ok(())
            }
        }
    }

    /// Asks whether the member is there and knows a leader.
    pub(crate) fn ping(&mut self, out: &mut Vec<u8>) {
        self.pong = None;
        call(PING, out, |out| Call::Status.encode(out));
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
    pub(crate) fn on_taken(&mut self, id: u64, out: Option<&mut Vec<u8>>) {
        let Some(flow) = self.flows.get_mut(&id) else { return };
        let parts = flow.on_taken();
        if let (1.., Some(out)) = (parts, out) {
            message(out, &ToMember::Credit { id, parts });
        }
    }

    /// The reader of a flow is gone, or who waited for an answer.
    pub(crate) fn on_dropped(&mut self, id: u64, out: Option<&mut Vec<u8>>) {
        let was_open = self.flows.remove(&id).is_some() || self.finish(id).is_some();
        if let (true, Some(out)) = (was_open, out) {
            message(out, &ToMember::Close { id });
        }
    }

    fn needs_number(&self, id: u64) -> bool {
        matches!(self.calls[&id].body, Body::Write { origin: None, .. })
    }

    /// Sends a call or the call of a flow, if it is still wanted.
    fn send(&mut self, id: u64, out: &mut Vec<u8>) {
        if let Some(flow) = self.flows.get(&id) {
            return call(id, out, |out| flow.call().encode(out));
        }
        let Some(pending) = self.calls.get_mut(&id) else { return };
        pending.sent += 1;
        call(id, out, |out| match &pending.body {
            Body::Await(call, _) | Body::Once(call) | Body::Repeat(call) => {
                out.extend_from_slice(call);
            }
            Body::Start(flow) => flow.call().encode(out),
            Body::Write { command, origin, .. } => {
                out.push(APPLY);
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
                let open = Call::Apply(RequestOrigin::default(), Command::SessionOpen);
                call(OPEN, out, |out| open.encode(out));
            }
            return;
        }
        while let Some(id) = self.waiting.front().copied() {
            if let Some(Pending { body: Body::Write { origin, .. }, .. }) = self.calls.get_mut(&id)
            {
                let Some(number) = self.session.take() else { return };
                *origin = Some(number);
                self.send(id, out);
            }
            self.waiting.pop_front();
        }
    }

    fn on_pong(&mut self, answer: Answer) -> Result<(), Useless> {
        match answer {
            Ok(Reply::Status(status)) => {
                self.pong = Some(Pong { has_leader: status.leader.is_some() });
                Ok(())
            }
            // It is there, but has too much to do to say more.
            Err(ChangeError::Store(Error::Busy)) => {
                self.pong = Some(Pong { has_leader: true });
                Ok(())
            }
            other => Err(Useless(format!("it can't say how it stands: {other:?}"))),
        }
    }

    /// A session was opened, or not; then those who wait for it are told.
    fn on_session(&mut self, answer: Answer, out: &mut Vec<u8>) -> Result<(), Useless> {
        self.session.is_opening = false;
        let error = match answer {
            Ok(Reply::Applied(CommandOutcome::SessionOpened(client))) => {
                self.session.open(client);
                self.send_waiting(out);
                return Ok(());
            }
            Err(ChangeError::Store(Error::Stopped { reason })) => return Err(Useless(reason)),
            Err(ChangeError::Store(error @ (Error::Refused(_) | Error::Unsupported { .. }))) => {
                error
            }
            // One that was opened without our knowing ends by itself.
            _ => Error::Busy,
        };
        for id in std::mem::take(&mut self.waiting) {
            self.answer(id, Err(error.clone().into()));
        }
        Ok(())
    }

    fn on_answer(
        &mut self,
        now: Instant,
        id: u64,
        answer: Answer,
        out: &mut Vec<u8>,
    ) -> Result<(), Useless> {
        if self.flows.contains_key(&id) {
            return self.on_resumed(now, id, answer, out);
        }
        let Some(pending) = self.calls.get(&id) else { return Ok(()) };
        match (&pending.body, answer) {
            (
                Body::Await(..) | Body::Repeat(_) | Body::Start(_) | Body::Write { .. },
                Err(error),
            ) if has_stopped(&error) => Err(Useless(error.to_string())),
            (Body::Start(_), Ok(reply)) => self.on_started(id, reply, out),
            (Body::Write { .. }, Err(ChangeError::Store(error))) => {
                self.on_write_failed(now, id, error, out);
                Ok(())
            }
            (_, answer) => {
                self.answer(id, answer);
                self.send_waiting(out);
                Ok(())
            }
        }
    }

    fn on_started(&mut self, id: u64, reply: Reply, out: &mut Vec<u8>) -> Result<(), Useless> {
        let pending = self.calls.remove(&id).expect("it was just answered");
        let Body::Start(mut flow) = pending.body else { unreachable!("it starts a flow") };
        let start = if let Reply::Watching(start) = reply { Some(start) } else { None };
        let parts = flow.on_started(start);
        if pending.answer.send(Ok(reply)).is_err() {
            message(out, &ToMember::Close { id });
            return Ok(());
        }
        message(out, &ToMember::Credit { id, parts });
        self.flows.insert(id, flow);
        Ok(())
    }

    /// A flow that was cut goes on, or does not.
    fn on_resumed(
        &mut self,
        now: Instant,
        id: u64,
        answer: Answer,
        out: &mut Vec<u8>,
    ) -> Result<(), Useless> {
        let flow = self.flows.get_mut(&id).expect("it was just answered");
        match answer {
            Ok(Reply::Watching(start)) => match flow.on_resumed(start) {
                Some(parts) => message(out, &ToMember::Credit { id, parts }),
                None => return Err(Useless(format!("it takes up a watch as late as at {start}"))),
            },
            Ok(other) => return Err(Useless(format!("it answers a watch with {other:?}"))),
            Err(error) if has_stopped(&error) => return Err(Useless(error.to_string())),
            Err(ChangeError::Store(error @ (Error::Refused(_) | Error::Unsupported { .. }))) => {
                self.flows.remove(&id).expect("just seen").end(error);
            }
            Err(_) => self.retries.push_back((now + RETRY_PAUSE, id)),
        }
        Ok(())
    }

    /// A write was refused, or not done this time.
    fn on_write_failed(&mut self, now: Instant, id: u64, error: Error, out: &mut Vec<u8>) {
        let patience = self.patience;
        let pending = self.calls.get_mut(&id).expect("it was just answered");
        let Body::Write { origin, is_own, .. } = &mut pending.body else {
            unreachable!("it is a write")
        };
        let was_sent_before = pending.sent > 1;
        let is_patient = now.saturating_duration_since(pending.since) < patience;
        let answer = match error {
            Error::Refused(Refusal::SessionExpired { client }) if *is_own => {
                self.session.close(client);
                if !was_sent_before {
                    // Only this entry knew of it, and did nothing.
                    (*origin, pending.sent) = (None, 0);
                    self.waiting.push_back(id);
                    return self.send_waiting(out);
                }
                unknown("the session ended before the answer came")
            }
            Error::Refused(Refusal::ResponseEvicted { .. }) if *is_own => {
                unknown("it was done, but its answer is forgotten")
            }
            Error::Busy | Error::Unreachable { .. } if !was_sent_before => error,
            Error::Busy | Error::Unreachable { .. } | Error::Unknown { .. } if is_patient => {
                return self.retries.push_back((now + RETRY_PAUSE, id));
            }
            Error::Busy | Error::Unreachable { .. } => {
                unknown("the connection was lost, and the store is busy since")
            }
            other => other,
        };
        self.answer(id, Err(answer.into()));
        self.send_waiting(out);
    }

    fn answer(&mut self, id: u64, answer: Answer) {
        if let Some(pending) = self.finish(id) {
            // Who has gone away needs no answer.
            let _ = pending.answer.send(answer);
        }
    }

    /// Forgets a call, and frees its number.
    fn finish(&mut self, id: u64) -> Option<Pending> {
        let pending = self.calls.remove(&id)?;
        if let Body::Write { origin: Some(origin), .. } = &pending.body {
            self.session.give_back(origin);
        }
        Some(pending)
    }
}

fn has_stopped(error: &ChangeError) -> bool {
    matches!(error, ChangeError::Store(Error::Stopped { .. }))
}

fn unknown(reason: &str) -> Error {
    Error::Unknown { reason: reason.into() }
}

fn message(out: &mut Vec<u8>, message: &ToMember) {
    push_frame_with(out, REQUEST_BYTES_MAX, |out| message.encode(out)).expect("it is short");
}

fn call(id: u64, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let frame = |out: &mut Vec<u8>| {
        encode_call_head(id, out);
        write(out);
    };
    push_frame_with(out, REQUEST_BYTES_MAX, frame).expect("its length was checked when it came");
}

#[cfg(test)]
mod tests;

//! The connection to one member, which may be slow, unresponsive or faulty.
//!
//! A call stays open as long as its [`ResponseFuture`] exists. The link sends open calls when the
//! write buffer has space, and resends them after reconnecting. Nothing else is queued, so a member
//! that stops reading neither consumes memory nor delays other calls.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use synod_base::{Backoff, decode_all};
use synod_remote::RemoteSecurity;
use synod_remote::dial::{NativeConnection, dial};
use synod_remote::wire::{
    FrameBuffer, FrameOutbox, NativeCall, NativeReply, REQUEST_BYTES_MAX, ToClient, ToMember,
    push_frame,
};
use synod_store::ClusterChangeError;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::text::sanitize;

/// The delays between connection attempts.
const BACKOFF: Backoff = Backoff::from_millis(20, 500);

/// The connection is dropped after this long without a response. The client polls each member's
/// status more often, so a healthy connection never times out.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);

/// The largest frame accepted from a member. It is this large because reads inside transactions are
/// exempt from the response size limit.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// One member's unverified response.
pub(crate) type UnverifiedResponse = Result<NativeReply, ClusterChangeError>;

/// A handle to the connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberLink(Arc<MemberLinkInner>);

#[derive(Debug, Default)]
struct MemberLinkInner {
    state: Mutex<MemberLinkState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct MemberLinkState {
    next_id: u64,
    open_calls: BTreeMap<u64, (NativeCall, oneshot::Sender<UnverifiedResponse>)>,
    /// The open calls below this id have been sent on this connection.
    first_unsent_id: u64,
    /// Calls that were cancelled after being sent, and still need a `Close` message.
    pending_closes: Vec<u64>,
    /// The number of responses that the member may still send on this connection.
    outstanding_responses: u64,
    /// Set while the link is disconnected.
    last_error: Option<String>,
}

/// Resolves to the member's response. Dropping it cancels the call on the member.
#[derive(Debug)]
pub(crate) struct ResponseFuture {
    id: u64,
    link: MemberLink,
    receiver: oneshot::Receiver<UnverifiedResponse>,
}

impl MemberLink {
    pub(crate) fn call(&self, call: NativeCall) -> ResponseFuture {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state();
        let id = state.next_id;
        state.next_id += 1;
        state.open_calls.insert(id, (call, sender));
        self.0.changed.notify_one();
        ResponseFuture { id, link: self.clone(), receiver }
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        self.state().last_error.clone()
    }

    /// Keeps a connection to `address`, until the future is dropped.
    pub(crate) async fn run(self, address: String) {
        let mut delay = BACKOFF.min;
        loop {
            let started = Instant::now();
            let reason = self.connect_and_run(&address, &RemoteSecurity::Plain).await;
            tracing::debug!(address, reason, "no connection to a member");
            self.state().last_error = Some(reason);
            delay =
                if started.elapsed() > BACKOFF.max { BACKOFF.min } else { BACKOFF.after(delay) };
            tokio::time::sleep(delay).await;
        }
    }

    /// Connects and drives the connection until it closes. Returns the reason.
    async fn connect_and_run(&self, address: &str, security: &RemoteSecurity) -> String {
        match dial(address, security, None).await {
            Ok(connection) => sanitize(&self.run_connection(connection).await),
            Err(error) => sanitize(&error),
        }
    }

    async fn run_connection(
        &self,
        NativeConnection { stream, mut inbox, .. }: NativeConnection,
    ) -> String {
        self.state().on_connected();
        inbox.set_limit(FRAME_BYTES_MAX);
        let (mut reader, writer) = tokio::io::split(stream);
        let outbox = FrameOutbox::default();
        let mut sending = pin!(outbox.run_writer(writer, IDLE_TIMEOUT));
        let mut ticks = tokio::time::interval(IDLE_TIMEOUT / 4);
        let mut last_received = Instant::now();
        loop {
            let is_full = outbox.is_full();
            if !is_full && self.state().has_unsent() {
                outbox.put(|out| self.state().encode_unsent(out));
            }
            tokio::select! {
                // Poll the writer first, so that newly queued frames are sent immediately.
                biased;
                error = &mut sending => return error.to_string(),
                received = inbox.fill(&mut reader) => {
                    last_received = Instant::now();
                    let received = received.map_err(|error| error.to_string());
                    if let Err(reason) = received.and_then(|()| self.receive(&mut inbox)) {
                        return reason;
                    }
                }
                () = self.0.changed.notified(), if !is_full => {}
                () = outbox.drained(), if is_full => {}
                _ = ticks.tick() => if last_received.elapsed() > IDLE_TIMEOUT {
                    return format!("no response for {IDLE_TIMEOUT:?}");
                },
            }
        }
    }

    /// Handles all complete frames in the buffer.
    fn receive(&self, inbox: &mut FrameBuffer) -> Result<(), String> {
        while let Some(frame) = inbox.next_frame().map_err(|error| error.to_string())? {
            match decode_all(frame)
                .map_err(|error| format!("failed to decode the response: {error}"))?
            {
                ToClient::Response { id, result } => self.state().on_response(id, result)?,
                ToClient::Closing { reason } => {
                    return Err(format!("the member closed the connection: {reason}"));
                }
                _ => return Err("unexpected message".into()),
            }
        }
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, MemberLinkState> {
        self.0.state.lock().expect("lock poisoned")
    }
}

/// Makes a single call on a dedicated connection.
pub(crate) async fn call_once(
    address: &str,
    security: &RemoteSecurity,
    call: NativeCall,
    timeout: Duration,
) -> Result<NativeReply, String> {
    let link = MemberLink::default();
    let mut pending = link.call(call);
    tokio::select! {
        // Poll the response first, since the connection may close right after it.
        biased;
        result = &mut pending => result.map_err(|error| sanitize(&error)),
        reason = link.connect_and_run(address, security) => match pending.receiver.try_recv() {
            Ok(result) => result.map_err(|error| sanitize(&error)),
            Err(_) => Err(reason),
        },
        () = tokio::time::sleep(timeout) => Err(format!("no response within {timeout:?}")),
    }
}

impl MemberLinkState {
    fn on_connected(&mut self) {
        (self.first_unsent_id, self.outstanding_responses, self.last_error) = (0, 0, None);
        self.pending_closes.clear();
    }

    fn has_unsent(&self) -> bool {
        self.first_unsent_id < self.next_id || !self.pending_closes.is_empty()
    }

    fn encode_unsent(&mut self, out: &mut Vec<u8>) {
        let mut push = |message| {
            push_frame(out, REQUEST_BYTES_MAX, &message)
                .expect("the request fits in REQUEST_BYTES_MAX");
        };
        self.pending_closes.drain(..).for_each(|id| push(ToMember::Close { id }));
        for (id, (call, _)) in self.open_calls.range(self.first_unsent_id..) {
            push(ToMember::Call { id: *id, call: call.clone() });
            self.outstanding_responses += 1;
        }
        self.first_unsent_id = self.next_id;
    }

    /// Completes a call. Responses are counted so that a member cannot flood the client.
    fn on_response(&mut self, id: u64, result: UnverifiedResponse) -> Result<(), &'static str> {
        self.outstanding_responses = self
            .outstanding_responses
            .checked_sub(1)
            .ok_or("received more responses than requests")?;
        if let Some((_, sender)) = self.open_calls.remove(&id) {
            drop(sender.send(result));
        }
        Ok(())
    }
}

impl Future for ResponseFuture {
    type Output = UnverifiedResponse;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<UnverifiedResponse> {
        let poll = Pin::new(&mut self.receiver).poll(context);
        poll.map(|result| result.expect("the link keeps a call until it completes"))
    }
}

impl Drop for ResponseFuture {
    fn drop(&mut self) {
        let mut state = self.link.state();
        if state.open_calls.remove(&self.id).is_some() && self.id < state.first_unsent_id {
            state.pending_closes.push(self.id);
            self.link.0.changed.notify_one();
        }
    }
}

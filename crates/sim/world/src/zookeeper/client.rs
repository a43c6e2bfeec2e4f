//! A ZooKeeper client. Like the Java client, it pings after a third of its timeout, gives up on a
//! connection after two thirds, and resumes its session and its watches on any member.

use std::collections::VecDeque;
use std::time::Duration;

use synod_base::{Bytes, Revision, Time};
use synod_record::{
    NodeId, Observation, OpId, Script, StoreCall, TraceEventKind, ZooKeeperCall,
    ZooKeeperObservation,
};
use synod_znode::{SessionId, path};
use synod_zookeeper::wire::{
    ConnectRequest, ConnectResponse, EVENT_XID, EventType, MalformedError, PACKET_BYTES_MAX,
    ReadKind, Request, Response, ResponseHeader, SetWatches, WatchEvent, split_packet,
};

use super::lock::LockRecipe;
use super::stream::{Segment, SegmentStream};
use super::{ZooKeeperNode, requests};
use crate::keyed_rng::RngDomain;
use crate::network::FIRST_CLIENT;
use crate::node::context::{SimContext, SimEvent};
use crate::node::{Packet, SimClients};
use crate::storage_faults::random_index;
use crate::world::time_from_us;

const IN_FLIGHT_MAX: usize = 8;
const TICK_US: u64 = 100_000;

type ClientContext<'r> = SimContext<'r, ZooKeeperNode>;

#[derive(Debug, Default)]
pub(crate) struct ZooKeeperClient {
    node: NodeId,
    /// The calls that have not started, with the times at which they were due.
    backlog: VecDeque<(Time, ZooKeeperCall)>,
    /// The next handshake, which has the session and the newest zxid.
    handshake: ConnectRequest,
    connection: Option<ClientConnection>,
    /// `None` until the first call.
    connect_at: Option<Time>,
    connection_count: u64,
    /// The number of handshakes since the last successful one.
    attempts: u32,
    last_xid: i32,
    watches: SetWatches,
    lock: LockRecipe,
}

#[derive(Debug)]
struct ClientConnection {
    member: NodeId,
    stream: SegmentStream,
    phase: ClientPhase,
    in_flight: VecDeque<(i32, Request)>,
    /// The xid of the lock recipe's request in flight.
    lock_xid: Option<i32>,
    /// The time of the last response. Events do not count, because they prove no renewal.
    heard_at: Time,
    sent_at: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientPhase {
    Closing,
    Connecting,
    Open,
}

impl SimClients<ZooKeeperNode> for Vec<ZooKeeperClient> {
    fn new(script: &Script) -> Self {
        let client = |index: u32| ZooKeeperClient {
            node: FIRST_CLIENT + index,
            handshake: ConnectRequest {
                timeout_ms: 4_000 + 1_000 * (index % 3).cast_signed(),
                ..ConnectRequest::default()
            },
            ..ZooKeeperClient::default()
        };
        (0..script.clients).map(client).collect()
    }

    fn on_call(&mut self, ctx: &mut ClientContext<'_>, op: OpId, call: &StoreCall, _: bool) {
        let StoreCall::ZooKeeper(call) = call else { return };
        let timed = &ctx.script.calls[usize::try_from(op.0).expect("call index fits in usize")];
        let client = &mut self[timed.item.client as usize];
        client.backlog.push_back((time_from_us(timed.at_us), call.clone()));
        if client.connect_at.is_none() {
            client.connect_at = Some(ctx.now);
            client.on_tick(ctx);
        }
        client.start_calls(ctx);
    }

    fn on_response(&mut self, ctx: &mut ClientContext<'_>, to: NodeId, _: NodeId, got: Segment) {
        let client = &mut self[(to - FIRST_CLIENT) as usize];
        let current = client.connection.as_mut().map(|connection| &mut connection.stream);
        let Some(stream) = current.filter(|stream| stream.connection == got.connection) else {
            return;
        };
        for segment in stream.receive(got) {
            if client.on_segment(ctx, &segment).is_err() {
                ctx.fail("wire", vec![to], format!("{} got a malformed packet", client.name()));
            }
        }
        client.start_calls(ctx);
    }

    fn on_timer(&mut self, ctx: &mut ClientContext<'_>, client: NodeId, _: u64) {
        self[(client - FIRST_CLIENT) as usize].on_tick(ctx);
    }

    fn is_idle(&self, _: NodeId) -> bool {
        true
    }

    fn is_quiescent(&self, _: Revision) -> bool {
        self.iter().all(ZooKeeperClient::is_done)
    }

    fn was_proposed(&self, _: u64) -> bool {
        true
    }

    fn describe_pending(&self) -> String {
        let waiting = self.iter().filter(|client| !client.is_done());
        waiting.map(|client| format!("; {} is not served", client.name())).collect()
    }
}

impl ZooKeeperClient {
    fn name(&self) -> String {
        format!("c{}", self.node - FIRST_CLIENT)
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.handshake.timeout_ms.unsigned_abs().into())
    }

    fn is_done(&self) -> bool {
        let is_idle =
            |it: &ClientConnection| it.phase == ClientPhase::Open && it.in_flight.is_empty();
        self.connect_at.is_none()
            || self.backlog.is_empty() && self.connection.as_ref().is_some_and(is_idle)
    }

    /// Returns unique data for the next request.
    fn stamp(&self) -> Bytes {
        format!("{}#{}", self.name(), self.last_xid + 1).as_bytes().into()
    }

    fn observe(&self, ctx: &mut ClientContext<'_>, seen: ZooKeeperObservation<'_>) {
        ctx.observe(&Observation::ZooKeeper { client: self.node - FIRST_CLIENT, seen });
    }

    fn on_tick(&mut self, ctx: &mut ClientContext<'_>) {
        ctx.schedule_after_us(TICK_US, SimEvent::ClientTimer { client: self.node, timer: 0 });
        let timeout = self.timeout();
        let Some(connection) = &mut self.connection else { return self.connect(ctx) };
        let silence_max = match connection.phase {
            // The limit grows, so that a slow cluster can finish a handshake.
            ClientPhase::Connecting => timeout / 4 * self.attempts.min(4),
            ClientPhase::Closing | ClientPhase::Open => timeout * 2 / 3,
        };
        if ctx.now.since(connection.heard_at) >= silence_max {
            connection.send(ctx, self.node, Vec::new());
            ctx.trace(self.node, None, || TraceEventKind::Timer { label: "timeout".into() });
            self.disconnect(ctx);
            self.connect(ctx);
        } else if connection.phase == ClientPhase::Open
            && ctx.now.since(connection.sent_at) >= timeout / 3
        {
            self.send(ctx, Request::Ping);
        }
    }

    fn connect(&mut self, ctx: &mut ClientContext<'_>) {
        if self.connect_at > Some(ctx.now) {
            return;
        }
        self.connection_count += 1;
        self.attempts += 1;
        let mut rng = ctx.rngs.rng(RngDomain::Client, self.node.into(), self.connection_count);
        let index = random_index(&mut rng, ctx.client_endpoints.len().max(1));
        let connection = self.connection.insert(ClientConnection {
            member: ctx.client_endpoints.get(index).copied().unwrap_or(1),
            stream: SegmentStream::new(self.connection_count),
            phase: ClientPhase::Connecting,
            in_flight: VecDeque::new(),
            lock_xid: None,
            heard_at: ctx.now,
            sent_at: ctx.now,
        });
        let mut bytes = Vec::new();
        self.handshake.encode(&mut bytes);
        connection.send(ctx, self.node, bytes);
    }

    fn disconnect(&mut self, ctx: &mut ClientContext<'_>) {
        let Some(connection) = self.connection.take() else { return };
        ctx.stats.calls += connection.in_flight.len() as u64;
        ctx.stats.unknown_calls += connection.in_flight.len() as u64;
        self.lock.is_stale |= connection.lock_xid.is_some();
    }

    fn forget_session(&mut self, ctx: &mut ClientContext<'_>) {
        self.disconnect(ctx);
        self.handshake.session = SessionId::default();
        self.watches = SetWatches::default();
        self.lock = LockRecipe::default();
    }

    fn start_calls(&mut self, ctx: &mut ClientContext<'_>) {
        while let Some(connection) = &self.connection
            && connection.phase == ClientPhase::Open
            && connection.in_flight.len() < IN_FLIGHT_MAX
        {
            if connection.lock_xid.is_none()
                && let Some(request) = self.lock.start_round()
            {
                self.send_for_lock(ctx, request);
            }
            let Some((due, call)) = self.backlog.pop_front() else { return };
            self.start_call(ctx, due, call);
        }
    }

    fn start_call(&mut self, ctx: &mut ClientContext<'_>, due: Time, call: ZooKeeperCall) {
        match call {
            ZooKeeperCall::Close => {
                self.send(ctx, Request::CloseSession);
                self.send(ctx, requests::create("/late-".into(), true, &self.stamp()));
            }
            ZooKeeperCall::Lock => self.lock.set_wanted(true),
            ZooKeeperCall::Read { path, kind, watch, after_sync } => {
                if after_sync {
                    self.send(ctx, Request::Sync { path: path::ROOT.into() });
                }
                self.send(ctx, requests::read(path, kind, watch));
            }
            ZooKeeperCall::Reconnect { after_us } => {
                self.disconnect(ctx);
                self.connect_at = Some(due + Duration::from_micros(after_us));
                self.connect(ctx);
            }
            ZooKeeperCall::Unlock => {
                self.lock.set_wanted(false);
                self.observe(ctx, ZooKeeperObservation::Lock { is_held: false });
            }
            ZooKeeperCall::WatchTree { path } => {
                self.send(ctx, Request::AddWatch { path, is_recursive: true });
            }
            ZooKeeperCall::Write(writes) => self.send(ctx, requests::write(writes, &self.stamp())),
        }
    }

    fn send_for_lock(&mut self, ctx: &mut ClientContext<'_>, request: Request) {
        if let Some(connection) = &mut self.connection {
            connection.lock_xid = Some(self.last_xid + 1);
        }
        self.send(ctx, request);
    }

    fn send(&mut self, ctx: &mut ClientContext<'_>, request: Request) {
        self.observe(ctx, ZooKeeperObservation::Sent(&request));
        let label = || TraceEventKind::Invoked { label: requests::request_label(&request) };
        ctx.trace(self.node, None, label);
        let connection = self.connection.as_mut().expect("only a connected client sends");
        if request == Request::CloseSession {
            connection.phase = ClientPhase::Closing;
        }
        self.last_xid += 1;
        let mut bytes = Vec::new();
        request.encode(self.last_xid, &mut bytes);
        connection.in_flight.push_back((self.last_xid, request));
        connection.send(ctx, self.node, bytes);
    }

    fn on_segment(
        &mut self,
        ctx: &mut ClientContext<'_>,
        segment: &Segment,
    ) -> Result<(), MalformedError> {
        if segment.bytes.is_empty() {
            self.disconnect(ctx);
        }
        let mut input = &segment.bytes[..];
        while let Some(connection) = self.connection.as_ref().filter(|_| !input.is_empty()) {
            let packet = split_packet(input, PACKET_BYTES_MAX).ok().flatten();
            let (body, rest) = packet.ok_or(MalformedError)?;
            input = rest;
            if connection.phase == ClientPhase::Connecting {
                self.on_handshake(ctx, ConnectResponse::decode(body)?, segment.sent_at);
                continue;
            }
            match ResponseHeader::decode(body)? {
                (header, rest) if header.xid == EVENT_XID => {
                    self.on_event(ctx, &WatchEvent::decode(header, rest)?);
                }
                (header, rest) => self.on_reply(ctx, header, rest, segment.sent_at)?,
            }
        }
        Ok(())
    }

    fn on_handshake(&mut self, ctx: &mut ClientContext<'_>, got: ConnectResponse, sent_at: Time) {
        if got.timeout_ms == 0 {
            ctx.trace(self.node, None, || TraceEventKind::State { label: "expired".into() });
            self.observe(ctx, ZooKeeperObservation::Expired { session: self.handshake.session });
            return self.forget_session(ctx);
        }
        let ConnectResponse { timeout_ms, session, password, .. } = got;
        let label = if session == self.handshake.session { "resumed" } else { "new session" };
        ctx.trace(self.node, None, || TraceEventKind::State { label: label.into() });
        self.handshake = ConnectRequest { timeout_ms, session, password, ..self.handshake.clone() };
        self.attempts = 0;
        let connection = self.connection.as_mut().expect("a handshake has a connection");
        (connection.phase, connection.heard_at) = (ClientPhase::Open, ctx.now);
        let timeout = self.timeout();
        self.observe(ctx, ZooKeeperObservation::Connected { session, timeout, sent_at });
        if self.watches != SetWatches::default() {
            let watches =
                SetWatches { relative_zxid: self.handshake.last_zxid, ..self.watches.clone() };
            self.send(ctx, Request::SetWatches(Box::new(watches)));
        }
    }

    fn on_event(&mut self, ctx: &mut ClientContext<'_>, event: &WatchEvent) {
        let label = || TraceEventKind::State { label: format!("{:?} {}", event.event, event.path) };
        ctx.trace(self.node, None, label);
        self.observe(ctx, ZooKeeperObservation::Event(event));
        if event.event != EventType::ChildrenChanged {
            self.watches.data.retain(|path| *path != event.path);
            self.watches.exist.retain(|path| *path != event.path);
        }
        if matches!(event.event, EventType::ChildrenChanged | EventType::Deleted) {
            self.watches.children.retain(|path| *path != event.path);
        }
        self.lock.on_event(event);
    }

    fn on_reply(
        &mut self,
        ctx: &mut ClientContext<'_>,
        header: ResponseHeader,
        body: &[u8],
        sent_at: Time,
    ) -> Result<(), MalformedError> {
        let connection = self.connection.as_mut().expect("a response has a connection");
        connection.heard_at = ctx.now;
        let is_for_lock = connection.lock_xid.take_if(|xid| *xid == header.xid).is_some();
        let oldest = connection.in_flight.pop_front();
        let Some((_, request)) = oldest.filter(|(xid, _)| *xid == header.xid) else {
            let message = format!("{} got response {} out of order", self.name(), header.xid);
            ctx.fail("request-order", vec![self.node], message);
            return Ok(());
        };
        let response = Response::decode(&request, header, body)?;
        let zxid = header.zxid.ok_or(MalformedError)?;
        ctx.stats.calls += 1;
        ctx.trace(self.node, None, || TraceEventKind::Returned {
            label: format!("{} at {zxid}", requests::response_label(&response)),
        });
        self.observe(ctx, ZooKeeperObservation::Response { header, response: &response, sent_at });
        if request != Request::Ping {
            self.handshake.last_zxid = zxid;
        }
        self.remember_watch(&request, header.error == 0);
        if request == Request::CloseSession && header.error == 0 {
            self.forget_session(ctx);
        } else if is_for_lock {
            let next = self.lock.on_response(self.node, &request, response, &self.stamp());
            self.observe(ctx, ZooKeeperObservation::Lock { is_held: self.lock.is_held });
            if let Some(request) = next {
                self.send_for_lock(ctx, request);
            }
        }
        Ok(())
    }

    fn remember_watch(&mut self, request: &Request, succeeded: bool) {
        let (paths, path) = match request {
            Request::AddWatch { path, .. } => (&mut self.watches.recursive, path),
            Request::Read(op) if op.watch => match (op.kind, succeeded) {
                (ReadKind::Data | ReadKind::Exists, true) => (&mut self.watches.data, &op.path),
                (ReadKind::Exists, false) => (&mut self.watches.exist, &op.path),
                (_, true) => (&mut self.watches.children, &op.path),
                (_, false) => return,
            },
            _ => return,
        };
        if !paths.contains(path) {
            paths.push(path.clone());
        }
    }
}

impl ClientConnection {
    fn send(&mut self, ctx: &mut ClientContext<'_>, client: NodeId, bytes: Vec<u8>) {
        self.sent_at = ctx.now;
        let segment = self.stream.segment(ctx.now, bytes);
        ctx.send(client, self.member, Packet::Request(segment), None);
    }
}

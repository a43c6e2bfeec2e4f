//! One connection: its packets, and its phases from the handshake to the close.

use core::mem;
use core::time::Duration;

use synod_base::Time;
use synod_znode::Identity;

use super::ConnectionStatus;
use super::handshake::{Handshake, HandshakeOutcome};
use super::session::{ClientIo, ConnectionEnd, ServedSession};
use super::shared::{CallPurpose, ClientInfo, SharedState};
use crate::lease_timer::LeaseTimer;
use crate::wire::{
    ConnectRequest, PACKET_BYTES_MAX, PASSWORD_LEN, PacketLengthError, Request, WatchEvent,
    split_packet,
};
use crate::{ClientFault, ConnectionId, ConnectionStats, StoreReply};

const HANDSHAKE_BYTES_MAX: usize = 1 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Connection {
    io: ClientIo,
    address: String,
    /// The start of an incomplete packet.
    partial: Vec<u8>,
    phase: ConnectionPhase,
    pub(super) fault: Option<ClientFault>,
}

#[derive(Debug)]
enum ConnectionPhase {
    New { password: [u8; PASSWORD_LEN] },
    Handshake(Handshake),
    Serving(Box<ServedSession>),
    Closed,
}

impl Connection {
    pub(super) fn new(id: ConnectionId, now: Time, client: ClientInfo) -> Self {
        let ClientInfo { address, identities, password } = client;
        let io = ClientIo::new(id, now, identities);
        Self {
            io,
            address,
            partial: Vec::new(),
            phase: ConnectionPhase::New { password },
            fault: None,
        }
    }

    pub(super) fn identities(&self) -> &[Identity] {
        &self.io.identities
    }

    pub(super) fn on_input(&mut self, shared: &mut SharedState, now: Time, bytes: &[u8]) {
        let mut buffered = mem::take(&mut self.partial);
        if !buffered.is_empty() {
            buffered.extend_from_slice(bytes);
        }
        let input = if buffered.is_empty() { bytes } else { &buffered };
        match self.read_packets(shared, now, input) {
            // A large packet arrives in many parts, which must not be copied each time.
            Ok(rest) if rest.len() == buffered.len() => self.partial = buffered,
            Ok(rest) => self.partial = rest.to_vec(),
            Err(ConnectionEnd) => return self.close(shared),
        }
        self.advance(shared, now);
    }

    /// Takes the complete packets, and returns the rest.
    fn read_packets<'a>(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        mut input: &'a [u8],
    ) -> Result<&'a [u8], ConnectionEnd> {
        loop {
            let len_max = match self.phase {
                ConnectionPhase::Closed => return Ok(&[]),
                ConnectionPhase::New { .. } => HANDSHAKE_BYTES_MAX,
                ConnectionPhase::Handshake(_) | ConnectionPhase::Serving(_) => PACKET_BYTES_MAX,
            };
            let packet = split_packet(input, len_max).map_err(|PacketLengthError(length)| {
                self.fault = Some(ClientFault::PacketLength { length, max: len_max });
                ConnectionEnd
            })?;
            let Some((body, rest)) = packet else { return Ok(input) };
            input = rest;
            self.io.traffic.received += 1;
            if let ConnectionPhase::New { password } = self.phase {
                let request = ConnectRequest::decode(body).map_err(|_| ConnectionEnd)?;
                let handshake = Handshake::start(shared, now, self.io.id, request, password);
                self.phase = ConnectionPhase::Handshake(handshake);
            } else {
                let (xid, request) = Request::decode(body).ok_or(ConnectionEnd)?;
                self.io.enqueue(now, xid, request, body.len());
            }
        }
    }

    pub(super) fn on_reply(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        purpose: CallPurpose,
        reply: StoreReply,
    ) {
        match &mut self.phase {
            ConnectionPhase::Handshake(handshake) => handshake.on_reply(shared, now, &reply),
            ConnectionPhase::Serving(session) => {
                if session.on_reply(purpose, reply).is_err() {
                    return self.close(shared);
                }
            }
            ConnectionPhase::Closed | ConnectionPhase::New { .. } => {}
        }
        self.wake(shared, now);
    }

    /// Continues after a reply or a change of the mirror.
    pub(super) fn wake(&mut self, shared: &mut SharedState, now: Time) {
        let status = self.status();
        self.advance(shared, now);
        if !self.io.output.is_empty() || status != self.status() {
            shared.changed.push(self.io.id);
        }
    }

    fn advance(&mut self, shared: &mut SharedState, now: Time) {
        if let ConnectionPhase::Handshake(handshake) = &self.phase {
            match handshake.outcome(shared) {
                None => return,
                Some(HandshakeOutcome::Established { session, epoch, lease }) => {
                    shared.sessions.insert(session, self.io.id);
                    let response = handshake.response(Some(&lease));
                    let session = ServedSession::new(session, epoch, lease, response);
                    self.phase = ConnectionPhase::Serving(Box::new(session));
                }
                Some(HandshakeOutcome::Expired) => {
                    handshake.response(None).encode(&mut self.io.output);
                    return self.close(shared);
                }
                Some(HandshakeOutcome::Refused(fault)) => {
                    self.fault = fault;
                    return self.close(shared);
                }
            }
        }
        if let ConnectionPhase::Serving(session) = &mut self.phase
            && session.advance(&mut self.io, shared, now).is_err()
        {
            self.close(shared);
        }
    }

    pub(super) fn on_event(&mut self, shared: &mut SharedState, event: &WatchEvent) {
        let ConnectionPhase::Serving(session) = &mut self.phase else { return };
        let was_idle = self.io.output.is_empty();
        match session.on_event(&mut self.io, event) {
            Ok(()) if was_idle && !self.io.output.is_empty() => shared.changed.push(self.io.id),
            Ok(()) => {}
            Err(ConnectionEnd) => {
                self.fault = Some(ClientFault::UnreadEvents);
                self.close(shared);
            }
        }
    }

    pub(super) fn take_output(&mut self, shared: &mut SharedState, now: Time, out: &mut Vec<u8>) {
        // Requests may have waited for the previous output to be taken.
        self.advance(shared, now);
        // A client may take a watch event, too, as proof that its session is alive.
        let is_in_doubt = |lease: &LeaseTimer| lease.is_renewing() && !lease.allows_response(now);
        if !matches!(&self.phase, ConnectionPhase::Serving(session) if is_in_doubt(&session.lease))
        {
            self.io.take_output(out);
        }
    }

    pub(super) fn status(&self) -> ConnectionStatus {
        match self.phase {
            ConnectionPhase::Closed => ConnectionStatus::Closed,
            _ if self.io.is_queue_full() => ConnectionStatus::Paused,
            _ => ConnectionStatus::Reading,
        }
    }

    pub(super) fn close(&mut self, shared: &mut SharedState) {
        match mem::replace(&mut self.phase, ConnectionPhase::Closed) {
            ConnectionPhase::Closed => return,
            // A newer connection may have the session already.
            ConnectionPhase::Serving(session)
                if shared.sessions.get(&session.id) == Some(&self.io.id) =>
            {
                shared.sessions.remove(&session.id);
            }
            _ => {}
        }
        shared.watches.remove_connection(self.io.id);
        shared.changed.push(self.io.id);
    }

    /// Returns whether the client waits for the response to its `closeSession`.
    pub(super) fn is_closing_session(&self) -> bool {
        matches!(&self.phase, ConnectionPhase::Serving(session) if session.is_closing())
    }

    pub(super) fn has_timed_out(&self, now: Time) -> bool {
        let timeout = match &self.phase {
            ConnectionPhase::Serving(session) => session.lease.ttl(),
            _ => HANDSHAKE_TIMEOUT,
        };
        now.since(self.io.active_at) > timeout
    }

    pub(super) fn stats(&self) -> ConnectionStats {
        let session = match &self.phase {
            ConnectionPhase::Serving(session) => Some(session),
            _ => None,
        };
        ConnectionStats {
            address: self.address.clone(),
            session: session.map(|session| (session.id, session.lease.timeout())),
            outstanding: self.io.queued() + session.map_or(0, |session| session.in_flight()),
            traffic: self.io.traffic,
        }
    }
}

//! Serves the requests of a session's connection, one after the other.

mod client_io;
mod local;
mod writes;

use core::mem;

use synod_base::{Revision, Time};
use synod_znode::{SessionId, TreeCommand};

pub(super) use self::client_io::ClientIo;
use self::client_io::{QueuedRequest, RequestOrigin};
use self::writes::WriteBatch;
use super::shared::{CallPurpose, SharedState};
use crate::lease_timer::LeaseTimer;
use crate::wire::{ConnectResponse, Request, ResponseHeader, WatchEvent};
use crate::{StoreCall, StoreReply};

/// A client that falls this far behind its events is disconnected, and must restore its watches.
const EVENT_BYTES_MAX: usize = 64 << 20;
/// The size of an event's packet without its path.
const EVENT_OVERHEAD: usize = 32;

/// The connection must be closed. Its client treats unanswered writes as having an unknown outcome.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionEnd;

#[derive(Debug)]
pub(super) struct ServedSession {
    pub(super) id: SessionId,
    epoch: Revision,
    pub(super) lease: LeaseTimer,
    current: CurrentWork,
}

/// The work that must finish before the next request starts.
#[derive(Debug, Default)]
enum CurrentWork {
    Handshake(ConnectResponse),
    #[default]
    None,
    Sync {
        origin: RequestOrigin,
        path: String,
        revision: Option<Revision>,
    },
    Writes(WriteBatch),
}

impl ServedSession {
    pub(super) fn new(
        id: SessionId,
        epoch: Revision,
        lease: LeaseTimer,
        response: ConnectResponse,
    ) -> Self {
        Self { id, epoch, lease, current: CurrentWork::Handshake(response) }
    }

    pub(super) fn is_closing(&self) -> bool {
        matches!(&self.current, CurrentWork::Writes(batch) if batch.closes_session())
    }

    pub(super) fn in_flight(&self) -> usize {
        match &self.current {
            CurrentWork::None => 0,
            CurrentWork::Handshake(_) | CurrentWork::Sync { .. } => 1,
            CurrentWork::Writes(batch) => batch.len(),
        }
    }

    pub(super) fn on_reply(
        &mut self,
        purpose: CallPurpose,
        reply: StoreReply,
    ) -> Result<(), ConnectionEnd> {
        match (purpose, reply, &mut self.current) {
            (CallPurpose::Renewal, StoreReply::Lease(_), _) => self.lease.on_renewed(),
            (_, StoreReply::Revision(newest), CurrentWork::Sync { revision, .. }) => {
                *revision = Some(newest);
            }
            (_, StoreReply::Applied(results), CurrentWork::Writes(batch))
                if results.len() == batch.len() =>
            {
                batch.results = Some(results);
            }
            _ => return Err(ConnectionEnd),
        }
        Ok(())
    }

    pub(super) fn on_event(
        &mut self,
        io: &mut ClientIo,
        event: &WatchEvent,
    ) -> Result<(), ConnectionEnd> {
        io.event_bytes += EVENT_OVERHEAD + event.path.len();
        match &mut self.current {
            _ if io.event_bytes > EVENT_BYTES_MAX => return Err(ConnectionEnd),
            CurrentWork::Writes(batch) => batch.held_events.push_back(event.clone()),
            _ => io.send_event(event),
        }
        Ok(())
    }

    /// Serves requests until one must wait for the store, the mirror or the client.
    pub(super) fn advance(
        &mut self,
        io: &mut ClientIo,
        shared: &mut SharedState,
        now: Time,
    ) -> Result<(), ConnectionEnd> {
        while self.lease.allows_response(now)
            && self.finish_current(io, shared, now)?
            && self.start_next(io, shared, now)?
        {}
        let has_work = io.queued() + self.in_flight() > 0;
        let is_blocked = has_work && !self.lease.allows_response(now);
        if self.lease.start_renewal(now, if is_blocked { now } else { io.active_at }) {
            shared.calls.start(io.id, StoreCall::RenewLease(self.id));
        }
        Ok(())
    }

    /// Responds to the current work if it is complete. Returns whether no work is left.
    fn finish_current(
        &mut self,
        io: &mut ClientIo,
        shared: &mut SharedState,
        now: Time,
    ) -> Result<bool, ConnectionEnd> {
        let needed = match &self.current {
            CurrentWork::Handshake(_) => Some(self.epoch),
            CurrentWork::None => return Ok(true),
            CurrentWork::Sync { revision, .. } => *revision,
            CurrentWork::Writes(batch) => batch.last_zxid(),
        };
        if !needed.is_some_and(|revision| shared.has_reached(revision, io.id)) {
            return Ok(false);
        }
        match mem::take(&mut self.current) {
            CurrentWork::Handshake(response) => {
                io.traffic.responses += 1;
                response.encode(&mut io.output);
            }
            CurrentWork::None => {}
            CurrentWork::Sync { origin, path, .. } => {
                let header = ResponseHeader::ok(origin.xid, shared.mirror.revision);
                header.start(&mut io.output).string(path);
                io.count_response(now, origin);
            }
            CurrentWork::Writes(mut batch) => {
                batch.respond(io, now);
                if batch.closes_session() {
                    return Err(ConnectionEnd);
                }
            }
        }
        Ok(true)
    }

    /// Starts the next request. Returns whether there was one.
    fn start_next(
        &mut self,
        io: &mut ClientIo,
        shared: &mut SharedState,
        now: Time,
    ) -> Result<bool, ConnectionEnd> {
        if let Some((batch, writes, len)) = WriteBatch::take(io, now) {
            let (session, epoch, identities) = (self.id, self.epoch, io.identities.clone());
            let len = len + local::identity_bytes(&identities);
            shared.calls.apply(
                io.id,
                TreeCommand::Write { session, epoch, identities, writes },
                len,
            );
            self.current = CurrentWork::Writes(batch);
            return Ok(true);
        }
        let Some(QueuedRequest { origin, request, .. }) = io.dequeue_if(now, |_| true) else {
            return Ok(false);
        };
        if let Ok(Request::Sync { path }) = request {
            shared.calls.start(io.id, StoreCall::ReadRevision);
            self.current = CurrentWork::Sync { origin, path, revision: None };
        } else {
            io.count_response(now, origin);
            local::respond(io, shared, self.id, origin.xid, request)?;
        }
        Ok(true)
    }
}

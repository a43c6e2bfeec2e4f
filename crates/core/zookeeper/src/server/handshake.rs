//! Opens or resumes the session of a new connection.
//!
//! Both are writes, and the response waits until the mirror has that write. The client therefore
//! sees every write that was acknowledged before it connected.

use sha2::{Digest, Sha256};
use synod_base::{Revision, Time};
use synod_znode::{PasswordHash, SessionEntry, SessionId, TreeCommand, WriteResult};

use super::shared::SharedState;
use crate::lease_timer::LeaseTimer;
use crate::wire::{ConnectRequest, ConnectResponse, PASSWORD_LEN};
use crate::{ClientFault, ConnectionId, SESSION_TIMEOUTS_MS, StoreCall, StoreReply};

#[derive(Debug)]
pub(super) struct Handshake {
    connection: ConnectionId,
    /// For a new session, this gets the password, the id and the negotiated timeout.
    request: ConnectRequest,
    /// The start of a new session's lease grant.
    granted_at: Option<Time>,
    step: HandshakeStep,
}

#[derive(Clone, Copy, Debug)]
enum HandshakeStep {
    /// The client has seen a zxid that the mirror lacks. The member may be behind, or the client may
    /// come from another cluster.
    CheckingZxid,
    GrantingLease,
    WritingSession,
    CatchingUp {
        epoch: Revision,
    },
    Finished(HandshakeOutcome),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum HandshakeOutcome {
    Established {
        session: SessionId,
        epoch: Revision,
        lease: LeaseTimer,
    },
    /// The session has ended, never existed, or has another password.
    Expired,
    /// The connection closes without a response, so that the client tries another server.
    Refused(Option<ClientFault>),
}

impl Handshake {
    pub(super) fn start(
        shared: &mut SharedState,
        now: Time,
        connection: ConnectionId,
        mut request: ConnectRequest,
        new_password: [u8; PASSWORD_LEN],
    ) -> Self {
        if request.session == SessionId::default() {
            request.password = new_password.to_vec();
        }
        let mut handshake =
            Self { connection, request, granted_at: None, step: HandshakeStep::CheckingZxid };
        if shared.mirror.revision == Revision::ZERO {
            handshake.step = HandshakeStep::Finished(HandshakeOutcome::Refused(None));
        } else if handshake.request.last_zxid > shared.mirror.revision {
            shared.calls.start(connection, StoreCall::ReadRevision);
        } else {
            handshake.step = handshake.take_session(shared, now);
        }
        handshake
    }

    fn take_session(&mut self, shared: &mut SharedState, now: Time) -> HandshakeStep {
        let session = self.request.session;
        if session == SessionId::default() {
            self.granted_at = Some(now);
            let ttl = LeaseTimer::new(self.timeout_ms(), None).ttl();
            shared.calls.start(self.connection, StoreCall::GrantLease(ttl));
            return HandshakeStep::GrantingLease;
        }
        let password = self.password();
        // The write fails while the log is full, and the session must outlast the client's retries.
        if let Some(SessionEntry::Live { record, .. }) = shared.mirror.session(session)
            && record.password == password
        {
            shared.calls.start_detached(StoreCall::RenewLease(session));
        }
        let command = TreeCommand::ResumeSession { session, password };
        shared.calls.apply(self.connection, command, 0);
        HandshakeStep::WritingSession
    }

    pub(super) fn on_reply(&mut self, shared: &mut SharedState, now: Time, reply: &StoreReply) {
        self.step = match (self.step, reply) {
            (HandshakeStep::CheckingZxid, StoreReply::Revision(newest))
                if self.request.last_zxid <= *newest =>
            {
                self.take_session(shared, now)
            }
            (HandshakeStep::CheckingZxid, &StoreReply::Revision(newest)) => {
                let fault = ClientFault::FutureZxid { seen: self.request.last_zxid, newest };
                HandshakeStep::Finished(HandshakeOutcome::Refused(Some(fault)))
            }
            (HandshakeStep::GrantingLease, &StoreReply::Lease(session)) => {
                self.request.session = session;
                let (timeout_ms, password) = (self.timeout_ms(), self.password());
                let command = TreeCommand::OpenSession { session, timeout_ms, password };
                shared.calls.apply(self.connection, command, 0);
                HandshakeStep::WritingSession
            }
            (HandshakeStep::WritingSession, StoreReply::Applied(results)) => {
                match results.first() {
                    Some(WriteResult { zxid, outcome: Ok(_) }) => {
                        HandshakeStep::CatchingUp { epoch: *zxid }
                    }
                    Some(_) if self.granted_at.is_none() => {
                        HandshakeStep::Finished(HandshakeOutcome::Expired)
                    }
                    _ => HandshakeStep::Finished(HandshakeOutcome::Refused(None)),
                }
            }
            _ => HandshakeStep::Finished(HandshakeOutcome::Refused(None)),
        };
    }

    /// Returns the outcome, once there is one.
    pub(super) fn outcome(&self, shared: &mut SharedState) -> Option<HandshakeOutcome> {
        let session = self.request.session;
        match self.step {
            HandshakeStep::CatchingUp { epoch } if shared.has_reached(epoch, self.connection) => {
                Some(match shared.mirror.session(session) {
                    Some(SessionEntry::Live { record, epoch: current }) if current == epoch => {
                        let lease = LeaseTimer::new(record.timeout_ms, self.granted_at);
                        HandshakeOutcome::Established { session, epoch, lease }
                    }
                    _ => HandshakeOutcome::Refused(None),
                })
            }
            HandshakeStep::Finished(outcome) => Some(outcome),
            _ => None,
        }
    }

    /// Returns the response for a session with this lease, or without one, for an expired session.
    pub(super) fn response(&self, lease: Option<&LeaseTimer>) -> ConnectResponse {
        let (timeout_ms, session, password) = match lease {
            Some(lease) => {
                let ConnectRequest { session, password, .. } = &self.request;
                (lease.timeout().as_millis() as i32, *session, password.clone())
            }
            None => (0, SessionId::default(), vec![0; PASSWORD_LEN]),
        };
        let read_only = self.request.read_only.map(|_| false);
        ConnectResponse { timeout_ms, session, password, read_only }
    }

    fn timeout_ms(&self) -> u32 {
        let requested = u32::try_from(self.request.timeout_ms).unwrap_or(0);
        requested.clamp(*SESSION_TIMEOUTS_MS.start(), *SESSION_TIMEOUTS_MS.end())
    }

    fn password(&self) -> PasswordHash {
        PasswordHash(Sha256::digest(&self.request.password).into())
    }
}

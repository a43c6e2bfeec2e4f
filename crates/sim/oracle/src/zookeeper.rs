//! Checks ZooKeeper's guarantees (Hunt et al., "ZooKeeper", 2010, §2.3) from what clients observe.
//!
//! Each write stores unique data, which identifies its request in the first member that applies it.
//! A model executes those requests in zxid order, and every response and watch event is
//! compared with the model at its zxid.

mod history;
mod model;
mod sessions;
mod watches;

use std::collections::{BTreeMap, VecDeque};

use synod_base::{Revision, Time};
use synod_record::{ClientId, Observation, Script, Violation, ZooKeeperObservation};
use synod_znode::{ErrorCode, SessionId};
use synod_zookeeper::wire::{Request, Response};

use self::history::TreeHistory;
use self::sessions::SessionTracker;
use self::watches::WatchModel;
use crate::oracle::OracleError;

const LOCK_RECIPE: &str = "lock-recipe";
const MONOTONIC_READS: &str = "monotonic-reads";
const REQUEST_ORDER: &str = "request-order";
const SESSION_END: &str = "session-end";
const SYNC: &str = "sync";
const TREE: &str = "tree";
const ZNODE_WATCH: &str = "znode-watch";

#[derive(Debug)]
pub(crate) struct ZooKeeperOracles {
    history: TreeHistory,
    sessions: SessionTracker,
    clients: BTreeMap<ClientId, ClientView>,
}

#[derive(Debug, Default)]
struct ClientView {
    session: SessionId,
    in_flight: VecDeque<SentRequest>,
    /// The newest zxid in any response or event, on any connection.
    newest_seen: Revision,
    watches: WatchModel,
}

#[derive(Debug)]
struct SentRequest {
    request: Request,
    /// The number of writes that all clients had sent before. It is also the id of a write.
    position: usize,
    sent_at: Time,
    /// The newest committed revision at that time.
    committed: Revision,
}

impl ZooKeeperOracles {
    pub(crate) fn new(script: &Script) -> Self {
        let sessions = SessionTracker::new(script);
        Self { history: TreeHistory::new(), sessions, clients: BTreeMap::new() }
    }

    /// Returns whether the checks ended early, because a revision was compacted before it was seen.
    pub(crate) fn is_undecided(&self) -> bool {
        self.history.has_gap()
    }

    pub(crate) fn observe(&mut self, now: Time, seen: &Observation<'_>) -> Result<(), Violation> {
        match *seen {
            _ if self.history.has_gap() => Ok(()),
            Observation::Started { replica, .. } | Observation::Stepped { replica, .. } => {
                self.history.catch_up(now, replica.keyspaces(), &mut self.sessions)
            }
            Observation::ZooKeeper { client, seen } => self.on_client(now, client, seen),
            _ => Ok(()),
        }
    }

    fn on_client(
        &mut self,
        now: Time,
        client: ClientId,
        seen: ZooKeeperObservation<'_>,
    ) -> Result<(), Violation> {
        let view = self.clients.entry(client).or_default();
        match seen {
            ZooKeeperObservation::Connected { session, timeout, sent_at } => {
                *view = ClientView { session, newest_seen: view.newest_seen, ..Default::default() };
                self.history.on_connected(client);
                self.sessions.on_connected(session, client, timeout, sent_at)
            }
            ZooKeeperObservation::Event(event) => {
                if let Some(zxid) = event.zxid {
                    view.see(client, zxid, &self.history)?;
                }
                let checked = view.watches.on_event(&self.history, event);
                checked.map_err(|problem| violation(ZNODE_WATCH, client, &problem))
            }
            ZooKeeperObservation::Expired { session } => {
                self.history.check_session_is_gone(client, session, &self.sessions)
            }
            ZooKeeperObservation::Lock { is_held } => {
                self.sessions.on_lock(now, view.session, is_held)
            }
            ZooKeeperObservation::Response { header, response, sent_at } => {
                let sent = view.in_flight.pop_front().expect("clients check the xid");
                self.sessions.on_response(view.session, sent.sent_at, sent_at)?;
                self.on_response(client, &sent, header.zxid.unwrap_or_default(), response)
            }
            ZooKeeperObservation::Sent(request) => {
                if *request == Request::CloseSession {
                    self.sessions.on_closing(view.session);
                }
                let position = self.history.on_sent(client, view.session, request);
                let (request, committed) = (request.clone(), self.history.newest());
                view.in_flight.push_back(SentRequest {
                    request,
                    position,
                    sent_at: now,
                    committed,
                });
                Ok(())
            }
        }
    }

    fn on_response(
        &mut self,
        client: ClientId,
        sent: &SentRequest,
        zxid: Revision,
        response: &Response,
    ) -> Result<(), Violation> {
        let view = self.clients.entry(client).or_default();
        view.see(client, zxid, &self.history)?;
        if matches!(sent.request, Request::Sync { .. }) && zxid < sent.committed {
            let problem = format!("synced to {zxid}, but {} was committed before", sent.committed);
            return Err(violation(SYNC, client, &problem));
        }
        let checked = view.watches.on_response(&self.history, &sent.request, zxid);
        checked.map_err(|problem| violation(ZNODE_WATCH, client, &problem))?;
        match (&sent.request, response) {
            // An abandoned handshake may take the session from a newer connection.
            (_, Response::Error(code)) if *code == ErrorCode::SessionMoved as i32 => Ok(()),
            (Request::CloseSession, _) => {
                self.history.check_session_is_gone(client, view.session, &self.sessions)
            }
            _ => self.history.check_response(client, sent, zxid, response),
        }
    }
}

impl ClientView {
    fn see(
        &mut self,
        client: ClientId,
        zxid: Revision,
        history: &TreeHistory,
    ) -> Result<(), Violation> {
        if zxid == Revision::ZERO || zxid > history.newest() {
            return Err(violation(TREE, client, &format!("saw zxid {zxid}, which no member has")));
        }
        if zxid < self.newest_seen {
            let problem = format!("saw zxid {zxid} after {}", self.newest_seen);
            return Err(violation(MONOTONIC_READS, client, &problem));
        }
        self.newest_seen = zxid;
        Ok(())
    }
}

/// Returns a violation whose message is the client's name and `problem`.
fn violation(oracle: &'static str, client: ClientId, problem: &str) -> Violation {
    let OracleError { message, nodes } =
        OracleError::client(client, format!("c{client} {problem}"));
    Violation { oracle, message, nodes }
}

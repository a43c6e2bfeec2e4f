//! The server: its inputs, its outputs, and the work that concerns several connections.

mod connection;
mod handshake;
mod session;
mod shared;

use core::mem;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use synod_base::{Revision, Time};
use synod_keyspace::{Event, KeyValue};
use synod_znode::keys::{self, TreeKey};
use synod_znode::{Permissions, SessionId, StoredAcl, TreeCommand};

use self::connection::Connection;
use self::shared::{CallOwner, SharedState};
pub use self::shared::{ClientInfo, ServerOptions};
use crate::mirror::{Mirror, node_changes};
use crate::watches::Notification;
use crate::wire::WatchEvent;
use crate::{
    CallToken, ClientFault, ConnectionId, ServerStats, StoreCall, StoreReply, TrafficStats,
};

/// The interval at which a driver calls [`ZooKeeperServer::on_tick`].
pub const TICK: Duration = Duration::from_secs(1);

/// The interval between checks for expired container and TTL nodes.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionStatus {
    /// The driver sends the remaining output, closes the socket, and calls
    /// [`ZooKeeperServer::remove`].
    Closed,
    /// Too many requests are queued. The driver stops reading until the status changes.
    Paused,
    Reading,
}

/// Serves ZooKeeper's protocol on one member.
///
/// After any input, the driver starts the [calls](Self::take_calls), and sends the output of the
/// [changed connections](Self::take_changed).
#[derive(Debug)]
pub struct ZooKeeperServer {
    shared: SharedState,
    connections: BTreeMap<ConnectionId, Connection>,
    last_connection: u64,
    /// The traffic of the connections that were removed.
    past_traffic: TrafficStats,
    next_expiry_check: Time,
}

impl ZooKeeperServer {
    /// Creates a server, which refuses clients until it has a [snapshot](Self::on_snapshot).
    #[must_use]
    pub fn new(options: ServerOptions) -> Self {
        Self {
            shared: SharedState::new(options),
            connections: BTreeMap::new(),
            last_connection: 0,
            past_traffic: TrafficStats::default(),
            next_expiry_check: Time::ZERO,
        }
    }

    pub fn accept(&mut self, now: Time, client: ClientInfo) -> ConnectionId {
        self.last_connection += 1;
        let id = ConnectionId(self.last_connection);
        self.connections.insert(id, Connection::new(id, now, client));
        id
    }

    /// Forgets a connection whose socket is closed. Its session lasts until it times out.
    pub fn remove(&mut self, id: ConnectionId) {
        if let Some(mut connection) = self.connections.remove(&id) {
            connection.close(&mut self.shared);
            self.past_traffic.merge(&connection.stats().traffic);
        }
    }

    /// Takes the next bytes of a connection. They need not end with a packet.
    pub fn on_input(&mut self, now: Time, id: ConnectionId, bytes: &[u8]) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.on_input(&mut self.shared, now, bytes);
        }
    }

    /// Replaces `out` with the bytes to send. While it gets any, the driver calls this again once
    /// it has sent them.
    pub fn take_output(&mut self, now: Time, id: ConnectionId, out: &mut Vec<u8>) {
        out.clear();
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.take_output(&mut self.shared, now, out);
        }
    }

    #[must_use]
    pub fn status(&self, id: ConnectionId) -> ConnectionStatus {
        self.connections.get(&id).map_or(ConnectionStatus::Closed, Connection::status)
    }

    /// Returns the reason that a connection was closed, if its client is at fault.
    #[must_use]
    pub fn fault(&self, id: ConnectionId) -> Option<ClientFault> {
        self.connections.get(&id)?.fault
    }

    /// Returns the connections that may have new output or a new status. The connection of an
    /// [input](Self::on_input) is not listed, and another may be listed twice.
    pub fn take_changed(&mut self) -> Vec<ConnectionId> {
        mem::take(&mut self.shared.changed)
    }

    pub fn take_calls(&mut self) -> Vec<(CallToken, StoreCall)> {
        self.shared.calls.take_new()
    }

    #[must_use]
    pub fn has_calls(&self) -> bool {
        self.shared.calls.has_new()
    }

    pub fn on_reply(&mut self, now: Time, token: CallToken, reply: StoreReply) {
        let Some(CallOwner::Connection(id, purpose)) = self.shared.calls.finish(token) else {
            return;
        };
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.on_reply(&mut self.shared, now, purpose, reply);
        }
    }

    /// Replaces the mirror with all keys of the keyspace at `revision`.
    ///
    /// Watches may have missed changes, so all connections are closed. Clients then restore their
    /// watches, as after any disconnection.
    pub fn on_snapshot(&mut self, kvs: Vec<Arc<KeyValue>>, revision: Revision) {
        for connection in self.connections.values_mut() {
            connection.close(&mut self.shared);
        }
        self.shared.mirror = Mirror::new(kvs, revision);
        self.remove_ended_sessions();
    }

    /// Advances the mirror to `revision`. `events` are those of all revisions since the last input.
    pub fn on_events(&mut self, now: Time, events: &[Arc<Event>], revision: Revision) {
        for events in events.chunk_by(|left, right| left.kv.mod_revision == right.kv.mod_revision) {
            self.apply_revision(now, events);
        }
        self.shared.mirror.revision = revision;
        while let Some(id) = self.shared.pop_caught_up() {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.wake(&mut self.shared, now);
            }
        }
    }

    fn apply_revision(&mut self, now: Time, events: &[Arc<Event>]) {
        // A connection whose session has moved or ended gets no further event.
        for event in events.iter().filter(|event| event.kv.key.starts_with(keys::SESSIONS)) {
            if let Some(TreeKey::Session(session)) = TreeKey::parse(&event.kv.key) {
                self.on_session_changed(session, &event.kv);
            }
        }
        if !self.shared.watches.is_empty() {
            let changes = node_changes(events);
            for notification in self.shared.watches.trigger_all(&self.shared.mirror, &changes) {
                self.notify(&notification, events[0].kv.mod_revision);
            }
        }
        for event in events {
            self.shared.mirror.apply(now, &event.kv);
        }
    }

    fn on_session_changed(&mut self, session: SessionId, kv: &KeyValue) {
        let id = self.shared.sessions.get(&session);
        if let Some(connection) = id.and_then(|id| self.connections.get_mut(id))
            && !connection.is_closing_session()
        {
            connection.close(&mut self.shared);
        }
        if kv.lease.is_none() && !kv.is_tombstone() {
            self.shared.calls.maintain(TreeCommand::RemoveSession { session }, 0);
        }
    }

    fn notify(&mut self, notification: &Notification<'_>, zxid: Revision) {
        let Notification { event, path, acl, connections } = notification;
        let event = WatchEvent { event: *event, path: (*path).to_owned(), zxid: Some(zxid) };
        for id in connections {
            if let Some(connection) = self.connections.get_mut(id)
                && StoredAcl(acl).check(Permissions::READ, connection.identities()).is_ok()
            {
                connection.on_event(&mut self.shared, &event);
            }
        }
    }

    /// Closes silent connections, and deletes what has expired. `wall_ms` is the Unix time.
    pub fn on_tick(&mut self, now: Time, wall_ms: u64) {
        for connection in self.connections.values_mut().filter(|it| it.has_timed_out(now)) {
            connection.close(&mut self.shared);
        }
        // Every member does this. The store checks each deletion again, so duplicates are harmless.
        if self.shared.calls.is_maintaining() {
            return;
        }
        self.remove_ended_sessions();
        if now >= self.next_expiry_check {
            self.next_expiry_check = now + EXPIRY_INTERVAL;
            for (path, mzxid) in self.shared.mirror.expired_nodes(now, wall_ms) {
                let len = path.len();
                self.shared.calls.maintain(TreeCommand::DeleteExpired { path, mzxid }, len);
            }
        }
    }

    fn remove_ended_sessions(&mut self) {
        for session in self.shared.mirror.ended_sessions.iter().copied() {
            self.shared.calls.maintain(TreeCommand::RemoveSession { session }, 0);
        }
    }

    #[must_use]
    pub fn stats(&self) -> ServerStats {
        let connections: Vec<_> = self.connections.values().map(Connection::stats).collect();
        let mut traffic = self.past_traffic;
        connections.iter().for_each(|connection| traffic.merge(&connection.traffic));
        let Mirror { revision, totals, .. } = &self.shared.mirror;
        let (watching_connections, watched_paths, watches) = self.shared.watches.counts();
        ServerStats {
            zxid: *revision,
            traffic,
            connections,
            nodes: totals.nodes.cast_unsigned(),
            ephemerals: totals.ephemerals.cast_unsigned(),
            sessions: totals.sessions.cast_unsigned(),
            data_bytes: totals.bytes.cast_unsigned(),
            watching_connections,
            watched_paths,
            watches,
        }
    }
}

//! The server behind its lock, and the wake-ups of the tasks around it.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use synod_base::Time;
use synod_serve::LogThrottle;
use synod_zookeeper::{ClientInfo, ConnectionId, ServerOptions, ZooKeeperServer};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::address_limit::AddressLimit;

#[derive(Debug)]
pub(crate) struct SharedServer {
    state: Mutex<ServerState>,
    /// Wakes the store's task.
    pub(crate) has_calls: Notify,
    fault_warnings: LogThrottle,
    pub(crate) address_limit: AddressLimit,
    started: Instant,
}

#[derive(Debug)]
struct ServerState {
    server: ZooKeeperServer,
    connections: HashMap<ConnectionId, Arc<Notify>>,
}

impl SharedServer {
    pub(crate) fn new(options: ServerOptions, max_connections: u32) -> Self {
        let state =
            ServerState { server: ZooKeeperServer::new(options), connections: HashMap::new() };
        Self {
            state: Mutex::new(state),
            has_calls: Notify::new(),
            fault_warnings: LogThrottle::default(),
            address_limit: AddressLimit::new(max_connections),
            started: Instant::now(),
        }
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn now(&self) -> Time {
        Time::ZERO + self.uptime()
    }

    /// Gives the server an input, and wakes the tasks that it has work for.
    pub(crate) fn with<T>(&self, step: impl FnOnce(&mut ZooKeeperServer, Time) -> T) -> T {
        let mut state = self.state.lock();
        let result = step(&mut state.server, self.now());
        let changed = state.server.take_changed();
        let woken: Vec<_> =
            changed.iter().filter_map(|id| state.connections.get(id).cloned()).collect();
        let has_calls = state.server.has_calls();
        drop(state);
        woken.iter().for_each(|connection| connection.notify_one());
        if has_calls {
            self.has_calls.notify_one();
        }
        result
    }

    /// Logs why a client was disconnected, since the protocol cannot tell the client.
    pub(crate) fn warn(&self, address: &str, fault: &dyn Display) {
        if let Some(suppressed) = self.fault_warnings.allow(Instant::now().into_std()) {
            tracing::warn!(address, %fault, suppressed, "disconnected a ZooKeeper client");
        }
    }

    pub(crate) fn accept(&self, client: ClientInfo) -> ConnectionGuard<'_> {
        let (mut state, changed) = (self.state.lock(), Arc::new(Notify::new()));
        let id = state.server.accept(self.now(), client);
        state.connections.insert(id, Arc::clone(&changed));
        ConnectionGuard { server: self, id, changed }
    }
}

/// Removes its connection from the server when it is dropped.
pub(crate) struct ConnectionGuard<'a> {
    pub(crate) server: &'a SharedServer,
    pub(crate) id: ConnectionId,
    /// Notified when the connection may have new output or a new status.
    pub(crate) changed: Arc<Notify>,
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.server.state.lock();
        state.connections.remove(&self.id);
        state.server.remove(self.id);
    }
}

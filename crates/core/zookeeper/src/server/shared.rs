//! The state that all connections of a server use.

use core::mem;
use std::collections::{BTreeMap, BTreeSet};

use synod_base::Revision;
use synod_znode::{Identity, SessionId, TreeCommand};

use crate::mirror::Mirror;
use crate::watches::WatchTable;
use crate::wire::PASSWORD_LEN;
use crate::{CallToken, ConnectionId, StoreCall};

/// An upper bound of a command's encoded size without its paths, data and identities.
const COMMAND_OVERHEAD: usize = 64;

#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// Returns the base64 of the SHA-1 of `user:password`.
    pub digest: fn(&[u8]) -> String,
    /// The `user:digest` of the superuser.
    pub super_digest: Option<String>,
}

/// The facts about a new connection that only the driver has.
#[derive(Clone, Debug)]
pub struct ClientInfo {
    /// The client's address and port, for monitoring.
    pub address: String,
    /// Its `ip` identity, and with a client certificate, its `x509` identity.
    pub identities: Vec<Identity>,
    /// Random bytes, which become the password if the client opens a session.
    pub password: [u8; PASSWORD_LEN],
}

#[derive(Debug)]
pub(super) struct SharedState {
    pub(super) options: ServerOptions,
    pub(super) mirror: Mirror,
    pub(super) watches: WatchTable,
    pub(super) calls: CallTable,
    /// The connection of each session that this member serves.
    pub(super) sessions: BTreeMap<SessionId, ConnectionId>,
    pub(super) changed: Vec<ConnectionId>,
    /// Connections that wait for the mirror to reach a revision.
    waiting: BTreeSet<(Revision, ConnectionId)>,
}

impl SharedState {
    pub(super) fn new(options: ServerOptions) -> Self {
        Self {
            options,
            mirror: Mirror::default(),
            watches: WatchTable::default(),
            calls: CallTable::default(),
            sessions: BTreeMap::new(),
            changed: Vec::new(),
            waiting: BTreeSet::new(),
        }
    }

    /// Returns whether the mirror has reached `revision`. If not, the connection is woken then.
    pub(super) fn has_reached(&mut self, revision: Revision, connection: ConnectionId) -> bool {
        let has_reached = self.mirror.revision >= revision;
        if !has_reached {
            self.waiting.insert((revision, connection));
        }
        has_reached
    }

    pub(super) fn pop_caught_up(&mut self) -> Option<ConnectionId> {
        self.waiting.first().filter(|(revision, _)| *revision <= self.mirror.revision)?;
        self.waiting.pop_first().map(|(_, connection)| connection)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum CallOwner {
    Connection(ConnectionId, CallPurpose),
    /// A deletion that the next tick repeats if it fails.
    Maintenance,
    None,
}

/// A connection has at most one call in flight for each purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallPurpose {
    Renewal,
    Request,
}

/// The calls without a reply.
#[derive(Debug, Default)]
pub(super) struct CallTable {
    owners: BTreeMap<CallToken, CallOwner>,
    new: Vec<(CallToken, StoreCall)>,
    last_token: u64,
    maintenance_calls: usize,
}

impl CallTable {
    pub(super) fn start(&mut self, connection: ConnectionId, call: StoreCall) {
        let is_renewal = matches!(call, StoreCall::RenewLease(_));
        let purpose = if is_renewal { CallPurpose::Renewal } else { CallPurpose::Request };
        self.push(CallOwner::Connection(connection, purpose), call);
    }

    /// Starts a command whose paths, data and identities have `len` bytes.
    pub(super) fn apply(&mut self, connection: ConnectionId, command: TreeCommand, len: usize) {
        self.start(connection, StoreCall::Apply { command, len: len + COMMAND_OVERHEAD });
    }

    pub(super) fn maintain(&mut self, command: TreeCommand, len: usize) {
        self.maintenance_calls += 1;
        let call = StoreCall::Apply { command, len: len + COMMAND_OVERHEAD };
        self.push(CallOwner::Maintenance, call);
    }

    /// Starts a call whose reply is ignored.
    pub(super) fn start_detached(&mut self, call: StoreCall) {
        self.push(CallOwner::None, call);
    }

    fn push(&mut self, owner: CallOwner, call: StoreCall) {
        self.last_token += 1;
        self.owners.insert(CallToken(self.last_token), owner);
        self.new.push((CallToken(self.last_token), call));
    }

    pub(super) fn finish(&mut self, token: CallToken) -> Option<CallOwner> {
        let owner = self.owners.remove(&token)?;
        self.maintenance_calls -= usize::from(matches!(owner, CallOwner::Maintenance));
        Some(owner)
    }

    pub(super) fn is_maintaining(&self) -> bool {
        self.maintenance_calls > 0
    }

    pub(super) fn has_new(&self) -> bool {
        !self.new.is_empty()
    }

    pub(super) fn take_new(&mut self) -> Vec<(CallToken, StoreCall)> {
        mem::take(&mut self.new)
    }
}

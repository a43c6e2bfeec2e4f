//! What a log entry asks the state machine to do.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{Bytes, ClientId, KeyspaceId, LeaseId, Position, Revision, Time};

use crate::{Compare, HistoryBudget, RecordRetention, Txn};

/// A command and who asked for it. These are the bytes of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRequest {
    /// Who asked. Raft ignores it, PBFT checks it.
    pub origin: RequestOrigin,
    /// Wall-clock time agreed by being in the entry, nanoseconds since the Unix epoch.
    pub time: Time,
    pub command: Command,
}

/// Who asked for a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestOrigin {
    /// The client's session; zero for none, then the command is done as often as it is in the log.
    pub client: ClientId,
    /// The client's own counter: one number per command, the same when it is sent again. At most
    /// [`SESSION_WINDOW`](crate::SESSION_WINDOW) commands may be on their way at once. Zero
    /// without a session.
    pub sequence: u64,
    /// A signature over the command by the client, where the protocol asks for one.
    pub signature: Option<Bytes>,
}

/// A change of the replicated state. Each variant has a fixed tag byte in its encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Drops the history of a keyspace below a revision. The newest version of each key at or
    /// below it stays readable.
    Compact {
        keyspace: KeyspaceId,
        /// The new compaction revision.
        revision: Revision,
    },
    /// Makes a keyspace, at revision 1, unless one with this name exists.
    CreateKeyspace {
        /// The keyspace's unique name.
        name: String,
        /// Live plus history bytes it may hold; zero for no limit.
        quota_bytes: u64,
    },
    /// Lets a keyspace's oldest records go, as its [`RecordRetention`] allows. Only a leader gives this command.
    DropRecords {
        keyspace: KeyspaceId,
        /// The oldest record when that was decided; if it is another one by now nothing happens.
        from: Position,
        /// The oldest record that stays.
        below: Position,
        /// Bytes of those that go.
        bytes: u64,
    },
    /// Ends leases whose generation still holds; others in the batch are skipped.
    LeaseExpire {
        /// The leases with the generation that the leader saw expire.
        expired: Vec<LeaseExpiry>,
    },
    /// Makes a lease.
    LeaseGrant {
        /// The client's choice, or zero to have one made from the entry's index.
        id: LeaseId,
        /// How long it lives without a renewal. At least one second.
        ttl: Duration,
    },
    /// Ends a lease at once, as if it had expired.
    LeaseRevoke { id: LeaseId },
    /// Ends a lease at once, unless it has other keys than were expected or a compare fails: for those
    /// who may not delete every key.
    LeaseRevokeIf {
        id: LeaseId,
        /// The keys that it may take along. Not all of them need to be attached.
        keys: Vec<(KeyspaceId, Bytes)>,
        /// What must hold besides.
        compares: Vec<Compare>,
    },
    /// Changes nothing. A leader's first entry.
    Noop,
    /// Raises the feature level: from here on entries may do what it brings. It never falls.
    RaiseFeatures { level: u32 },
    /// Ends a client's session. A session that ends itself so has no answer remembered.
    SessionClose { client: ClientId },
    /// Opens a session for a client. Should the answer be lost, the client opens another one, and
    /// the first ends when it was idle for long.
    SessionOpen,
    /// Says anew how much a keyspace may hold. What is `None` stays as it is.
    SetBudgets {
        keyspace: KeyspaceId,
        /// Live plus history bytes it may hold; zero for no limit.
        quota_bytes: Option<u64>,
        /// Bounds on its history, in the place of the group's.
        history: Option<HistoryBudget>,
    },
    /// Says anew how many records of streams a keyspace keeps. What is `None` stays as it is.
    SetRetention {
        keyspace: KeyspaceId,
        /// Bytes that its records may have; zero for no limit. When there is no more room, appends are refused.
        quota_bytes: Option<u64>,
        /// Which may go.
        retention: Option<RecordRetention>,
    },
    /// Moves a keyspace on past a revision that was made elsewhere, and forgets its past: whoever
    /// saw the other store finds nothing here that it could take for what it knows. Does nothing
    /// where the keyspace has come that far.
    SkipRevisions {
        keyspace: KeyspaceId,
        /// The newest revision made elsewhere, or a later one.
        past: Revision,
    },
    /// Compares and writes atomically.
    Txn(Txn),
}

/// A lease seen to expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseExpiry {
    pub lease: LeaseId,
    /// Its generation then. A re-granted id has another.
    pub generation: u64,
}

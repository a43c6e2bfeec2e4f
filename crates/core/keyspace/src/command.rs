//! The commands that log entries carry.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{Bytes, ClientId, KeyspaceId, LeaseId, Position, Revision, Time};
use synod_znode::TreeCommand;

use crate::{Compare, HistoryBudget, RecordRetention, Txn};

/// The payload of a log entry: a command with its origin and timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandRequest {
    /// Used to detect duplicate requests. Only PBFT verifies its signature.
    pub origin: RequestOrigin,
    /// Wall-clock time in nanoseconds since the Unix epoch. It is part of the entry so that all
    /// members use the same value.
    pub time: Time,
    pub command: Command,
}

/// Identifies the client request that submitted a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestOrigin {
    /// The client's session, or zero for none. Without a session, duplicates in the log are not
    /// detected.
    pub client: ClientId,
    /// The client's sequence number, which a retry reuses. At most
    /// [`SESSION_WINDOW`](crate::SESSION_WINDOW) commands may be in flight. Zero without a session.
    pub sequence: u64,
    /// The client's signature over the command, if the protocol requires one.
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
    /// Creates a keyspace at revision 1, unless one with this name exists.
    CreateKeyspace {
        /// The keyspace's unique name.
        name: String,
        /// Limit on live plus history bytes; zero for no limit.
        quota_bytes: u64,
    },
    /// Drops a keyspace's oldest records, as its [`RecordRetention`] allows. Only a leader proposes
    /// this command.
    DropRecords {
        keyspace: KeyspaceId,
        /// The oldest position at the time of the proposal. If that has changed, the command is a
        /// no-op.
        from: Position,
        /// The oldest position to keep.
        below: Position,
        /// Total size of the dropped records.
        bytes: u64,
    },
    /// Expires the leases whose generation still matches, and skips the others.
    LeaseExpire {
        /// The leases with the generation that the leader saw expire.
        expired: Vec<LeaseExpiry>,
    },
    /// Creates a lease.
    LeaseGrant {
        /// The id chosen by the client, or zero to derive one from the entry's index.
        id: LeaseId,
        /// Time to live without a renewal. At least one second.
        ttl: Duration,
    },
    /// Revokes a lease, with the same effect as its expiry.
    LeaseRevoke { id: LeaseId },
    /// Revokes a lease, unless it has unexpected keys or a compare fails. Used for clients that
    /// lack permission to delete every key.
    LeaseRevokeIf {
        id: LeaseId,
        /// The keys that the revocation may affect. They need not all be attached.
        keys: Vec<(KeyspaceId, Bytes)>,
        /// Additional conditions.
        compares: Vec<Compare>,
    },
    /// Changes nothing. A leader's first entry.
    Noop,
    /// Raises the feature level, so that later entries may use its features. The level never
    /// decreases.
    RaiseFeatures { level: u32 },
    /// Closes a client session. If a session closes itself, the response is not cached.
    SessionClose { client: ClientId },
    /// Opens a client session. If the response is lost, the client opens another, and the first
    /// expires after its idle timeout.
    SessionOpen,
    /// Updates a keyspace's size limits. `None` leaves a limit unchanged.
    SetBudgets {
        keyspace: KeyspaceId,
        /// Limit on live plus history bytes; zero for no limit.
        quota_bytes: Option<u64>,
        /// Overrides the group's history budget.
        history: Option<HistoryBudget>,
    },
    /// Updates the limits on a keyspace's stream records. `None` leaves a limit unchanged.
    SetRetention {
        keyspace: KeyspaceId,
        /// Limit on the total size of records, beyond which appends are rejected; zero for no
        /// limit.
        quota_bytes: Option<u64>,
        retention: Option<RecordRetention>,
    },
    /// Advances a keyspace past a revision of another store and compacts its history, so that
    /// clients of that store cannot mistake local revisions for ones they have seen. A no-op if the
    /// keyspace is already past that revision.
    SkipRevisions {
        keyspace: KeyspaceId,
        /// At least the other store's newest revision.
        past: Revision,
    },
    /// Changes the ZooKeeper tree in a keyspace. The commands apply in order, and each succeeds or
    /// fails alone. Unlike other entries, this one may write many revisions.
    Tree { keyspace: KeyspaceId, commands: Vec<TreeCommand> },
    /// Compares and writes atomically.
    Txn(Txn),
}

/// A lease that the leader saw expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseExpiry {
    pub lease: LeaseId,
    /// The lease's generation at that time. Granting the id again changes the generation.
    pub generation: u64,
}

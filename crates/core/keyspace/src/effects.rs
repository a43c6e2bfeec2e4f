//! The result of applying a log entry.

use alloc::vec::Vec;

use synod_base::{ClientId, KeyspaceId, LeaseId, Position, Revision};
use synod_znode::WriteResult;

use crate::{Lease, StoredRecord, TxnResponse};

/// The effects of a log entry: the client's response, and the changes to notify watchers of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyEffects {
    pub outcome: CommandOutcome,
    /// Each new revision, in order, with its keyspace. Its events are readable with
    /// [`Keyspaces::events`](crate::Keyspaces::events).
    pub changed: Vec<(KeyspaceId, Revision)>,
    /// The appended records, ordered by position.
    pub appended: Vec<StoredRecord>,
    /// The new oldest position of each keyspace that dropped records.
    pub dropped: Vec<(KeyspaceId, Position)>,
    /// The new compaction revision of each keyspace compacted, on request or by its budget.
    pub compacted: Vec<(KeyspaceId, Revision)>,
    /// Whether an earlier entry already ran this request. If so, this entry had no effect, and
    /// `outcome` is the original response, which may be out of date.
    pub duplicate: bool,
}

/// The response to a successful command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CommandOutcome {
    Compacted,
    /// The keyspace with the requested name.
    Keyspace {
        id: KeyspaceId,
        /// Whether this entry created the keyspace.
        created: bool,
    },
    /// The expired leases, excluding any whose generation no longer matched.
    LeaseExpired(Vec<LeaseId>),
    LeaseGranted(Lease),
    LeaseRevoked(LeaseId),
    #[default]
    Noop,
    SessionClosed(ClientId),
    /// The new session's id, which is nonzero and never reused.
    SessionOpened(ClientId),
    /// The results of each tree command.
    Tree(Vec<Vec<WriteResult>>),
    Txn(TxnResponse),
}

//! What an entry did.

use alloc::vec::Vec;

use synod_base::{ClientId, KeyspaceId, LeaseId, Position, Revision};

use crate::{Lease, StoredRecord, TxnResponse};

/// What an entry did: the answer to who asked, and whom to wake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyEffects {
    pub outcome: CommandOutcome,
    /// The new revision of each keyspace that changed, by keyspace id. Its events are readable
    /// with [`Keyspaces::events`](crate::Keyspaces::events).
    pub changed: Vec<(KeyspaceId, Revision)>,
    /// The records that it stored, in the order of their positions.
    pub appended: Vec<StoredRecord>,
    /// The oldest record that each keyspace keeps from now on of which some went.
    pub dropped: Vec<(KeyspaceId, Position)>,
    /// The new compaction revision of each keyspace compacted, on request or by its budget.
    pub compacted: Vec<(KeyspaceId, Revision)>,
    /// Whether the request was done by an earlier entry, and `outcome` is the answer it got then.
    /// This entry did nothing: what the outcome tells of may be long undone.
    pub duplicate: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CommandOutcome {
    Compacted,
    /// The keyspace with the wanted name.
    Keyspace {
        id: KeyspaceId,
        /// Whether this entry made it.
        created: bool,
    },
    /// The leases that ended; those whose generation no longer held are not among them.
    LeaseExpired(Vec<LeaseId>),
    LeaseGranted(Lease),
    LeaseRevoked(LeaseId),
    #[default]
    Noop,
    SessionClosed(ClientId),
    /// The session opened. Its id is not zero, and never given out again.
    SessionOpened(ClientId),
    Txn(TxnResponse),
}

//! The requests that the server makes to the store.

use core::time::Duration;

use synod_base::Revision;
use synod_znode::{SessionId, TreeCommand, WriteResult};

/// Identifies a call and its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallToken(pub(crate) u64);

/// A request to the store. Calls are independent, so they may run in any order. A driver must not
/// repeat one, and must reply to each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreCall {
    /// Applies a command to the tree's keyspace. The reply is [`StoreReply::Applied`].
    Apply {
        command: TreeCommand,
        /// An estimate of the command's encoded size.
        len: usize,
    },
    /// Grants a lease with this TTL, and an id that the store picks. The reply is
    /// [`StoreReply::Lease`].
    GrantLease(Duration),
    /// Reads the keyspace's revision linearizably. The reply is [`StoreReply::Revision`].
    ReadRevision,
    /// The reply is [`StoreReply::Lease`].
    RenewLease(SessionId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreReply {
    Applied(Vec<WriteResult>),
    /// The call was rejected, or its outcome is unknown.
    Failed,
    Lease(SessionId),
    Revision(Revision),
}

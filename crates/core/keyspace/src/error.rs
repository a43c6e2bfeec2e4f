//! Errors of rejected requests.

use synod_base::{ClientId, KeyspaceId, LeaseId, Position, Revision};
use thiserror::Error as ThisError;

/// The reason a request was rejected. A rejected request has no effect, except that its session, if
/// any, caches the error.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum Error {
    #[error("revision {requested} was compacted; the oldest readable is {compacted}")]
    Compacted {
        requested: Revision,
        /// The compaction revision.
        compacted: Revision,
    },
    /// Two writes of one transaction touch the same key.
    #[error("the transaction writes one key twice")]
    DuplicateKey,
    /// A put or a single-key range without a key.
    #[error("the key is empty")]
    EmptyKey,
    #[error("the stream's name is empty")]
    EmptyStreamName,
    /// Members of an earlier release would be unable to decode the command.
    #[error(
        "the request needs feature level {needed}, and the cluster has {level}; the level rises \
         automatically once every voter runs a release that supports it"
    )]
    FeatureLevelTooLow {
        /// The level that introduced the command.
        needed: u32,
        /// The cluster's current level.
        level: u32,
    },
    #[error("position {requested} is in the future; the newest is {newest}")]
    FuturePosition { requested: Position, newest: Position },
    #[error("revision {requested} is in the future; the newest is {newest}")]
    FutureRevision { requested: Revision, newest: Revision },
    #[error("a keyspace name must be 1 to 255 bytes long")]
    InvalidName,
    #[error("cannot keep the value or lease of a key that does not exist")]
    KeyNotFound,
    #[error("lease {0} already exists")]
    LeaseExists(LeaseId),
    #[error("lease {0} not found")]
    LeaseNotFound(LeaseId),
    #[error("a lease's TTL must be between 1 s and 9,000,000,000 s")]
    LeaseTtlOutOfRange,
    #[error("transactions may be nested at most {max} levels deep")]
    NestedTooDeep { max: usize },
    #[error("keyspace {keyspace} is full: {used} of {quota} bytes; delete keys or raise the quota")]
    QuotaExceeded {
        keyspace: KeyspaceId,
        /// Live plus history bytes held.
        used: u64,
        /// Bytes allowed.
        quota: u64,
    },
    /// The position is too old to evaluate an append condition against.
    #[error(
        "position {position} is too old to check the condition; read the newer records and retry"
    )]
    PositionTooOld { position: Position },
    /// The keyspace's record quota is exhausted.
    #[error(
        "the records of keyspace {keyspace} use {used} of {quota} bytes: raise the quota, or \
         keep fewer records"
    )]
    RecordQuotaExceeded { keyspace: KeyspaceId, used: u64, quota: u64 },
    /// Retention has dropped the requested records.
    #[error("the records before position {oldest} are no longer retained; resume reading there")]
    RecordsDropped { oldest: Position },
    /// An append that requires new records contains a duplicate.
    #[error("the record already exists at position {position}")]
    RecordExists {
        /// The stored position of the append's first duplicate.
        position: Position,
    },
    /// A newer record matches the query of the append's condition.
    #[error("the append conflicts with the record at position {position}; read it and retry")]
    AppendConflict { position: Position },
    /// The request's response is no longer cached. The request either ran exactly once, or arrived
    /// too late and will never run.
    #[error(
        "request {sequence} of session {client} already ran or arrived too late, and its \
         response is no longer cached; read the data to check its effect"
    )]
    ResponseEvicted { client: ClientId, sequence: u64 },
    /// The session was closed, timed out or never existed. This entry had no effect, but an earlier
    /// attempt may have.
    #[error("session {client} is not open; open another one")]
    SessionExpired { client: ClientId },
    /// The stream has more or fewer records than an append expects.
    #[error("the stream is at revision {found}, not {expected}; read it and retry")]
    StreamRevisionMismatch {
        expected: Revision,
        /// Zero if the stream does not exist.
        found: Revision,
    },
    #[error("the group already has the maximum of {max} keyspaces")]
    TooManyKeyspaces { max: usize },
    #[error("a transaction may hold at most {max} operations per list")]
    TooManyOps { max: usize },
    #[error("a record may have at most {max} tags")]
    TooManyTags { max: usize },
    #[error("keyspace {0} does not exist")]
    UnknownKeyspace(KeyspaceId),
}

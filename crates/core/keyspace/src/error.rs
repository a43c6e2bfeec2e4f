//! Why a request was refused. It changed nothing then.

use synod_base::{ClientId, KeyspaceId, LeaseId, Position, Revision};
use thiserror::Error as ThisError;

/// Why a request was refused. A refused request changed nothing, but that its session, if it has
/// one, remembers the refusal.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum Error {
    /// The revision was compacted away.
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
    /// Members of an earlier release could not read the command in the log.
    #[error(
        "this needs feature level {needed}, and the cluster has {level}; the level rises by itself \
         once every voter runs a release that understands it"
    )]
    FeatureLevel {
        /// The level that brought the command.
        needed: u32,
        /// The cluster's.
        level: u32,
    },
    /// The position lies ahead.
    #[error("position {requested} lies ahead; the newest is {newest}")]
    FuturePosition { requested: Position, newest: Position },
    /// The revision lies ahead.
    #[error("revision {requested} lies ahead; the newest is {newest}")]
    FutureRevision { requested: Revision, newest: Revision },
    /// A keyspace's name is empty or longer than 255 bytes.
    #[error("a keyspace's name has 1 to 255 bytes")]
    InvalidName,
    /// A put that keeps the value or lease of a key that does not exist.
    #[error("the key to keep a value or lease of does not exist")]
    KeyNotFound,
    /// The lease id is taken.
    #[error("lease {0} exists already")]
    LeaseExists(LeaseId),
    #[error("lease {0} not found")]
    LeaseNotFound(LeaseId),
    /// A lease's time to live is out of range.
    #[error("a lease lives between 1 s and 9,000,000,000 s")]
    LeaseTtlOutOfRange,
    /// Transactions are nested too deeply.
    #[error("transactions may be nested {max} levels deep")]
    NestedTooDeep { max: usize },
    /// The keyspace holds as many bytes as it may.
    #[error("keyspace {keyspace} is full: {used} of {quota} bytes; delete keys or raise the quota")]
    QuotaExceeded {
        keyspace: KeyspaceId,
        /// Live plus history bytes held.
        used: u64,
        /// Bytes allowed.
        quota: u64,
    },
    /// Too much came after the position to tell whether a condition on it holds.
    #[error("too much came after position {position} to decide; read on from there and ask again")]
    PositionTooOld {
        /// The position that the condition named.
        position: Position,
    },
    /// The keyspace's records have no room for more.
    #[error(
        "the records of keyspace {keyspace} have {used} of {quota} bytes: raise the quota, or keep \
         fewer records"
    )]
    RecordsFull {
        keyspace: KeyspaceId,
        /// Bytes that they have.
        used: u64,
        /// Bytes allowed.
        quota: u64,
    },
    /// The records asked for are kept no longer.
    #[error("the records before position {oldest} are kept no longer; read on from there")]
    RecordsDropped { oldest: Position },
    /// A record that an append needs to be new is there already.
    #[error("the record is there already, at position {position}")]
    RecordExists {
        /// Where it is; of several, where the first of the append is.
        position: Position,
    },
    /// A record came that an append needs not to have come.
    #[error(
        "a record that the append rules out came at position {position}; read it and decide again"
    )]
    RecordMatches { position: Position },
    /// The session knows, or must assume, that the request was done, but not with what answer.
    /// What it did was done once; if it came far too late, it was not and will never be done.
    #[error(
        "request {sequence} of session {client} is done or too late and its answer forgotten; \
         read what it did"
    )]
    ResponseEvicted {
        client: ClientId,
        /// The request's number.
        sequence: u64,
    },
    /// The session was closed, was idle for too long, or never was. This entry did nothing; whether
    /// an earlier one did, cannot be told any more.
    #[error("session {client} is not open; open another one")]
    SessionExpired { client: ClientId },
    /// The stream has more or fewer records than an append expects.
    #[error("the stream is at revision {found}, not {expected}; read it and decide again")]
    StreamRevision {
        /// The revision that the append needs.
        expected: Revision,
        /// The stream's; zero when there is no such stream.
        found: Revision,
    },
    /// The group holds as many keyspaces as it may.
    #[error("the group holds {max} keyspaces already")]
    TooManyKeyspaces { max: usize },
    /// More operations than `RequestLimits` allows.
    #[error("a transaction may hold {max} operations per list")]
    TooManyOps { max: usize },
    /// A record with too many tags.
    #[error("a record may have {max} tags")]
    TooManyTags { max: usize },
    #[error("keyspace {0} does not exist")]
    UnknownKeyspace(KeyspaceId),
}

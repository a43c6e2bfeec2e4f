//! Client calls to the store and their outcomes.

use serde::{Deserialize, Serialize};
use synod_base::{Position, Revision};

use crate::layout::{ClientId, Key, Serial};
use crate::{KeySpan, ObservedRecord, ZooKeeperCall};

/// The failure reason of a call that refers to an unknown lease.
pub const NO_LEASE: &str = "lease not found";

/// A client's local name for a lease. The outcome carries the store's id.
pub type LeaseName = u32;

/// The index of a call in the script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OpId(pub u64);

/// A client operation. Every written value contains a [`Serial`], a unique number that identifies
/// the write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StoreCall {
    /// Appends `count` records to a stream atomically. With `has_dedup_key`, the store deduplicates
    /// the records, so the client can retry without a session.
    Append {
        stream: Key,
        serial: Serial,
        count: u32,
        expect: ExpectedStreamState,
        #[serde(rename = "is_once")]
        has_dedup_key: bool,
        /// Inserts [a stored record](crate::StreamCursors::stored_append), if the client knows one,
        /// at this index among the new records.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        duplicate_at: Option<u32>,
    },
    /// Writes lock `key` under lease `id`, even if the lock is held.
    #[serde(rename = "attach")]
    PutWithLease {
        key: Key,
        id: u32,
        serial: Serial,
    },
    /// Writes `serial` if the key is unchanged since this client last saw it. A key that the client
    /// has never seen must be absent.
    CompareAndPut {
        key: Key,
        serial: Serial,
    },
    /// Drops history up to this client's newest known revision minus `keep`.
    Compact {
        keep: u64,
    },
    Delete {
        key: Key,
    },
    DeleteSpan {
        span: KeySpan,
    },
    /// Reads one key. Unless `linearizable`, the member reads its local state.
    Get {
        key: Key,
        linearizable: bool,
    },
    /// Reads all keys at one revision.
    GetAll {
        linearizable: bool,
    },
    /// Reads the first `limit` keys of a span. With an `offset`, it reads them at this client's newest known
    /// revision plus the offset.
    GetSpan {
        span: KeySpan,
        offset: Option<i64>,
        limit: Option<usize>,
        linearizable: bool,
    },
    /// Revokes lease `id` if lock `key` still has the value that client `holder` wrote with
    /// `serial`.
    #[serde(rename = "lease-break")]
    LeaseRevokeIf {
        id: u32,
        key: Key,
        holder: ClientId,
        serial: Serial,
    },
    /// Requests a lease with a client-chosen id, which is also the lease's name.
    #[serde(rename = "lease-claim")]
    LeaseGrantWithId {
        id: u32,
        ttl_ms: u64,
    },
    LeaseGrant {
        lease: LeaseName,
        ttl_ms: u64,
    },
    LeaseKeepAlive {
        lease: LeaseName,
    },
    LeaseRevoke {
        lease: LeaseName,
    },
    /// Acquires lock `key` under a lease if it is free. Its create revision is the fencing token.
    Lock {
        key: Key,
        lease: LeaseName,
        serial: Serial,
    },
    Put {
        key: Key,
        serial: Serial,
    },
    /// Writes two keys in one transaction.
    PutBoth {
        first: Key,
        second: Key,
        serial: Serial,
    },
    /// Writes one key, if no key of the span is newer than this client's newest known revision.
    #[serde(rename = "put-if-span")]
    PutIfSpanUnchanged {
        span: KeySpan,
        key: Key,
        serial: Serial,
    },
    /// Reads a stream backward. Continues this client's previous backward read if that is
    /// unfinished, and otherwise starts at the last record.
    #[serde(rename = "read-back")]
    ReadStreamBackward {
        stream: Key,
        bytes_max: u32,
        linearizable: bool,
    },
    /// Reads the records of all streams forward, continuing this client's previous such read.
    #[serde(rename = "read-on")]
    ReadAllStreams {
        bytes_max: u32,
        linearizable: bool,
    },
    /// Reads one stream forward, continuing this client's previous such read.
    ReadStream {
        stream: Key,
        bytes_max: u32,
        linearizable: bool,
    },
    /// Releases the lock if this client still holds it.
    Unlock {
        key: Key,
    },
    /// Watches a span or all keys, with at most `credit` batches in flight. Starts after this
    /// client's newest known revision, or now if it knows none. An interrupted watch resumes on any
    /// member.
    Watch {
        credit: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        span: Option<KeySpan>,
    },
    /// Only under [`ConsensusProtocol::ZooKeeper`](crate::ConsensusProtocol::ZooKeeper).
    #[serde(rename = "zookeeper")]
    ZooKeeper(ZooKeeperCall),
}

/// The precondition of an append, relative to the state that its client has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExpectedStreamState {
    Anything,
    /// None of the records exists yet. Only detectable for records with dedup keys.
    New,
    /// The stream has no record of this kind that the client has not read.
    #[serde(rename = "none-like")]
    NoUnreadOfSameKind,
    /// The stream is at the newest revision known to the client.
    Revision,
}

/// The version of a key that a read returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRead {
    pub key: Key,
    /// Identifies the write that produced the value.
    pub serial: Serial,
    /// The revision of that write.
    pub mod_revision: Revision,
    pub create_revision: Revision,
}

/// The result of a call. Each call has these outcomes:
///
/// - `Append`: `Appended`.
/// - `Get`, `GetAll`, `GetSpan`: `Keys`.
/// - `ReadAllStreams`, `ReadStream`, `ReadStreamBackward`: `Records`.
/// - `Put`, `PutBoth`, `PutIfSpanUnchanged`, `PutWithLease`, `CompareAndPut`, `Lock`: `Written`.
/// - `Delete`, `DeleteSpan`, `Unlock`: `Written`, where `succeeded` is whether a key was deleted.
/// - `Compact`: `Written` with the compaction revision.
/// - `Watch`: `Written` with the first revision to be delivered, once the watch is open.
/// - `LeaseGrant`, `LeaseGrantWithId`, `LeaseKeepAlive`: `Lease`.
/// - `LeaseRevoke`, `LeaseRevokeIf`: `Lease` with a TTL of zero.
/// - Any: `Failed` or `Unknown`. An impossible call, such as a keep-alive for a lease that was
///   never granted, fails immediately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The stream's revision and the positions of the appended records.
    Appended { revision: Revision, positions: Vec<Position> },
    /// The call definitely had no effect, for this reason.
    Failed(&'static str),
    /// The lease's id in the store and its remaining TTL.
    Lease { id: u64, ttl_ms: u64 },
    /// The records read, and the cursor for the next read. `next` is zero when a backward read
    /// reaches the start. For `ReadStream`, it is the position up to which the stream is known.
    Records { records: Vec<ObservedRecord>, next: Position },
    /// The keys read at `revision`. Absent keys are omitted.
    Keys { revision: Revision, reads: Vec<KeyRead> },
    /// The call may or may not have taken effect.
    Unknown,
    /// The call was applied at `revision`, which is the store's newest if nothing changed.
    /// `succeeded` is whether the condition held. If it did not, `found` is the key's current
    /// version.
    Written { revision: Revision, succeeded: bool, found: Option<KeyRead> },
}

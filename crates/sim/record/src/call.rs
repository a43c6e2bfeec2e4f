//! What clients ask of the store, and what they are told.

use serde::{Deserialize, Serialize};
use synod_base::{Position, Revision};

use crate::layout::{ClientId, Key, Serial};
use crate::{KeySpan, ObservedRecord};

/// Why a call fails that names a lease which the store does not have.
pub const NO_LEASE: &str = "the lease is not there";

/// A lease as its client names it; the store's id is in the outcome.
pub type LeaseName = u32;

/// One call of one client, numbered from zero in the order of the script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OpId(pub u64);

/// Something that a client asks. Values hold serials, so each write is told from every other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StoreCall {
    /// Appends so many records to a stream at once. Those that are `once` have names: whoever hears nothing
    /// asks again without a session, and they are stored once all the same.
    Append {
        stream: Key,
        serial: Serial,
        count: u32,
        expect: ExpectedStreamState,
        is_once: bool,
    },
    /// Writes lock `key` under the lease with this id, whoever holds the lock.
    Attach {
        key: Key,
        id: u32,
        serial: Serial,
    },
    /// Writes `serial` if the key still is as this client's newest answer about the key had it
    /// (absent, if it never had one).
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
    /// Reads one key; from the answering member's own state when not `linearizable`.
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
    /// Revokes the lease with this id, if lock `key` still holds what client `holder` attached with `serial`.
    LeaseBreak {
        id: u32,
        key: Key,
        holder: ClientId,
        serial: Serial,
    },
    /// Asks for a lease with an id that the client chooses. The id is also the lease's name.
    LeaseClaim {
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
    /// Takes lock `key` under a lease, if nobody holds it. Its create revision is the fencing token.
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
    PutIfSpan {
        span: KeySpan,
        key: Key,
        serial: Serial,
    },
    /// Reads the records of a stream back, from its last, or on from where this client's last such read
    /// ended before its first.
    ReadBack {
        stream: Key,
        bytes_max: u32,
        linearizable: bool,
    },
    /// Reads all records on from where this client's last such read ended.
    ReadOn {
        bytes_max: u32,
        linearizable: bool,
    },
    /// Reads a stream on from the last record that this client has read so.
    ReadStream {
        stream: Key,
        bytes_max: u32,
        linearizable: bool,
    },
    /// Gives the lock up, if this client still holds it.
    Unlock {
        key: Key,
    },
    /// Watches a span, or all keys, from this client's newest known revision on, or from now on if it knows
    /// none, with `credit` batches at a time; a watch that ends or whose member dies is resumed from where it was, anywhere.
    Watch {
        credit: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        span: Option<KeySpan>,
    },
}

/// What an append needs to hold, by what its client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExpectedStreamState {
    /// Nothing.
    Anything,
    /// None of the records was there before. Only those with names can tell.
    New,
    /// The stream has no record of this kind that the client has not read.
    NoneLike,
    /// The stream has the records that the client knows of.
    Revision,
}

/// What a read saw of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRead {
    pub key: Key,
    /// Which write its value comes from.
    pub serial: Serial,
    /// The revision of that write.
    pub mod_revision: Revision,
    /// The revision at which the key came to be.
    pub create_revision: Revision,
}

/// What a client was told. Which outcome fits which call:
///
/// - `Append`: `Appended`.
/// - `Get`, `GetAll`, `GetSpan`: `Seen`.
/// - `ReadBack`, `ReadOn`, `ReadStream`: `Records`.
/// - `Attach`, `Put`, `PutBoth`, `PutIfSpan`, `CompareAndPut`, `Lock`: `Written`.
/// - `Delete`, `DeleteSpan`, `Unlock`: `Written`, where `succeeded` is whether a key was deleted.
/// - `Compact`: `Written` with the compaction revision.
/// - `Watch`: `Written` with the first revision that will be delivered, once the watch runs.
/// - `LeaseClaim`, `LeaseGrant`, `LeaseKeepAlive`: `Lease`; `LeaseBreak`, `LeaseRevoke`: `Lease` with nothing left.
/// - Any: `Failed` and `Unknown`. A call that can't be made at all (a keep-alive of a lease that its
///   client never got) fails at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The records stand at these positions; the stream's revision.
    Appended { revision: Revision, positions: Vec<Position> },
    /// Certainly not done; why.
    Failed(&'static str),
    /// A lease stands: the store's id, and what is left of it in milliseconds.
    Lease { id: u64, ttl_ms: u64 },
    /// These records, and where the next read goes on: zero when there is nothing further back; of a stream,
    /// up to where it is known.
    Records { records: Vec<ObservedRecord>, next: Position },
    /// What was read, at this revision; keys that are absent are left out.
    Seen { revision: Revision, reads: Vec<KeyRead> },
    /// Whether it was done is not known.
    Unknown,
    /// Done at this revision (the store's newest, where nothing changed). `succeeded` is whether
    /// the condition held; `found` is what the key was when it did not.
    Written { revision: Revision, succeeded: bool, found: Option<KeyRead> },
}

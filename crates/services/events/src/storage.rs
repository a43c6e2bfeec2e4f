//! The stored state of subscriptions in an app's keyspace.
//!
//! | key | value |
//! |---|---|
//! | `subscriptions/<name>` | the [`Checkpoint`] |
//! | `dead/<name>/<position, 20 digits>` | a [`DeadLetter`] |
//! | `copies/<position, 20 digits>/<name>` | an event that retention may remove while it is being retried, as JSON |

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_base::Bytes;
use synod_controller::{CorruptValueError, FIRST_FORMAT, RecordDecodeError, decode, encode};
use synod_delivery::{Checkpoint, DeliveryLease, KeyBacklog, OpenRecord, RemovedRange};
use synod_store::{Error, KeyRange, KeyValue, Op, Position, Store, StoredRecord, Txn, TxnResponse};

use crate::AppKeyspaces;

pub(crate) const CHECKPOINTS_PREFIX: &str = "subscriptions/";

pub(crate) fn checkpoint_key(name: &str) -> String {
    format!("{CHECKPOINTS_PREFIX}{name}")
}

pub(crate) fn dead_letters_prefix(name: &str) -> String {
    format!("dead/{name}/")
}

pub(crate) fn dead_letter_key(name: &str, position: Position) -> String {
    format!("{}{:020}", dead_letters_prefix(name), position.get())
}

/// Returns the key range of a subscription's dead letters from `position` on.
pub(crate) fn dead_letters_from(name: &str, position: Position) -> KeyRange {
    let end = dead_letter_key(name, Position::new(u64::MAX));
    KeyRange::Span(dead_letter_key(name, position).into(), end.into())
}

pub(crate) fn copies_prefix(position: Position) -> String {
    format!("copies/{:020}/", position.get())
}

pub(crate) fn copy_key(name: &str, position: Position) -> String {
    format!("{}{name}", copies_prefix(position))
}

/// An event that a subscriber rejected, or whose delivery was given up.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLetter {
    /// The event's position.
    pub position: u64,
    /// The subscriber's last response, or the last error.
    pub reason: String,
    /// The number of attempts since the daemon started.
    pub attempts: u32,
    /// The time of the first failure, in milliseconds since the Unix epoch. Null if the event was
    /// rejected.
    pub since_ms: Option<u64>,
    /// The time at which the event became a dead letter.
    pub at_ms: u64,
    /// The event as it was published, in the structured form of CloudEvents.
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::CloudEvent>"))]
    pub event: Box<RawValue>,
}

impl DeadLetter {
    /// Returns a record's event as JSON, or null if the record is not an event.
    pub(crate) fn event_json(record: &StoredRecord) -> Box<RawValue> {
        let mut json = Vec::new();
        crate::event::write_record_json(record, &mut json);
        serde_json::from_slice(&json).unwrap_or_else(|_| RawValue::NULL.to_owned())
    }
}

#[derive(Serialize, Deserialize)]
struct StoredCheckpoint {
    done: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    open: BTreeMap<u64, StoredOpenRecord>,
    /// The start and approximate length of each key's backlog.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "behind")]
    backlogs: BTreeMap<String, (u64, u64)>,
    #[serde(default, skip_serializing_if = "is_zero")]
    moves: u32,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    copies: BTreeSet<u64>,
    /// The first and last event that retention removed undelivered, and the time of detection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removed: Option<(u64, u64, u64)>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

#[derive(Serialize, Deserialize)]
struct StoredOpenRecord {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    held: bool,
    /// The start and the deadline of the lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "lent")]
    lease: Option<(u64, u64)>,
    /// The instances that may hold the lease.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "by")]
    holders: Vec<String>,
}

/// Commits a transaction that writes a checkpoint. The quota applies only if it also stores dead letters or copies.
pub(crate) async fn commit_checkpoint(store: &dyn Store, txn: Txn) -> Result<TxnResponse, Error> {
    let puts = txn.then.iter().filter(|op| matches!(op, Op::Put(_))).count();
    if puts == 1 {
        AppKeyspaces::commit_raising_quota(store, txn).await
    } else {
        store.txn(txn).await
    }
}

pub(crate) fn encode_checkpoint(checkpoint: &Checkpoint) -> Vec<u8> {
    let Checkpoint { done, open, backlogs, moves, copies, removed } = checkpoint;
    let open = open.iter().map(|(position, open)| {
        let OpenRecord { first_failure_ms: since_ms, is_held: held, lease } = open;
        let holders = lease.as_ref().map_or_else(Vec::new, |lease| lease.holders.to_vec());
        let lease = lease.as_ref().map(|lease| (lease.sent_ms, lease.deadline_ms));
        (position.get(), StoredOpenRecord { since_ms: *since_ms, held: *held, lease, holders })
    });
    let backlogs = backlogs.iter().map(|(key, KeyBacklog { from, count })| {
        (String::from_utf8_lossy(key).into_owned(), (from.get(), *count))
    });
    let (open, backlogs) = (open.collect(), backlogs.collect());
    let copies = copies.iter().map(|position| position.get()).collect();
    let removed =
        removed.map(|RemovedRange { first, last, at_ms }| (first.get(), last.get(), at_ms));
    encode_value(&StoredCheckpoint {
        done: done.get(),
        open,
        backlogs,
        moves: *moves,
        copies,
        removed,
    })
}

pub(crate) fn decode_checkpoint(kv: &KeyValue) -> Result<Checkpoint, CorruptValueError> {
    parse_checkpoint(&kv.value)
        .map_err(|error| CorruptValueError::new(kv.key.to_text_lossy(), &error))
}

pub(crate) fn parse_checkpoint(bytes: &[u8]) -> Result<Checkpoint, RecordDecodeError> {
    let StoredCheckpoint { done, open, backlogs, moves, copies, removed } =
        decode(FIRST_FORMAT, bytes)?;
    let open = open.into_iter().map(|(position, stored)| {
        let StoredOpenRecord { since_ms, held, lease, holders } = stored;
        let lease = lease.map(|(since_ms, until_ms)| DeliveryLease {
            sent_ms: since_ms,
            deadline_ms: until_ms,
            holders: holders.into(),
        });
        (Position::new(position), OpenRecord { first_failure_ms: since_ms, is_held: held, lease })
    });
    let backlogs = backlogs.into_iter().map(|(key, (from, count))| {
        (Bytes::from(key), KeyBacklog { from: Position::new(from), count })
    });
    let (open, backlogs) = (open.collect(), backlogs.collect());
    let copies = copies.into_iter().map(Position::new).collect();
    let removed = removed.map(|(first, last, at_ms)| {
        let [first, last] = [first, last].map(Position::new);
        RemovedRange { first, last, at_ms }
    });
    Ok(Checkpoint { done: Position::new(done), open, backlogs, moves, copies, removed })
}

pub(crate) fn encode_value(value: &impl Serialize) -> Vec<u8> {
    encode(FIRST_FORMAT, value).expect("stored types serialize to JSON")
}

pub(crate) fn decode_value<T: serde::de::DeserializeOwned>(
    kv: &KeyValue,
) -> Result<T, CorruptValueError> {
    decode(FIRST_FORMAT, &kv.value)
        .map_err(|error| CorruptValueError::new(kv.key.to_text_lossy(), &error))
}

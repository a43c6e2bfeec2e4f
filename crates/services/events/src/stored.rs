//! What is kept of subscriptions in an app's keyspace.
//!
//! | key | value |
//! |---|---|
//! | `subscriptions/<name>` | the [`Checkpoint`] |
//! | `dead/<name>/<position, 20 digits>` | a [`DeadLetter`] |
//! | `copies/<position, 20 digits>/<name>` | an event that is tried again and may be removed meanwhile, as JSON |

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_base::Bytes;
use synod_controller::{CorruptValueError, FIRST_FORMAT, decode, encode};
use synod_delivery::{Checkpoint, DeliveryLease, KeyBacklog, OpenRecord, RemovedRange};
use synod_store::{Error, KeyRange, KeyValue, Op, Position, Store, StoredRecord, Txn, TxnResponse};

use crate::Keyspaces;

/// The beginning of the keys of checkpoints.
pub(crate) const SUBSCRIPTIONS: &str = "subscriptions/";

/// The key of a subscription's checkpoint.
pub(crate) fn subscription(name: &str) -> String {
    format!("{SUBSCRIPTIONS}{name}")
}

/// The beginning of the keys of a subscription's dead letters.
pub(crate) fn dead_letters(name: &str) -> String {
    format!("dead/{name}/")
}

pub(crate) fn dead_letter(name: &str, position: Position) -> String {
    format!("{}{:020}", dead_letters(name), position.get())
}

/// The keys of a subscription's dead letters from this position on.
pub(crate) fn dead_letters_from(name: &str, position: Position) -> KeyRange {
    let end = dead_letter(name, Position::new(u64::MAX));
    KeyRange::Span(dead_letter(name, position).into(), end.into())
}

/// The beginning of the keys of an event's copies.
pub(crate) fn copies(position: Position) -> String {
    format!("copies/{:020}/", position.get())
}

/// The key of the copy of an event that a subscription tries again.
pub(crate) fn copy(name: &str, position: Position) -> String {
    format!("{}{name}", copies(position))
}

/// An event that a subscriber refused, or that was given up.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLetter {
    /// Where the event is.
    pub position: u64,
    /// What the subscriber said last.
    pub reason: String,
    /// How often it was tried since the daemon began.
    pub attempts: u32,
    /// Since when it had failed, in milliseconds since the Unix epoch; `None` for one that was refused at once.
    pub since_ms: Option<u64>,
    /// When it was refused or given up.
    pub at_ms: u64,
    /// The event, in the structured form of CloudEvents, as it was written.
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::Event>"))]
    pub event: Box<RawValue>,
}

impl DeadLetter {
    /// The event of a record as JSON; null when it is none.
    pub(crate) fn event_of(appended: &StoredRecord) -> Box<RawValue> {
        let mut json = Vec::new();
        crate::event::json_of(appended, &mut json);
        serde_json::from_slice(&json).unwrap_or_else(|_| RawValue::NULL.to_owned())
    }
}

#[derive(Serialize, Deserialize)]
struct CheckpointForm {
    done: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    open: BTreeMap<u64, OpenForm>,
    /// By key: from where on its events wait, and about how many.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    behind: BTreeMap<String, (u64, u64)>,
    #[serde(default, skip_serializing_if = "is_zero")]
    moves: u32,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    copies: BTreeSet<u64>,
    /// The first and the last event that was removed too early, and when that was noticed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removed: Option<(u64, u64, u64)>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

#[derive(Serialize, Deserialize)]
struct OpenForm {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    held: bool,
    /// Since when, and until when at the latest, somebody is at work on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lent: Option<(u64, u64)>,
    /// The instances of which one is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    by: Vec<String>,
}

/// Commits a transaction that writes a checkpoint. The quota applies only if it also stores dead letters or copies.
pub(crate) async fn commit_checkpoint(store: &dyn Store, txn: Txn) -> Result<TxnResponse, Error> {
    let puts = txn.then.iter().filter(|op| matches!(op, Op::Put(_))).count();
    if puts == 1 { Keyspaces::commit_reserved(store, txn).await } else { store.txn(txn).await }
}

pub(crate) fn write_checkpoint(checkpoint: &Checkpoint) -> Vec<u8> {
    let Checkpoint { done, open, backlogs: behind, moves, copies, removed } = checkpoint;
    let open = open.iter().map(|(position, open)| {
        let OpenRecord { since_ms, is_held: held, lease: lent } = open;
        let by = lent.as_ref().map_or_else(Vec::new, |lent| lent.holders.to_vec());
        let lent = lent.as_ref().map(|lent| (lent.since_ms, lent.until_ms));
        (position.get(), OpenForm { since_ms: *since_ms, held: *held, lent, by })
    });
    let behind = behind.iter().map(|(key, KeyBacklog { from, count })| {
        (String::from_utf8_lossy(key).into_owned(), (from.get(), *count))
    });
    let (open, behind) = (open.collect(), behind.collect());
    let copies = copies.iter().map(|position| position.get()).collect();
    let removed =
        removed.map(|RemovedRange { first, last, at_ms }| (first.get(), last.get(), at_ms));
    write(&CheckpointForm { done: done.get(), open, behind, moves: *moves, copies, removed })
}

pub(crate) fn read_checkpoint(kv: &KeyValue) -> Result<Checkpoint, CorruptValueError> {
    let CheckpointForm { done, open, behind, moves, copies, removed } = read(kv)?;
    let open = open.into_iter().map(|(position, form)| {
        let OpenForm { since_ms, held, lent, by } = form;
        let lent = lent.map(|(since_ms, until_ms)| DeliveryLease {
            since_ms,
            until_ms,
            holders: by.into(),
        });
        (Position::new(position), OpenRecord { since_ms, is_held: held, lease: lent })
    });
    let behind = behind.into_iter().map(|(key, (from, count))| {
        (Bytes::from(key), KeyBacklog { from: Position::new(from), count })
    });
    let (open, behind) = (open.collect(), behind.collect());
    let copies = copies.into_iter().map(Position::new).collect();
    let removed = removed.map(|(first, last, at_ms)| {
        let [first, last] = [first, last].map(Position::new);
        RemovedRange { first, last, at_ms }
    });
    Ok(Checkpoint { done: Position::new(done), open, backlogs: behind, moves, copies, removed })
}

pub(crate) fn write(value: &impl Serialize) -> Vec<u8> {
    encode(FIRST_FORMAT, value).expect("text and numbers have a JSON form")
}

pub(crate) fn read<T: serde::de::DeserializeOwned>(kv: &KeyValue) -> Result<T, CorruptValueError> {
    decode(FIRST_FORMAT, &kv.value)
        .map_err(|error| CorruptValueError::new(kv.key.to_text_lossy(), &error))
}

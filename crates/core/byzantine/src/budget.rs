//! Limits how much one client, identified by its signing key, may read in one batch.
//!
//! Every member executes every read, buffers its result until the batch is signed, and repeats that
//! work on journal replay. Without a limit, a read-only client could halt the cluster permanently.
//! Usage is computed from replicated state, so all members hit the limit at the same call. Each
//! client has its own budget, so that one cannot exhaust another's.

use alloc::collections::BTreeMap;

use synod_base::encode_to_vec;
use synod_keyspace::{Event, KeyValue};
use synod_pbft::PublicKey;

use crate::call::CallResult;

/// A client's calls are executed until their results reach this size. The last call may exceed it.
const BYTES_MAX: usize = 8 << 20;
const SCANNED_MAX: usize = 200_000;

/// The encoded size of a key-value pair, excluding the key and the value.
const KEY_OVERHEAD_BYTES: usize = 48;

/// Each client key's usage in the current batch.
#[derive(Debug, Default)]
pub(crate) struct ReadBudgets(BTreeMap<PublicKey, ReadUsage>);

#[derive(Debug, Default)]
pub(crate) struct ReadUsage {
    pub(crate) bytes: usize,
    /// The number of keys, leases and events scanned.
    pub(crate) scanned: usize,
}

impl ReadBudgets {
    pub(crate) fn usage_mut(&mut self, client: PublicKey) -> &mut ReadUsage {
        self.0.entry(client).or_default()
    }
}

impl ReadUsage {
    pub(crate) fn is_exhausted(&self) -> bool {
        self.bytes >= BYTES_MAX || self.scanned >= SCANNED_MAX
    }
}

/// Estimates the encoded size of a result. A range shares its values with the store and may cover
/// all of them, so encoding it would be too expensive.
pub(crate) fn estimated_size(result: &CallResult) -> usize {
    match result {
        CallResult::Events { events, .. } => events.iter().map(event_size).sum(),
        CallResult::Range(range) => range.kvs.iter().map(|kv| kv_size(kv)).sum(),
        other => encode_to_vec(other).len(),
    }
}

pub(crate) fn event_size(event: &Event) -> usize {
    kv_size(&event.kv) + event.prev.as_deref().map_or(0, kv_size)
}

fn kv_size(kv: &KeyValue) -> usize {
    kv.key.len() + kv.value.len() + KEY_OVERHEAD_BYTES
}

//! How much one key may have the members read in one batch.
//!
//! Every member executes every read, keeps its answer until the batch is signed, and does it all again when it
//! replays its journal. Without a bound, a key that may only read could stop the cluster for good. The bound is
//! counted in replicated quantities, so all members reach it at the same call. Each key has its own, so that one
//! cannot use up another's.

use alloc::collections::BTreeMap;

use synod_base::encode_to_vec;
use synod_keyspace::{Event, KeyValue};
use synod_pbft::PublicKey;

use crate::call::CallResult;

/// A key's calls are executed until it has had this much. The last call may go beyond it.
const BYTES_MAX: usize = 8 << 20;
const SCANNED_MAX: usize = 200_000;

/// What a key takes in an answer beside its bytes and its value.
const KEY_OVERHEAD_BYTES: usize = 48;

/// What each key has used in this batch.
#[derive(Debug, Default)]
pub(crate) struct ReadBudgets(BTreeMap<PublicKey, ReadUsage>);

#[derive(Debug, Default)]
pub(crate) struct ReadUsage {
    pub(crate) bytes: usize,
    /// Keys, leases and events that were looked at.
    pub(crate) scanned: usize,
}

impl ReadBudgets {
    pub(crate) fn usage_mut(&mut self, key: PublicKey) -> &mut ReadUsage {
        self.0.entry(key).or_default()
    }
}

impl ReadUsage {
    pub(crate) fn is_exhausted(&self) -> bool {
        self.bytes >= BYTES_MAX || self.scanned >= SCANNED_MAX
    }
}

/// About the bytes of an answer. A range shares its values with the store, and may hold all of them, so it is not
/// encoded to find out.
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

//! etcd's NOSPACE alarm, which reports that the keyspace is full.
//!
//! A rejected write raises the alarm, and it clears itself once space is free again. The alarm does
//! not block writes: each write is checked against the quota, and deletions are always accepted.

use std::sync::atomic::{AtomicBool, Ordering};

use synod_store::{KeyspaceId, KeyspaceStats, Store};

use crate::Error;

#[derive(Debug, Default)]
pub(crate) struct NoSpaceAlarm {
    is_raised: AtomicBool,
}

impl NoSpaceAlarm {
    pub(crate) fn raise(&self) {
        self.is_raised.store(true, Ordering::Relaxed);
    }

    pub(crate) fn disarm(&self) {
        self.is_raised.store(false, Ordering::Relaxed);
    }

    /// Returns whether the alarm is raised and the keyspace is still full.
    pub(crate) async fn is_active(
        &self,
        store: &dyn Store,
        keyspace: KeyspaceId,
    ) -> Result<bool, Error> {
        if !self.is_raised.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let stats = store.stats(keyspace).await?;
        if has_free_space(&stats) {
            self.disarm();
        }
        Ok(!has_free_space(&stats))
    }
}

/// Returns whether a sixteenth of the quota is free. History does not count, because it is dropped
/// when keys need the space.
fn has_free_space(stats: &KeyspaceStats) -> bool {
    stats.quota_bytes == 0 || stats.live_bytes < stats.quota_bytes / 16 * 15
}

//! Whether the keyspace is full: what etcd calls the alarm NOSPACE.
//!
//! It is raised by a refused write, and ends by itself when there is room again. Writes need no one
//! to disarm it: they are refused one by one, and deletions never are.

use std::sync::atomic::{AtomicBool, Ordering};

use synod_store::{KeyspaceId, KeyspaceStats, Store};

use crate::Error;

/// The alarm of this front.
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

    /// Whether writes are refused for want of space.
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

/// Whether a sixteenth of the quota is free. History makes room when keys need it.
fn has_free_space(stats: &KeyspaceStats) -> bool {
    stats.quota_bytes == 0 || stats.live_bytes < stats.quota_bytes / 16 * 15
}

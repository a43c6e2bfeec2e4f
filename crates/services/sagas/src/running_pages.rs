//! Reads all unfinished sagas without blocking other tasks.

use std::sync::Arc;

use synod_store::{Error, KeyRange, KeyValue, KeyspaceId, Store};

use crate::definition::Definitions;
use crate::record::{Record, SAGAS};

/// Sagas that are parsed before other tasks get a turn.
const PAGE_LEN: usize = 64;

/// Parses the unfinished sagas a page at a time. Skips corrupt records, which the conductor reports.
pub(crate) struct RunningPages {
    left: std::vec::IntoIter<Arc<KeyValue>>,
    definitions: Definitions,
}

impl RunningPages {
    pub(crate) async fn read(store: &dyn Store, keyspace: KeyspaceId) -> Result<Self, Error> {
        let found = synod_controller::list(store, keyspace, &[KeyRange::prefix(SAGAS)]).await?;
        Ok(Self { left: found.kvs.into_iter(), definitions: Definitions::default() })
    }

    pub(crate) async fn next(&mut self) -> Option<Vec<(String, Record)>> {
        if self.left.as_slice().is_empty() {
            return None;
        }
        tokio::task::yield_now().await;
        let records = self.left.by_ref().take(PAGE_LEN).filter_map(|kv| {
            let id = kv.key.to_text_lossy().strip_prefix(SAGAS)?.to_owned();
            Some((id, Record::read(&kv, &mut self.definitions).ok()?))
        });
        Some(records.collect())
    }
}

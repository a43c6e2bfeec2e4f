//! Reads all unfinished sagas without blocking other tasks.

use std::sync::Arc;

use synod_store::{Error, KeyRange, KeyValue, KeyspaceId, Store};

use crate::definition::DefinitionCache;
use crate::record::{SAGAS_PREFIX, SagaRecord};

/// The number of sagas to parse before yielding to other tasks.
const PAGE_LEN: usize = 64;

/// Parses the unfinished sagas a page at a time. Skips corrupt records, which the orchestrator
/// reports.
pub(crate) struct RunningPages {
    remaining: std::vec::IntoIter<Arc<KeyValue>>,
    definitions: DefinitionCache,
}

impl RunningPages {
    pub(crate) async fn read(store: &dyn Store, keyspace: KeyspaceId) -> Result<Self, Error> {
        let response =
            synod_controller::list(store, keyspace, &[KeyRange::prefix(SAGAS_PREFIX)]).await?;
        Ok(Self { remaining: response.kvs.into_iter(), definitions: DefinitionCache::default() })
    }

    pub(crate) async fn next(&mut self) -> Option<Vec<(String, SagaRecord)>> {
        if self.remaining.as_slice().is_empty() {
            return None;
        }
        tokio::task::yield_now().await;
        let records = self.remaining.by_ref().take(PAGE_LEN).filter_map(|kv| {
            let id = kv.key.to_text_lossy().strip_prefix(SAGAS_PREFIX)?.to_owned();
            Some((id, SagaRecord::decode(&kv, &mut self.definitions).ok()?))
        });
        Some(records.collect())
    }
}

//! Creates the copies of nested sagas' end events that release 0.2.0 did not write. See
//! [`crate::nested_ends`].

use synod_events::AppKeyspaces;
use synod_store::{Compare, KeyCheck, KeyRange, KeyspaceId, Store, Txn};

use crate::end_event;
use crate::error::SagaError;
use crate::nested_ends::{key, put, read};
use crate::record::SagaRecord;
use crate::running_pages::RunningPages;

/// Stores the copies that running sagas lack because their nested sagas ended under 0.2.0.
pub(super) async fn copy_nested_ends(
    store: &dyn Store,
    keyspace: KeyspaceId,
) -> Result<(), SagaError> {
    let mut pages = RunningPages::read(store, keyspace).await?;
    while let Some(page) = pages.next().await {
        let mut remaining: Vec<_> =
            page.iter().flat_map(|(id, record)| children(id, record)).collect();
        while let Some(id) = remaining.pop() {
            let Some(end) = end_event::read(store, keyspace, &id).await? else { continue };
            remaining.extend(children(&id, &end.to_record(&id)?));
            if read(store, keyspace, &id).await?.is_none() {
                let range = KeyRange::key(key(&id));
                let is_missing = Compare { keyspace, range, check: KeyCheck::Absent };
                let txn = Txn::new(vec![put(keyspace, &id, &end.view)]).when(is_missing);
                AppKeyspaces::commit_raising_quota(store, txn).await?;
            }
        }
    }
    Ok(())
}

/// Returns the ids of the nested sagas that a saga has started.
fn children(id: &str, record: &SagaRecord) -> Vec<String> {
    let started =
        (0..record.details.len()).filter(|step| record.details[*step].started_ms.is_some());
    started.filter_map(|step| record.child_id(id, step)).collect()
}

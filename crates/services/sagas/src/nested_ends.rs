//! Copies of the end events of nested sagas, at `nested-ends/<id>`.
//!
//! A nested saga is undone from its end event, which retention may remove. The copy exists while the outermost saga runs.

use serde_json::value::RawValue;
use synod_events::{Data, Event, Keyspaces};
use synod_spec::Action;
use synod_store::{Check, Compare, DeleteRange, Error, KeyRange, KeyspaceId, Op, Put, Store, Txn};

use crate::record::{self, Record};
use crate::sagas::{RunningPages, SagaError};
use crate::{ended, id};

fn key(id: &str) -> String {
    format!("nested-ends/{id}")
}

/// Returns the operation to commit with a saga's end: a nested saga stores its copy, the outermost one deletes all.
pub(crate) fn on_end(keyspace: KeyspaceId, id: &str, record: &Record, end: &Event) -> Option<Op> {
    if id::parent(id).is_some() {
        let Data::Json(view) = end.data() else { return None };
        return Some(put(keyspace, id, view));
    }
    let steps = &record.definition.spec.steps;
    let has_nested = steps.iter().any(|step| matches!(step.action, Action::Saga(_)));
    has_nested
        .then(|| Op::Delete(DeleteRange::new(keyspace, KeyRange::prefix(key(&id::below(id))))))
}

/// Stores a copy, unless the outermost saga has ended: nothing would delete it then.
fn put(keyspace: KeyspaceId, id: &str, view: &RawValue) -> Op {
    let root = std::iter::successors(Some(id), |id| id::parent(id)).last().unwrap_or(id);
    let range = KeyRange::key(record::key(root));
    let mut txn = Txn::new(Vec::new()).when(Compare { keyspace, range, check: Check::Absent });
    txn.otherwise.push(Op::Put(Put::new(keyspace, key(id), view.get())));
    Op::Txn(txn)
}

/// Returns the copy of a nested saga's end, if there is one.
pub(crate) async fn read(
    store: &dyn Store,
    keyspace: KeyspaceId,
    id: &str,
) -> Result<Option<Box<RawValue>>, Error> {
    if id::parent(id).is_none() {
        return Ok(None);
    }
    let found = synod_controller::list(store, keyspace, &[KeyRange::key(key(id))]).await?;
    Ok(found.kvs.first().and_then(|kv| serde_json::from_slice(&kv.value).ok()))
}

/// Stores the copies that running sagas lack because their nested sagas ended under 0.2.0.
pub(crate) async fn backfill(store: &dyn Store, keyspace: KeyspaceId) -> Result<(), SagaError> {
    let mut pages = RunningPages::read(store, keyspace).await?;
    while let Some(page) = pages.next().await {
        let mut left: Vec<_> = page.iter().flat_map(|(id, record)| children(id, record)).collect();
        while let Some(id) = left.pop() {
            let Some(end) = ended::read(store, keyspace, &id).await? else { continue };
            left.extend(children(&id, &end.record(&id)?));
            if read(store, keyspace, &id).await?.is_none() {
                let range = KeyRange::key(key(&id));
                let is_missing = Compare { keyspace, range, check: Check::Absent };
                let txn = Txn::new(vec![put(keyspace, &id, &end.view)]).when(is_missing);
                Keyspaces::commit_reserved(store, txn).await?;
            }
        }
    }
    Ok(())
}

/// Returns the ids of the nested sagas that a saga has started.
fn children(id: &str, record: &Record) -> Vec<String> {
    let started = (0..record.told.len()).filter(|step| record.told[*step].begun_ms.is_some());
    started.filter_map(|step| record.child(id, step)).collect()
}

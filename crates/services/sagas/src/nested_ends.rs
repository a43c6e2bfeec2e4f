//! Copies of the end events of nested sagas, at `nested-ends/<id>`.
//!
//! A nested saga is undone from its end event, which retention may remove. The copy exists while the outermost saga runs.

use serde_json::value::RawValue;
use synod_events::{CloudEvent, EventData};
use synod_spec::SagaAction;
use synod_store::{
    Compare, DeleteRange, Error, KeyCheck, KeyRange, KeyspaceId, Op, Put, Store, Txn,
};

use crate::id;
use crate::record::{self, SagaRecord};

pub(crate) fn key(id: &str) -> String {
    format!("nested-ends/{id}")
}

/// Returns the operation to commit with a saga's end: a nested saga stores its copy, the outermost one deletes all.
pub(crate) fn on_end(
    keyspace: KeyspaceId,
    id: &str,
    record: &SagaRecord,
    end: &CloudEvent,
) -> Option<Op> {
    if id::parent(id).is_some() {
        let EventData::Json(view) = end.data() else { return None };
        return Some(put(keyspace, id, view));
    }
    let steps = &record.definition.spec.steps;
    let has_nested = steps.iter().any(|step| matches!(step.action, SagaAction::Saga(_)));
    has_nested.then(|| {
        Op::Delete(DeleteRange::new(keyspace, KeyRange::prefix(key(&id::nested_prefix(id)))))
    })
}

/// Stores a copy, unless the outermost saga has ended: nothing would delete it then.
pub(crate) fn put(keyspace: KeyspaceId, id: &str, view: &RawValue) -> Op {
    let root = std::iter::successors(Some(id), |id| id::parent(id)).last().unwrap_or(id);
    let range = KeyRange::key(record::key(root));
    let mut txn = Txn::new(Vec::new()).when(Compare { keyspace, range, check: KeyCheck::Absent });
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
    let response = synod_controller::list(store, keyspace, &[KeyRange::key(key(id))]).await?;
    Ok(response.kvs.first().and_then(|kv| serde_json::from_slice(&kv.value).ok()))
}

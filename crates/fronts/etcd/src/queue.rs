//! Connects the queues of [`synod_coordination`] to a call's permit and to the watch hub.

use synod_access::{KeyAccess, RequiredAccess};
use synod_coordination::{QueueBackend, WakeCondition, queue_range};
use synod_store::{
    BoxFuture, Consistency, KeyspaceId, RangeRequest, RangeResponse, Store, Txn, TxnResponse,
};
use synod_task::TaskKind;

use crate::Error;
use crate::call::CallContext;
use crate::convert::attach_access;
use crate::watchers::ChangeWaiter;

const LEAVE: TaskKind = TaskKind::transient("etcd-leave-queue");

/// Returns the access needed to join a queue: reading and writing its range, and attaching a key to
/// `lease`.
pub(crate) fn access(name: &[u8], lease: i64) -> RequiredAccess {
    let mut access = vec![KeyAccess::Read(queue_range(name)), KeyAccess::Write(queue_range(name))];
    access.extend(attach_access(lease));
    RequiredAccess::Keys(access)
}

impl QueueBackend for CallContext {
    type Error = Error;

    fn keyspace(&self) -> KeyspaceId {
        self.keyspace
    }

    fn store(&self) -> &dyn Store {
        &*self.store
    }

    async fn read(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        self.range(request, Consistency::Linearizable).await
    }

    async fn write(&self, txn: Txn) -> Result<TxnResponse, Error> {
        self.txn(txn).await
    }

    async fn wait_for_any(&self, conditions: &[WakeCondition]) -> Result<(), Error> {
        let mut waiter = ChangeWaiter::new(&self.hub);
        for condition in conditions {
            waiter = match condition.clone() {
                WakeCondition::Change(range, after) => waiter.or_change(range, after),
                WakeCondition::Deletion(range, after) => waiter.or_deletion(range, after),
            };
        }
        waiter.wait().await
    }

    fn spawn_cleanup(&self, cleanup: BoxFuture<'static, ()>) {
        self.tasks.spawn(LEAVE, cleanup);
    }
}

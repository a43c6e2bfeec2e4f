//! The interface that a front implements to use queues.

use synod_store::{
    BoxFuture, Error as StoreError, KeyRange, KeyspaceId, RangeRequest, RangeResponse, Revision,
    Store, Txn, TxnResponse,
};

/// Access to the store on behalf of one client.
pub trait QueueBackend: Clone + Send + Sync + 'static {
    type Error: From<StoreError> + Send + 'static;

    /// The keyspace that holds the queues.
    fn keyspace(&self) -> KeyspaceId;

    /// The store without permission checks, for granting leases and removing abandoned entries.
    fn store(&self) -> &dyn Store;

    /// Reads linearizably, with the client's permissions.
    fn read(
        &self,
        request: RangeRequest,
    ) -> impl Future<Output = Result<RangeResponse, Self::Error>> + Send;

    /// Applies a transaction with the client's permissions.
    fn write(&self, txn: Txn) -> impl Future<Output = Result<TxnResponse, Self::Error>> + Send;

    /// Waits until one of the conditions is met. It may return early, because callers read again.
    fn wait_for_any(
        &self,
        conditions: &[WakeCondition],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Runs the cleanup of a cancelled request in the background.
    fn spawn_cleanup(&self, cleanup: BoxFuture<'static, ()>);
}

/// An event in a range of keys, later than a revision.
#[derive(Clone, Debug)]
pub enum WakeCondition {
    /// A put or a deletion.
    Change(KeyRange, Revision),
    Deletion(KeyRange, Revision),
}

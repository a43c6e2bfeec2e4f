//! Suspends sagas that were restored from a backup, because their steps may have run after the
//! backup was taken.
//!
//! A restore writes one marker into the app's keyspace. Every writer of a saga checks the marker
//! first, so a saga that was written after the marker already has the restore in its journal.

use synod_controller::{CorruptValueError, StoreBackoff};
use synod_events::RESTORE_MARKER;
use synod_store::{KeyRange, KeyValue, KeyspaceId, Position, Revision, Store};

use crate::error::SagaError;
use crate::id;
use crate::record::SagaRecord;

/// The latest restore of a keyspace. The default stands for none, and affects no saga.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RestoreMarker {
    revision: Revision,
    /// The last event in the backup.
    position: Position,
}

impl RestoreMarker {
    pub(crate) async fn read(store: &dyn Store, keyspace: KeyspaceId) -> Result<Self, SagaError> {
        let response =
            synod_controller::list(store, keyspace, &[KeyRange::key(RESTORE_MARKER)]).await?;
        let Some(kv) = response.kvs.first() else { return Ok(Self::default()) };
        let position = kv.value.to_text_lossy().parse::<u64>();
        let position = position.map_err(|error| CorruptValueError::new(RESTORE_MARKER, &error))?;
        Ok(Self { revision: kv.mod_revision, position: Position::new(position) })
    }

    /// Like [`read`](Self::read), but retries until it succeeds.
    pub(crate) async fn read_with_retry(store: &dyn Store, keyspace: KeyspaceId) -> Self {
        let mut backoff = StoreBackoff::default();
        loop {
            match Self::read(store, keyspace).await {
                Ok(restore) => return restore,
                Err(error) => tracing::warn!(%error, "cannot check sagas for a restore; retrying"),
            }
            backoff.wait().await;
        }
    }

    /// Suspends the saga stored in `kv` if the backup contained it, or contained the event that has just started it.
    pub(crate) fn suspend_if_restored(self, id: &str, kv: &KeyValue, record: &mut SagaRecord) {
        let is_from_backlog = Position::ZERO < record.start_position
            && record.start_position <= self.position
            && kv.mod_revision == kv.create_revision
            && id::is_from_event(id, record.start_position);
        if kv.mod_revision < self.revision || is_from_backlog {
            record.machine.mark_restored();
        }
    }
}

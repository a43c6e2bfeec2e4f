//! Marks events that may be duplicates after a restore from a backup.
//!
//! A restored timer, schedule or saga may publish an event that it had already published after the
//! backup was taken. The duplicate gets a new position, so a saga that it triggers has new
//! idempotency keys and could repeat work. Such a saga waits for an operator.

use synod_controller::list;
use synod_store::{Error, KeyRange, KeyspaceId, Revision, Store};

use crate::CloudEvent;

/// The key that a restore writes into the keyspace of an app with sagas. Older keys come from the backup.
pub const RESTORE_MARKER: &str = "sagas-restored";
const RESTORED_ATTRIBUTE: &str = "synodrestored";

/// Returns the revision of the latest restore, or zero.
pub(crate) async fn last_restore_revision(
    store: &dyn Store,
    keyspace: KeyspaceId,
) -> Result<Revision, Error> {
    let result = list(store, keyspace, &[KeyRange::key(RESTORE_MARKER)]).await?;
    Ok(result.kvs.first().map_or(Revision::ZERO, |kv| kv.mod_revision))
}

impl CloudEvent {
    /// Marks the event if `is_restored`, unless it has reached the limit of attributes.
    #[must_use]
    pub fn mark_restored(self, is_restored: bool) -> Self {
        if is_restored {
            self.clone().with(RESTORED_ATTRIBUTE, "true").unwrap_or(self)
        } else {
            self
        }
    }

    /// Returns whether the event may also have been published before a restore.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.attribute(RESTORED_ATTRIBUTE).is_some()
    }
}

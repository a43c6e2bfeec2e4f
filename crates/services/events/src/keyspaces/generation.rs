//! Opens and resets the keyspace of an app.
//!
//! The keyspace is `app/<app>` at first, `app/<app>/2` after a reset, and so on. The key
//! `events/<app>` holds the current generation. Earlier generations are emptied, except for their
//! last file of events, which the store never removes.

use std::sync::Arc;

use synod_controller::list;
use synod_keyspace::{Command, RecordRetention, RequestOrigin};
use synod_store::{
    Compare, CompareOp, DeleteRange, Error, KeyCheck, KeyRange, KeyValue, KeyspaceId, Op, Put,
    SYNOD, Txn,
};

use super::{APPS_PREFIX, AppKeyspaces, QUOTA_BYTES};

impl AppKeyspaces {
    /// Returns whether the app has a keyspace, even if it is down.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn exists(&self, app: &str) -> Result<bool, Error> {
        Ok(self.read_generation(app).await?.1.is_some())
    }

    /// Opens or creates the app's keyspace. Bypasses the cache, because another daemon may have
    /// reset the app.
    ///
    /// # Errors
    /// Fails if the store cannot create the keyspace.
    pub async fn open(&self, app: &str) -> Result<KeyspaceId, Error> {
        let (key, entry) = self.read_generation(app).await?;
        let generation =
            entry.map_or_else(String::new, |kv| String::from_utf8_lossy(&kv.value).into());
        let name = if generation.is_empty() {
            format!("app/{app}")
        } else {
            format!("app/{app}/{generation}")
        };
        let id = self.store.create_keyspace(&name, QUOTA_BYTES).await?;
        let is_new =
            Compare { keyspace: SYNOD, range: KeyRange::key(&*key), check: KeyCheck::Absent };
        let entry = Op::Put(Put::new(SYNOD, key, ""));
        self.store.txn(Txn::new(vec![entry]).when(is_new)).await?;
        self.by_app.send_if_modified(|by_app| by_app.insert(app.to_owned(), id) != Some(id));
        Ok(id)
    }

    /// Gives a stopped app a new keyspace, and deletes its events and keys.
    ///
    /// # Errors
    /// Fails if the store fails. The reset may still have taken effect.
    pub async fn reset(&self, app: &str) -> Result<(), Error> {
        let keyspace = self.open(app).await?;
        let (key, Some(entry)) = self.read_generation(app).await? else { return Ok(()) };
        let generation =
            std::str::from_utf8(&entry.value).ok().and_then(|generation| generation.parse().ok());
        let next = generation.unwrap_or(1_u64) + 1;
        let check = KeyCheck::ModRevision(CompareOp::Equal, entry.mod_revision);
        let is_unchanged = Compare { keyspace: SYNOD, range: KeyRange::key(&*key), check };
        let write = Op::Put(Put::new(SYNOD, key, next.to_string()));
        self.store.txn(Txn::new(vec![write]).when(is_unchanged)).await?;
        self.open(app).await?;
        let delete_all = Op::Delete(DeleteRange::new(keyspace, KeyRange::all()));
        self.store.txn(Txn::new(vec![delete_all])).await?;
        let retention = Some(RecordRetention { records: 1, ..RecordRetention::default() });
        // A quota of one byte admits no further event.
        let purge = Command::SetRetention { keyspace, quota_bytes: Some(1), retention };
        self.store.apply_once(RequestOrigin::default(), purge).await.map(drop)
    }

    async fn read_generation(&self, app: &str) -> Result<(String, Option<Arc<KeyValue>>), Error> {
        let key = format!("{APPS_PREFIX}{app}");
        let listing = list(&*self.store, SYNOD, &[KeyRange::key(&*key)]).await?;
        Ok((key, listing.kvs.into_iter().next()))
    }
}

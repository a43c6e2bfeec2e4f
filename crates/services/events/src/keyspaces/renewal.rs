//! Which keyspace is an app's.
//!
//! It is `app/<app>`, until somebody has the app begin anew: then it is `app/<app>/2`, and so on. The note at `events/<app>`
//! says which one. What was in the others is deleted, but for the last file of events, which the store never removes.

use std::sync::Arc;

use synod_controller::list;
use synod_keyspace::{Command, RecordRetention, RequestOrigin};
use synod_store::{
    Compare, CompareOp, DeleteRange, Error, KeyCheck, KeyRange, KeyValue, KeyspaceId, Op, Put,
    SYNOD, Txn,
};

use super::{APPS, Keyspaces, QUOTA_BYTES};

impl Keyspaces {
    /// Whether an app has one, also if it was taken down.
    ///
    /// # Errors
    /// When the store can't be asked.
    pub async fn has(&self, app: &str) -> Result<bool, Error> {
        Ok(self.note(app).await?.1.is_some())
    }

    /// That of an app. The store is asked, since another daemon may have had the app begin anew.
    ///
    /// # Errors
    /// When the store can't make it now.
    pub async fn open(&self, app: &str) -> Result<KeyspaceId, Error> {
        let (key, note) = self.note(app).await?;
        let era = note.map_or_else(String::new, |kv| String::from_utf8_lossy(&kv.value).into());
        let name = if era.is_empty() { format!("app/{app}") } else { format!("app/{app}/{era}") };
        let id = self.store.create_keyspace(&name, QUOTA_BYTES).await?;
        let is_new =
            Compare { keyspace: SYNOD, range: KeyRange::key(&*key), check: KeyCheck::Absent };
        let note = Op::Put(Put::new(SYNOD, key, ""));
        self.store.txn(Txn::new(vec![note]).when(is_new)).await?;
        self.known.send_if_modified(|known| known.insert(app.to_owned(), id) != Some(id));
        Ok(id)
    }

    /// Gives an app that does not run a new one. What it had published and kept is gone.
    ///
    /// # Errors
    /// When the store fails. Then it may be done or not.
    pub async fn renew(&self, app: &str) -> Result<(), Error> {
        let keyspace = self.open(app).await?;
        let (key, Some(note)) = self.note(app).await? else { return Ok(()) };
        let era = std::str::from_utf8(&note.value).ok().and_then(|era| era.parse().ok());
        let next = era.unwrap_or(1_u64) + 1;
        let check = KeyCheck::ModRevision(CompareOp::Equal, note.mod_revision);
        let is_same = Compare { keyspace: SYNOD, range: KeyRange::key(&*key), check };
        let write = Op::Put(Put::new(SYNOD, key, next.to_string()));
        self.store.txn(Txn::new(vec![write]).when(is_same)).await?;
        self.open(app).await?;
        let all = Op::Delete(DeleteRange::new(keyspace, KeyRange::all()));
        self.store.txn(Txn::new(vec![all])).await?;
        let retention = Some(RecordRetention { records: 1, ..RecordRetention::default() });
        // One byte: no event fits any more.
        let forget = Command::SetRetention { keyspace, quota_bytes: Some(1), retention };
        self.store.apply_once(RequestOrigin::default(), forget).await.map(drop)
    }

    async fn note(&self, app: &str) -> Result<(String, Option<Arc<KeyValue>>), Error> {
        let key = format!("{APPS}{app}");
        let found = list(&*self.store, SYNOD, &[KeyRange::key(&*key)]).await?;
        Ok((key, found.kvs.into_iter().next()))
    }
}

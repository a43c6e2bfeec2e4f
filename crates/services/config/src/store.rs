//! Reads, watches and prunes configurations.

use std::collections::BTreeSet;

use synod_controller::{ControlKeyspace, CorruptValueError, RangeWatcher, VersionedRecord, list};
use synod_store::{BoxFuture, Consistency, DeleteRange, KeyRange, KeyValue, Op, RangeRequest, Txn};

use crate::record::{HEADS, HeadRecord, head_key, version_key, version_prefix};
use crate::{ConfigError, ConfigHead, ConfigVersion};

pub use prepare::{ConfigChange, PreparedConfig};

mod prepare;

/// The number of recent versions that pruning keeps of each configuration.
pub const VERSIONS_KEPT: usize = 100;

/// The configurations of all apps. Caches nothing, and is cheap to clone.
///
/// Every method fails if the store fails or a record is unreadable.
#[derive(Clone)]
pub struct ConfigStore {
    control: ControlKeyspace,
}

impl ConfigStore {
    #[must_use]
    pub fn new(control: ControlKeyspace) -> Self {
        Self { control }
    }

    /// Lists the configurations that an app owns, sorted by name.
    pub fn list<'a>(&'a self, app: &'a str) -> BoxFuture<'a, Result<Vec<ConfigHead>, ConfigError>> {
        Box::pin(self.read(KeyRange::prefix(head_key(app, "")), decode_head))
    }

    pub fn head<'a>(
        &'a self,
        app: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<ConfigHead>, ConfigError>> {
        let range = KeyRange::key(head_key(app, name));
        Box::pin(async move { Ok(self.read(range, decode_head).await?.pop()) })
    }

    /// Returns version `number`, or the current version. Fails if it does not exist.
    pub fn get<'a>(
        &'a self,
        app: &'a str,
        name: &'a str,
        number: Option<u64>,
    ) -> BoxFuture<'a, Result<ConfigVersion, ConfigError>> {
        Box::pin(async move {
            let number = match number {
                Some(number) => number,
                None => self.head(app, name).await?.ok_or_else(|| not_found(app, name))?.number,
            };
            let found = self.read(KeyRange::key(version_key(app, name, number)), decode);
            found.await?.pop().ok_or_else(|| ConfigError::VersionNotFound {
                app: app.to_owned(),
                name: name.to_owned(),
                number,
            })
        })
    }

    /// Returns the kept versions, newest first. Fails if the configuration does not exist.
    pub fn history<'a>(
        &'a self,
        app: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<ConfigVersion>, ConfigError>> {
        Box::pin(async move {
            let mut versions =
                self.read(KeyRange::prefix(version_prefix(app, name)), decode).await?;
            versions.reverse();
            if versions.is_empty() { Err(not_found(app, name)) } else { Ok(versions) }
        })
    }

    /// Watches the heads of all apps.
    pub fn watch(&self) -> BoxFuture<'_, Result<ConfigWatch, ConfigError>> {
        Box::pin(async move {
            let (store, keyspace) = (self.control.store().clone(), self.control.id().await?);
            Ok(ConfigWatch(RangeWatcher::new(store, keyspace, [KeyRange::prefix(HEADS)])))
        })
    }

    /// Deletes the versions that are neither among the newest [`VERSIONS_KEPT`] nor `pinned`.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn prune(
        &self,
        app: &str,
        name: &str,
        pinned: &BTreeSet<u64>,
    ) -> Result<(), ConfigError> {
        let (store, keyspace) = (self.control.store(), self.control.id().await?);
        let all = RangeRequest::new(keyspace, KeyRange::prefix(version_prefix(app, name)));
        let request = RangeRequest { keys_only: true, ..all };
        let found = store.range(request, Consistency::Linearizable).await?;
        let unused = found.kvs.iter().rev().skip(VERSIONS_KEPT).filter(|kv| {
            let number = ConfigVersion::parse_key(&kv.key.to_text_lossy());
            number.is_some_and(|number| !pinned.contains(&number))
        });
        let deletes: Vec<Op> = unused
            .map(|kv| Op::Delete(DeleteRange::new(keyspace, KeyRange::Key(kv.key.clone()))))
            .take(store.capabilities().max_ops)
            .collect();
        if !deletes.is_empty() {
            store.txn(Txn::new(deletes)).await?;
        }
        Ok(())
    }

    async fn read<T>(
        &self,
        range: KeyRange,
        decode: fn(&KeyValue) -> Result<T, CorruptValueError>,
    ) -> Result<Vec<T>, ConfigError> {
        let listed = list(&**self.control.store(), self.control.id().await?, &[range]).await?;
        listed.kvs.iter().map(|kv| Ok(decode(kv)?)).collect()
    }
}

/// A watch of the heads of all configurations.
pub struct ConfigWatch(RangeWatcher);

impl ConfigWatch {
    /// Waits for heads that may have changed, and skips unreadable ones. The first call returns all
    /// heads, as may a call after a store failure, which is retried. Cancel safe.
    pub async fn next(&mut self) -> Vec<ConfigHead> {
        self.0.next().await.changes().filter_map(|(_, kv)| decode_head(kv).ok()).collect()
    }
}

fn decode<R: VersionedRecord>(kv: &KeyValue) -> Result<R, CorruptValueError> {
    Ok(R::from_key_value(kv)?.1)
}

fn decode_head(kv: &KeyValue) -> Result<ConfigHead, CorruptValueError> {
    let ((app, name), record) = HeadRecord::from_key_value(kv)?;
    Ok(ConfigHead { app, name, number: record.number, revision: kv.mod_revision })
}

fn not_found(app: &str, name: &str) -> ConfigError {
    ConfigError::NotFound { app: app.to_owned(), name: name.to_owned() }
}

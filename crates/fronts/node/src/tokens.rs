//! Stores the digests of users' tokens in the keyspace `control`.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_controller::{ControlKeyspace, VersionedRecord};
use synod_peers::UserRole;
use synod_store::{
    Compare, Consistency, DeleteRange, Error, KeyCheck, KeyRange, KeyValue, Op, OpResponse, Put,
    RangeRequest, Store, Txn,
};
use synod_sys::clock::now_ms;
use tokio::time::timeout;

const PREFIX: &str = "access-tokens/";
/// The wait for a quorum, before a token is checked against the member's own state.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TokenRecord {
    pub(crate) name: String,
    pub(crate) role: UserRole,
    pub(crate) digest: String,
    pub(crate) created_ms: u64,
    pub(crate) expires_ms: Option<u64>,
}

impl VersionedRecord for TokenRecord {
    type Key = String;

    fn parse_key(key: &str) -> Option<String> {
        key.strip_prefix(PREFIX).map(str::to_owned)
    }
}

#[derive(Clone)]
pub(crate) struct TokenStore(ControlKeyspace);

impl TokenStore {
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self(ControlKeyspace::new(store))
    }

    /// Caches the keyspace's id, which cannot be looked up without a quorum.
    pub(crate) async fn prepare(&self) -> Result<(), Error> {
        self.0.id().await.map(drop)
    }

    /// Returns the unexpired token with this digest. It works without a quorum, so that users can
    /// investigate an outage.
    pub(crate) async fn authenticate(&self, digest: &str) -> Result<Option<TokenRecord>, Error> {
        let find = |all: Vec<TokenRecord>| all.into_iter().find(|record| record.digest == digest);
        let found = match timeout(QUORUM_TIMEOUT, self.list(Consistency::Linearizable)).await {
            Ok(Ok(records)) => find(records),
            // A missing token may be newer than this member's state.
            _ => Some(find(self.list(Consistency::Serializable).await?).ok_or(Error::Busy)?),
        };
        Ok(found.filter(|record| record.expires_ms.is_none_or(|expiry| now_ms() < expiry)))
    }

    pub(crate) async fn list(&self, consistency: Consistency) -> Result<Vec<TokenRecord>, Error> {
        let request = RangeRequest::new(self.0.id().await?, KeyRange::prefix(PREFIX));
        Ok(decode_all(&self.0.store().range(request, consistency).await?.kvs))
    }

    /// Returns `false` if the name is taken.
    pub(crate) async fn add(&self, record: &TokenRecord) -> Result<bool, Error> {
        let (keyspace, key) = (self.0.id().await?, format!("{PREFIX}{}", record.name));
        let absent =
            Compare { keyspace, range: KeyRange::key(key.clone()), check: KeyCheck::Absent };
        let put = Op::Put(Put::new(keyspace, key, record.encode()));
        Ok(self.0.store().txn(Txn::new(vec![put]).when(absent)).await?.succeeded)
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<Option<TokenRecord>, Error> {
        let (keyspace, range) = (self.0.id().await?, KeyRange::key(format!("{PREFIX}{name}")));
        let delete = Op::Delete(DeleteRange { keyspace, range, return_prev: true });
        Ok(match self.0.store().txn(Txn::new(vec![delete])).await?.responses.first() {
            Some(OpResponse::Delete { prev, .. }) => decode_all(prev).pop(),
            _ => None,
        })
    }
}

/// Skips unreadable records, which therefore grant nothing.
fn decode_all(kvs: &[Arc<KeyValue>]) -> Vec<TokenRecord> {
    kvs.iter().flat_map(|kv| TokenRecord::from_key_value(kv)).map(|(_, record)| record).collect()
}

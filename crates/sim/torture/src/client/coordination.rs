//! Lease and lock calls over the etcd and native protocols. A call returns `None` if it failed or
//! its outcome is unknown.

use std::time::Duration;

use futures_util::stream;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::lease_client::LeaseClient;
use synod_etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest,
};
use synod_etcd_proto::v3lockpb::lock_client::LockClient;
use synod_etcd_proto::v3lockpb::{LockRequest, UnlockRequest};
use synod_store::{CompareOp, DeleteRange, KeyCheck, KeyRange, LeaseId, Op, Put, Revision, Txn};

use crate::client::{LoadClient, encode_value, etcd};
use crate::history::{KvCall, KvOutcome, Serial};

/// No longer than the shortest lease TTL, because a slower renewal would be useless.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

impl LoadClient {
    pub(crate) async fn grant(&mut self, ttl: Duration) -> Option<LeaseId> {
        let request = async {
            match self {
                Self::Etcd(client) => {
                    let ttl = ttl.as_secs().cast_signed();
                    let grant = LeaseGrantRequest { ttl, id: 0 };
                    let response =
                        LeaseClient::new(client.channel()).lease_grant(grant).await.ok()?;
                    Some(LeaseId::new(response.into_inner().id.cast_unsigned()))
                }
                Self::Native(client) => Some(client.store.lease_grant(None, ttl).await.ok()?.id),
            }
        };
        let lease = tokio::time::timeout(CALL_TIMEOUT, request).await.ok().flatten();
        if let (Self::Etcd(client), None) = (self, lease) {
            client.switch_member();
        }
        lease
    }

    /// Renews the lease, and returns whether that succeeded.
    pub(crate) async fn renew(&mut self, lease: LeaseId) -> bool {
        let request = async {
            match self {
                Self::Etcd(client) => {
                    let renew = LeaseKeepAliveRequest { id: lease.get().cast_signed() };
                    let mut client = LeaseClient::new(client.channel());
                    let responses = client.lease_keep_alive(stream::iter([renew])).await.ok()?;
                    responses
                        .into_inner()
                        .message()
                        .await
                        .ok()?
                        .filter(|response| response.ttl > 0)
                        .map(drop)
                }
                Self::Native(client) => client.store.lease_keep_alive(lease).await.ok().map(drop),
            }
        };
        let is_renewed = tokio::time::timeout(CALL_TIMEOUT, request).await.ok().flatten().is_some();
        if let (Self::Etcd(client), false) = (self, is_renewed) {
            client.switch_member();
        }
        is_renewed
    }

    /// Revokes the lease, ignoring errors.
    pub(crate) async fn revoke(&mut self, lease: LeaseId) {
        let request = async {
            match self {
                Self::Etcd(client) => {
                    let revoke = LeaseRevokeRequest { id: lease.get().cast_signed() };
                    let _ = LeaseClient::new(client.channel()).lease_revoke(revoke).await;
                }
                Self::Native(client) => {
                    let _ = client.store.lease_revoke(lease).await;
                }
            }
        };
        let _ = tokio::time::timeout(CALL_TIMEOUT, request).await;
    }

    /// Writes a key that is attached to the lease.
    pub(crate) async fn attach(&mut self, key: &str, serial: Serial, lease: LeaseId) -> Option<()> {
        let request = async {
            match self {
                Self::Etcd(client) => {
                    let put = PutRequest {
                        key: key.to_owned().into(),
                        value: encode_value(serial, 0).into(),
                        lease: lease.get().cast_signed(),
                        ..PutRequest::default()
                    };
                    KvClient::new(client.channel()).put(put).await.ok().map(drop)
                }
                Self::Native(client) => {
                    let put = Put::new(client.keyspace, key, encode_value(serial, 0).as_str());
                    let txn = Txn::new(vec![Op::Put(put.with_lease(lease))]);
                    client.store.txn(txn).await.ok().map(drop)
                }
            }
        };
        tokio::time::timeout(CALL_TIMEOUT, request).await.ok()?
    }

    /// Acquires a lock under a lease. Returns the lock's key and its create revision.
    pub(crate) async fn lock(
        &mut self,
        name: &str,
        serial: Serial,
        lease: LeaseId,
    ) -> Option<(String, u64)> {
        let request = async {
            match self {
                Self::Etcd(client) => etcd_lock(client, name, lease).await,
                Self::Native(client) => {
                    let put = Put::new(client.keyspace, name, encode_value(serial, 0).as_str());
                    let txn = Txn::new(vec![Op::Put(put.with_lease(lease))]);
                    let txn = txn.when(client.compare(name, KeyCheck::Absent));
                    let response =
                        client.store.txn(txn).await.ok().filter(|response| response.succeeded)?;
                    Some((name.to_owned(), response.changed.first()?.1.get()))
                }
            }
        };
        tokio::time::timeout(CALL_TIMEOUT, request).await.ok()?
    }

    /// Releases the lock, ignoring errors.
    pub(crate) async fn unlock(&mut self, key: &str, token: u64) {
        let request = async {
            match self {
                Self::Etcd(client) => {
                    let unlock = UnlockRequest { key: key.to_owned().into() };
                    let _ = LockClient::new(client.channel()).unlock(unlock).await;
                }
                Self::Native(client) => {
                    let delete = DeleteRange::new(client.keyspace, KeyRange::key(key));
                    let token_matches =
                        KeyCheck::CreateRevision(CompareOp::Equal, Revision::new(token));
                    let txn =
                        Txn::new(vec![Op::Delete(delete)]).when(client.compare(key, token_matches));
                    let _ = client.store.txn(txn).await;
                }
            }
        };
        let _ = tokio::time::timeout(CALL_TIMEOUT, request).await;
    }
}

/// Acquires a lock through etcd's lock service, which queues on the server. The response has only
/// the key, so a read fetches its create revision.
async fn etcd_lock(
    client: &mut etcd::EtcdLoadClient,
    name: &str,
    lease: LeaseId,
) -> Option<(String, u64)> {
    let lock = LockRequest { name: name.to_owned().into(), lease: lease.get().cast_signed() };
    let response = LockClient::new(client.channel()).lock(lock).await.ok()?.into_inner();
    let key = String::from_utf8_lossy(&response.key).into_owned();
    match client.call(&KvCall::Get { key: key.clone(), may_be_stale: false }).await {
        KvOutcome::Read { found, .. } => Some((key, found.first()?.created)),
        _ => None,
    }
}

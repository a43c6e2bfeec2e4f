//! What holders of leases and locks ask, in both protocols. `None` stands for everything but a clear yes.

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

use crate::client::{Client, etcd, value};
use crate::history::{Call, Outcome, Serial};

/// How long a holder waits: a lease that is renewed later is of no use.
const PATIENCE: Duration = Duration::from_secs(2);

impl Client {
    pub(crate) async fn grant(&mut self, ttl: Duration) -> Option<LeaseId> {
        let ask = async {
            match self {
                Self::Etcd(client) => {
                    let ttl = ttl.as_secs().cast_signed();
                    let grant = LeaseGrantRequest { ttl, id: 0 };
                    let answer =
                        LeaseClient::new(client.channel()).lease_grant(grant).await.ok()?;
                    Some(LeaseId::new(answer.into_inner().id.cast_unsigned()))
                }
                Self::Native(client) => Some(client.store.lease_grant(None, ttl).await.ok()?.id),
            }
        };
        let lease = tokio::time::timeout(PATIENCE, ask).await.ok().flatten();
        if let (Self::Etcd(client), None) = (self, lease) {
            client.turn_to_next();
        }
        lease
    }

    /// Whether the lease has its full time again.
    pub(crate) async fn renew(&mut self, lease: LeaseId) -> bool {
        let ask = async {
            match self {
                Self::Etcd(client) => {
                    let renew = LeaseKeepAliveRequest { id: lease.get().cast_signed() };
                    let mut client = LeaseClient::new(client.channel());
                    let answers = client.lease_keep_alive(stream::iter([renew])).await.ok()?;
                    answers
                        .into_inner()
                        .message()
                        .await
                        .ok()?
                        .filter(|answer| answer.ttl > 0)
                        .map(drop)
                }
                Self::Native(client) => client.store.lease_keep_alive(lease).await.ok().map(drop),
            }
        };
        let is_renewed = tokio::time::timeout(PATIENCE, ask).await.ok().flatten().is_some();
        if let (Self::Etcd(client), false) = (self, is_renewed) {
            client.turn_to_next();
        }
        is_renewed
    }

    /// Ends a lease, or tries to.
    pub(crate) async fn revoke(&mut self, lease: LeaseId) {
        let ask = async {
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
        let _ = tokio::time::timeout(PATIENCE, ask).await;
    }

    /// Writes a key that goes with the lease.
    pub(crate) async fn attach(&mut self, key: &str, serial: Serial, lease: LeaseId) -> Option<()> {
        let ask = async {
            match self {
                Self::Etcd(client) => {
                    let put = PutRequest {
                        key: key.to_owned().into(),
                        value: value(serial, 0).into(),
                        lease: lease.get().cast_signed(),
                        ..PutRequest::default()
                    };
                    KvClient::new(client.channel()).put(put).await.ok().map(drop)
                }
                Self::Native(client) => {
                    let put = Put::new(client.keyspace, key, value(serial, 0).as_str());
                    let txn = Txn::new(vec![Op::Put(put.with_lease(lease))]);
                    client.store.txn(txn).await.ok().map(drop)
                }
            }
        };
        tokio::time::timeout(PATIENCE, ask).await.ok()?
    }

    /// Takes a lock under a lease: the key that stands for it, and the revision that made the key.
    pub(crate) async fn lock(
        &mut self,
        name: &str,
        serial: Serial,
        lease: LeaseId,
    ) -> Option<(String, u64)> {
        let ask = async {
            match self {
                Self::Etcd(client) => lock_as_etcd_does(client, name, lease).await,
                Self::Native(client) => {
                    let put = Put::new(client.keyspace, name, value(serial, 0).as_str());
                    let txn = Txn::new(vec![Op::Put(put.with_lease(lease))]);
                    let txn = txn.when(client.compare(name, KeyCheck::Absent));
                    let done = client.store.txn(txn).await.ok().filter(|done| done.succeeded)?;
                    Some((name.to_owned(), done.changed.first()?.1.get()))
                }
            }
        };
        tokio::time::timeout(PATIENCE, ask).await.ok()?
    }

    /// Gives a lock up, or tries to.
    pub(crate) async fn unlock(&mut self, key: &str, token: u64) {
        let ask = async {
            match self {
                Self::Etcd(client) => {
                    let unlock = UnlockRequest { key: key.to_owned().into() };
                    let _ = LockClient::new(client.channel()).unlock(unlock).await;
                }
                Self::Native(client) => {
                    let delete = DeleteRange::new(client.keyspace, KeyRange::key(key));
                    let is_own = KeyCheck::CreateRevision(CompareOp::Equal, Revision::new(token));
                    let txn = Txn::new(vec![Op::Delete(delete)]).when(client.compare(key, is_own));
                    let _ = client.store.txn(txn).await;
                }
            }
        };
        let _ = tokio::time::timeout(PATIENCE, ask).await;
    }
}

/// The server waits in the queue. Its answer names the key, and a read the revision that made it.
async fn lock_as_etcd_does(
    client: &mut etcd::Client,
    name: &str,
    lease: LeaseId,
) -> Option<(String, u64)> {
    let lock = LockRequest { name: name.to_owned().into(), lease: lease.get().cast_signed() };
    let answer = LockClient::new(client.channel()).lock(lock).await.ok()?.into_inner();
    let key = String::from_utf8_lossy(&answer.key).into_owned();
    match client.call(&Call::Get { key: key.clone(), may_be_stale: false }).await {
        Outcome::Seen { found, .. } => Some((key, found.first()?.created)),
        _ => None,
    }
}

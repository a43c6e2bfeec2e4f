//! Implements `Store` with etcd's gRPC API.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use synod_base::{LeaseId, Revision};
use synod_dial::SharedEndpoints;
use synod_etcd_proto::{VERIFIED_HEADER, etcdserverpb as pb};
use synod_keyspace::{Command, Error as KeyspaceError, RequestLimits};
use synod_store::{
    AttachedKey, BoxFuture, Consistency, Error, KeyRange, KeyspaceId, KeyspaceStats, LeaseStatus,
    OnExpiry, RangeRequest, RangeResponse, SYNOD, Store, StoreCapabilities, Txn, TxnResponse,
    Watch, WatchRequest,
};
use synod_task::{TaskKind, Tasks};
use tokio::sync::mpsc;
use tokio_rustls::rustls::ClientConfig;
use tonic::{Response, Status};

use crate::auth::EtcdCredentials;
use crate::connection::{EtcdConnection, into_message};
use crate::connector::MemberConnector;
use crate::convert::{
    KeyPrefix, check_keyspace, check_range, lease, lease_number, signed, unsigned,
};
use crate::error::{CallKind, EtcdError, store_error, too_large};
use crate::idle_timeout::IDLE_TIMEOUT;
use crate::rpc::UnaryRequest;
use crate::txn;
use crate::watch::WatchForwarder;

/// etcd's default limit on the operations in one list of a transaction.
const OPS_MAX: usize = 128;

/// The valid lease TTLs.
const TTL_SECONDS: std::ops::RangeInclusive<u64> = 1..=9_000_000_000;

/// Batches buffered per watch. etcd holds back the rest.
const WATCH_BATCHES: usize = 4;

const WATCH_FORWARDER: TaskKind = TaskKind::transient("etcd-watch");

/// Options for [`EtcdStore::connect`].
#[derive(Clone, Debug)]
#[must_use]
pub struct EtcdStoreOptions {
    /// The members' addresses, as `host:port`.
    pub endpoints: SharedEndpoints,
    /// The prefix of all keys. Clients with the same prefix share one store.
    pub prefix: String,
    /// The parent of the store's background tasks.
    pub tasks: Tasks,
    /// `None` disables TLS.
    pub tls: Option<Arc<ClientConfig>>,
    /// The credentials to use if etcd requires authentication.
    pub user: Option<EtcdCredentials>,
    /// A key that is read to learn the newest revision. It need not exist, but the user must be
    /// allowed to read it.
    pub probe_key: String,
    /// Whether to accept a member of a PBFT store, whose etcd responses are unverified.
    pub allow_unverified: bool,
}

impl EtcdStoreOptions {
    /// Returns options with the prefix `synod/` and a separate task tree.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: SharedEndpoints::from_addresses(endpoints),
            prefix: "synod/".into(),
            tasks: Tasks::new(),
            tls: None,
            user: None,
            probe_key: "a".into(),
            allow_unverified: false,
        }
    }
}

/// The size and quota of an etcd cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageUsage {
    /// Bytes in use, history included.
    pub used: u64,
    /// The quota in bytes, which etcd reports since 3.6.
    pub quota: Option<u64>,
}

/// A store in an etcd cluster. Clones share the connection.
///
/// Cancel safety is as documented on [`Store`].
#[derive(Clone, Debug)]
pub struct EtcdStore {
    pub(crate) connection: EtcdConnection,
    prefix: KeyPrefix,
    probe_key: KeyRange,
    tasks: Tasks,
}

impl EtcdStore {
    /// Connects, and checks the cluster with a read. The read is attempted once per member, because
    /// a member may accept connections without responding.
    ///
    /// # Errors
    /// Fails if no member responds or the cluster has no leader. Fails with [`Error::Unsupported`]
    /// for a PBFT store, unless `allow_unverified` is set.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn connect(options: EtcdStoreOptions) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let count = options.endpoints.addresses().len();
            if count == 0 {
                return Err(Error::Unreachable { reason: "no endpoint was given".into() });
            }
            let connector = MemberConnector::new(options.endpoints, options.tls, options.user);
            let connection = EtcdConnection::new(connector, &options.tasks);
            let prefix = KeyPrefix::new(&options.prefix);
            let probe = KeyRange::key(options.probe_key.as_bytes());
            let store = Self { connection, prefix, probe_key: probe, tasks: options.tasks };
            let mut probed = store.probe().await;
            for _ in 1..count {
                if probed.is_err() {
                    probed = store.probe().await;
                }
            }
            let headers = probed.as_ref().map_or_else(Status::metadata, Response::metadata);
            if headers.get(VERIFIED_HEADER).is_some_and(|it| it == "no")
                && !options.allow_unverified
            {
                return Err(Error::runs_pbft());
            }
            probed.map(|_| store).map_err(|status| store_error(CallKind::Read, &status))
        })
    }

    /// Returns the cluster's size and quota.
    ///
    /// # Errors
    /// Fails if no member responds.
    pub async fn storage_usage(&self) -> Result<StorageUsage, Error> {
        let status = self.connection.unary(pb::StatusRequest {}).await;
        let status = status.map_err(|status| store_error(CallKind::Read, &status))?;
        let quota = Some(unsigned(status.db_size_quota)).filter(|quota| *quota > 0);
        Ok(StorageUsage { used: unsigned(status.db_size_in_use), quota })
    }

    /// Returns the newest revision, with a linearizable read.
    ///
    /// # Errors
    /// Fails if no member responds, or the user may not read the probe key.
    pub async fn newest_revision(&self) -> Result<Revision, Error> {
        match self.connection.unary(self.probe_request()).await {
            Ok(response) => Ok(self.prefix.range_response(&response, Revision::ZERO).revision),
            Err(status) => Err(store_error(CallKind::Read, &status)),
        }
    }

    /// Reads the probe key, and returns only the response's metadata.
    async fn probe(&self) -> Result<Response<()>, Status> {
        let request = self.probe_request().encode_to_vec();
        Ok(self.connection.channel().unary_raw(pb::RangeRequest::PATH, request).await?.map(drop))
    }

    fn probe_request(&self) -> pb::RangeRequest {
        let probe = RangeRequest::new(SYNOD, self.probe_key.clone());
        let request = RangeRequest { count_only: true, ..probe };
        self.prefix.range_request(&request)
    }

    async fn range(
        &self,
        request: RangeRequest,
        etcd_request: pb::RangeRequest,
    ) -> Result<RangeResponse, Error> {
        let response = self.connection.unary(etcd_request).await;
        match response {
            Ok(response) => Ok(self.prefix.range_response(&response, Revision::ZERO)),
            Err(status) => {
                Err(self.revision_error(CallKind::Read, &status, request.revision).await)
            }
        }
    }

    /// Converts an error about a revision, and fetches the revision numbers that etcd's text omits.
    async fn revision_error(
        &self,
        kind: CallKind,
        status: &Status,
        requested: Option<Revision>,
    ) -> Error {
        let requested = requested.unwrap_or(Revision::ZERO);
        match EtcdError::new(kind, status) {
            EtcdError::Compacted => match self.compaction_revision(requested).await {
                Ok(compacted) => KeyspaceError::Compacted { requested, compacted }.into(),
                Err(error) => error,
            },
            EtcdError::FutureRevision => match self.newest_revision().await {
                Ok(newest) => KeyspaceError::FutureRevision { requested, newest }.into(),
                Err(error) => error,
            },
            _ => store_error(kind, status),
        }
    }

    /// Returns the compaction revision, or `fallback` if it cannot be determined. etcd reports it
    /// only to a watch that starts before it, so a compaction at revision 1 is never reported.
    async fn compaction_revision(&self, fallback: Revision) -> Result<Revision, Error> {
        let (sender, mut batches) = mpsc::channel(1);
        let mut forwarder = self.watch_forwarder(self.probe_key.clone(), Revision::new(1));
        let responses =
            forwarder.open().await.map_err(|status| store_error(CallKind::Read, &status))?;
        let first_batch = async {
            tokio::select! {
                // The forwarder may have sent a batch just before it finished.
                () = forwarder.run(responses, sender) => batches.try_recv().ok(),
                batch = batches.recv() => batch,
            }
        };
        match tokio::time::timeout(IDLE_TIMEOUT, first_batch).await {
            Ok(Some(Err(Error::Rejected(KeyspaceError::Compacted {
                compacted: fallback,
                ..
            })))) => Ok(fallback),
            Ok(Some(Err(error))) => Err(error),
            _ => Ok(fallback),
        }
    }

    fn watch_forwarder(&self, range: KeyRange, next_revision: Revision) -> WatchForwarder {
        WatchForwarder {
            connection: self.connection.clone(),
            prefix: self.prefix.clone(),
            range,
            next_revision,
        }
    }

    async fn apply(&self, txn: &Txn) -> Result<TxnResponse, Error> {
        let limits = RequestLimits { ops_max: OPS_MAX, ..RequestLimits::default() };
        Command::Txn(txn.clone()).check(&limits)?;
        let request = txn::to_request(&self.prefix, txn)?;
        let len = request.encoded_len();
        match self.connection.unary(request).await {
            Ok(response) => Ok(txn::from_response(&self.prefix, txn, &response)),
            Err(status) => Err(match EtcdError::new(CallKind::Write, &status) {
                EtcdError::LeaseNotFound => self.missing_lease_error(txn).await,
                EtcdError::NoSpace => self.quota_error().await,
                EtcdError::TooLarge(max) => too_large(len, max),
                _ => store_error(CallKind::Write, &status),
            }),
        }
    }

    /// Finds the transaction's missing lease, and returns the error for it.
    async fn missing_lease_error(&self, txn: &Txn) -> Error {
        let leases = txn::leases(txn);
        for lease in &leases {
            if let Err(error) = self.lease_status(*lease).await {
                return error;
            }
        }
        // All leases exist again by now, or the transaction has none.
        leases.first().map_or(Error::Busy, |lease| KeyspaceError::LeaseNotFound(*lease).into())
    }

    /// Returns `QuotaExceeded` with the current usage.
    async fn quota_error(&self) -> Error {
        let usage = self.storage_usage().await.unwrap_or(StorageUsage { used: 0, quota: None });
        let quota = usage.quota.unwrap_or(usage.used);
        KeyspaceError::QuotaExceeded { keyspace: SYNOD, used: usage.used, quota }.into()
    }

    async fn time_to_live(
        &self,
        id: LeaseId,
        keys: bool,
    ) -> Result<pb::LeaseTimeToLiveResponse, Error> {
        let request = pb::LeaseTimeToLiveRequest { id: lease_number(id), keys };
        let result = self.connection.unary(request).await;
        let lease = result.map_err(|status| lease_error(CallKind::Read, &status, id))?;
        // An expired lease and its keys exist until etcd revokes it. Only a missing lease has a
        // granted TTL of zero.
        let is_gone = lease.ttl < 0 && lease.granted_ttl == 0;
        if is_gone { Err(KeyspaceError::LeaseNotFound(id).into()) } else { Ok(lease) }
    }
}

/// Converts the error of a request for the lease `id`.
fn lease_error(kind: CallKind, status: &Status, id: LeaseId) -> Error {
    match EtcdError::new(kind, status) {
        EtcdError::LeaseExists => KeyspaceError::LeaseExists(id).into(),
        EtcdError::LeaseNotFound => KeyspaceError::LeaseNotFound(id).into(),
        _ => store_error(kind, status),
    }
}

fn seconds(count: i64) -> Duration {
    Duration::from_secs(unsigned(count))
}

fn unsupported<T>(feature: &'static str) -> Result<T, Error> {
    Err(Error::Unsupported { feature: feature.into() })
}

impl Store for EtcdStore {
    fn capabilities(&self) -> StoreCapabilities {
        StoreCapabilities {
            dense_revisions: false,
            apply_suffix: false,
            streams: false,
            own_compaction: false,
            bounded_reads: false,
            sessions: false,
            keyspaces: false,
            detaching_leases: false,
            max_ops: OPS_MAX,
        }
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        _: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        Box::pin(async move {
            if name == "synod" { Ok(SYNOD) } else { unsupported("keyspaces other than `synod`") }
        })
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        Box::pin(async move { self.apply(&txn).await })
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        Box::pin(async move {
            check_keyspace(request.keyspace)?;
            check_range(&request.range)?;
            let mut etcd_request = self.prefix.range_request(&request);
            etcd_request.serializable = match consistency {
                Consistency::Bounded(_) => return unsupported("bounded reads"),
                Consistency::Linearizable => false,
                Consistency::Serializable => true,
            };
            self.range(request, etcd_request).await
        })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        Box::pin(async move {
            check_keyspace(request.keyspace)?;
            check_range(&request.range)?;
            let start = match request.from {
                Some(from) => from,
                // Fetch the start revision with a linearizable read, because the member that serves
                // the watch may lag behind.
                None => self.newest_revision().await?.next(),
            };
            let mut forwarder = self.watch_forwarder(request.range, start);
            let responses =
                forwarder.open().await.map_err(|status| store_error(CallKind::Read, &status))?;
            let (sender, batches) = mpsc::channel(WATCH_BATCHES);
            self.tasks.spawn(WATCH_FORWARDER, forwarder.run(responses, sender));
            Ok(Watch::new(batches, start))
        })
    }

    fn stats(&self, _: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        Box::pin(async { unsupported("keyspace statistics") })
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            check_keyspace(keyspace)?;
            let request = pb::CompactionRequest { revision: signed(revision), physical: false };
            match self.connection.unary(request).await {
                Ok(_) => Ok(()),
                Err(status) => {
                    Err(self.revision_error(CallKind::Write, &status, Some(revision)).await)
                }
            }
        })
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move {
            let is_short = ttl < Duration::from_secs(*TTL_SECONDS.start());
            // etcd's TTLs are whole seconds, so round up.
            let ttl_secs = ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0);
            if is_short || !TTL_SECONDS.contains(&ttl_secs) {
                return Err(KeyspaceError::LeaseTtlOutOfRange.into());
            }
            let requested_id = id.unwrap_or_default();
            let request = pb::LeaseGrantRequest {
                ttl: ttl_secs.cast_signed(),
                id: lease_number(requested_id),
            };
            let granted = self.connection.unary(request).await;
            let granted =
                granted.map_err(|status| lease_error(CallKind::Write, &status, requested_id))?;
            let ttl = seconds(granted.ttl);
            Ok(LeaseStatus { id: lease(granted.id).unwrap_or(requested_id), ttl, remaining: ttl })
        })
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move {
            let request = pb::LeaseKeepAliveRequest { id: lease_number(id) };
            let renewed = into_message(async {
                let requests = futures_util::stream::iter([request]);
                let responses = self.connection.lease().lease_keep_alive(requests).await?;
                responses.into_inner().message().await.map(Response::new)
            });
            let renewed =
                renewed.await.map_err(|status| lease_error(CallKind::Read, &status, id))?;
            match renewed.map_or(0, |renewed| renewed.ttl) {
                ..=0 => Err(KeyspaceError::LeaseNotFound(id).into()),
                ttl => Ok(LeaseStatus { id, ttl: seconds(ttl), remaining: seconds(ttl) }),
            }
        })
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        Box::pin(async move {
            let lease = self.time_to_live(id, true).await?;
            let keys = lease.keys.iter().filter_map(|key| self.prefix.strip(key));
            let mut keys: Vec<_> = keys
                .map(|key| AttachedKey {
                    keyspace: SYNOD,
                    key: key.into(),
                    on_expiry: OnExpiry::Delete,
                })
                .collect();
            keys.sort_unstable_by(|one, other| one.key.cmp(&other.key));
            Ok(keys)
        })
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let request = pb::LeaseRevokeRequest { id: lease_number(id) };
            let revoked = self.connection.unary(request).await;
            revoked.map(drop).map_err(|status| lease_error(CallKind::Write, &status, id))
        })
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move {
            let lease = self.time_to_live(id, false).await?;
            let (ttl, remaining) = (seconds(lease.granted_ttl), seconds(lease.ttl));
            Ok(LeaseStatus { id, ttl, remaining })
        })
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        Box::pin(async move {
            let listed = self.connection.unary(pb::LeaseLeasesRequest {}).await;
            let listed = listed.map_err(|status| store_error(CallKind::Read, &status))?;
            let mut leases: Vec<_> =
                listed.leases.iter().filter_map(|listed| lease(listed.id)).collect();
            leases.sort_unstable();
            Ok(leases)
        })
    }
}

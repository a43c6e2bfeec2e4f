//! A retrying etcd API client for the source or the target of a migration.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use synod_datadir::access::{ClusterAccess, is_tls};
use synod_etcd_store::{EtcdStore, EtcdStoreOptions, StorageUsage};
use synod_keyspace::Error as KeyspaceError;
use synod_operation::{Failure, FailureKind};
use synod_store::{
    Consistency, Error, KeyRange, LeaseId, RangeRequest, RangeResponse, Revision, SYNOD, Store,
};
use synod_task::Tasks;

/// The time for which requests to an unreachable or leaderless cluster are retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The TTL of the temporary lease in [`MigrationClient::is_same_cluster`].
const PROBE_LEASE_TTL: Duration = Duration::from_secs(60);

/// This has no hint to resume, because resuming would undo the writes since the cut-over.
const SUPERSEDED_MESSAGE: &str = "a later `synod migrate` has taken over, or this one was cut off from the new cluster for a \
     minute. This migration has stopped, and has changed nothing since";

/// The reason why copying or following stopped.
pub(crate) enum MigrationError {
    /// The changes since the copy cannot be replayed, for this reason. The migration recovers by
    /// copying the differences again.
    CopyAgain(&'static str),
    Failed(anyhow::Error),
    /// Another migration has taken over.
    Superseded,
}

impl From<Error> for MigrationError {
    fn from(error: Error) -> Self {
        match error {
            Error::Rejected(KeyspaceError::Compacted { .. }) => {
                Self::CopyAgain("the source has compacted a revision that was still needed")
            }
            Error::Rejected(KeyspaceError::LeaseNotFound(_)) => {
                Self::CopyAgain("a lease expired at the target, which deleted its keys")
            }
            error => Self::Failed(error.into()),
        }
    }
}

impl From<MigrationError> for anyhow::Error {
    fn from(error: MigrationError) -> Self {
        match error {
            MigrationError::CopyAgain(reason) => anyhow!(reason),
            MigrationError::Failed(error) => error,
            MigrationError::Superseded => {
                Failure::new(FailureKind::Conflict, SUPERSEDED_MESSAGE).into()
            }
        }
    }
}

#[derive(Clone)]
pub(crate) struct MigrationClient {
    name: String,
    pub(crate) store: EtcdStore,
}

impl fmt::Display for MigrationClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl MigrationClient {
    /// Connects to the cluster at `url`, which must use one of `schemes`.
    pub(crate) async fn connect(
        url: &str,
        schemes: &[&str],
        access: &ClusterAccess,
        prefix: &str,
        tasks: &Tasks,
    ) -> Result<Self> {
        let Some(members) = schemes.iter().find_map(|scheme| parse_endpoints(url, scheme)) else {
            let message = format!("invalid URL {url:?}; expected {}HOST:PORT", schemes[0]);
            return Err(Failure::new(FailureKind::Usage, message).into());
        };
        if access.cacert.is_none() && is_tls(url) {
            let message =
                format!("{url}: pass its CA certificate with --source-cacert or --to-cacert");
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let mut options = EtcdStoreOptions::new(&members);
        options.tls = access.tls(&["h2"])?;
        options.user = access.user(&members)?;
        // Access all keys under their real names.
        options.prefix = String::new();
        if !prefix.is_empty() {
            // The user may have no permission outside the prefix.
            options.probe_key = prefix.to_owned();
        }
        options.tasks = tasks.child();
        // Accept a PBFT member, although no quorum verifies its responses: the operator chose this
        // member, and so trusts it.
        options.allow_unverified = true;
        let store = EtcdStore::connect(options).await.map_err(|error| {
            let message = format!("failed to connect to {url}, and nothing was changed: {error}");
            let is_denied = matches!(error, Error::Denied { .. });
            Failure::new(
                if is_denied { FailureKind::Denied } else { FailureKind::Unreachable },
                message,
            )
        })?;
        Ok(Self { name: url.to_owned(), store })
    }

    pub(crate) async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Error> {
        let read = async || self.store.range(request.clone(), Consistency::Linearizable).await;
        with_retries(read).await
    }

    /// Reads a page, and halves its limit after each attempt that gets no response.
    pub(crate) async fn page(&self, request: &mut RangeRequest) -> Result<RangeResponse, Error> {
        with_retries(async || {
            let found = self.store.range(request.clone(), Consistency::Linearizable).await;
            if matches!(found, Err(Error::Unknown { .. } | Error::Unreachable { .. })) {
                request.limit = request.limit.map(|limit| (limit / 2).max(1));
            }
            found
        })
        .await
    }

    pub(crate) async fn revision(&self) -> Result<Revision, Error> {
        with_retries(async || self.store.newest_revision().await).await
    }

    pub(crate) async fn count(&self, keys: &KeyRange) -> Result<usize, Error> {
        let all = RangeRequest::new(SYNOD, keys.clone());
        Ok(self.range(&RangeRequest { count_only: true, ..all }).await?.count)
    }

    pub(crate) async fn storage_usage(&self) -> Result<StorageUsage, Error> {
        with_retries(async || self.store.storage_usage().await).await
    }

    /// Returns whether both clients reach the same cluster, even through different names or
    /// proxies. If so, a lease granted through one can be revoked through the other. Cluster ids do
    /// not help, because clusters bootstrapped with the same flags share an id.
    pub(crate) async fn is_same_cluster(&self, other: &Self) -> Result<bool> {
        let id = u64::from_le_bytes(synod_sys::random::bytes()?) >> 1;
        // Use a new id for each attempt, so that "not found" cannot result from an earlier
        // attempt's revocation.
        let mut ids = (id.max(1)..).map(LeaseId::new);
        let is_same = with_retries(async || {
            let id = ids.next().expect("the id range is unbounded");
            self.store.lease_grant(Some(id), PROBE_LEASE_TTL).await?;
            let is_known = none_if_missing(other.store.lease_revoke(id).await)?.is_some();
            if !is_known {
                // If this fails, the lease expires.
                let _ = self.store.lease_revoke(id).await;
            }
            Ok(is_known)
        });
        Ok(is_same.await?)
    }
}

/// Maps `LeaseNotFound` to `None`.
pub(crate) fn none_if_missing<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(result) => Ok(Some(result)),
        Err(Error::Rejected(KeyspaceError::LeaseNotFound(_))) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Parses a URL into `host:port` endpoints. Each may repeat the scheme, as in etcdctl's
/// `--endpoints`.
pub(crate) fn parse_endpoints(url: &str, scheme: &str) -> Option<Vec<String>> {
    let members = url.strip_prefix(scheme)?.split(',');
    let members = members.map(|member| {
        let member = member.strip_prefix(scheme).unwrap_or(member).trim_end_matches('/');
        (!member.contains(['@', '/'])).then(|| member.to_owned())
    });
    members.collect()
}

/// Retries `request` after transient errors. All requests of a migration are safe to repeat.
pub(crate) async fn with_retries<T>(
    mut request: impl AsyncFnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match request().await {
            Err(Error::Busy | Error::Unknown { .. } | Error::Unreachable { .. })
                if Instant::now() < deadline =>
            {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

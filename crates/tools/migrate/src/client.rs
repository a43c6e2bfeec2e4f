//! The two sides of a migration: stores that speak the etcd API, asked until they answer.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use synod_datadir::access::{ClusterAccess, is_tls};
use synod_etcd_store::{EtcdStore, EtcdStoreOptions, StorageUsage};
use synod_keyspace::Error as Refusal;
use synod_operation::{Failure, FailureKind};
use synod_store::{
    Consistency, Error, KeyRange, LeaseId, RangeRequest, RangeResponse, Revision, SYNOD, Store,
};
use synod_task::Tasks;

/// How long a cluster may be without a leader, or away.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before it is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long a lease lives that nobody needs.
const PROBE_LEASE_TTL: Duration = Duration::from_secs(60);

/// It does not say how to go on: that would undo what was written since the cut-over.
const SUPERSEDED_MESSAGE: &str = "a later `synod migrate` has taken over, or this one was cut off from the new \
    cluster for a minute. It has ended, and has changed nothing since";

/// Why a migration does not go on.
pub(crate) enum MigrationError {
    /// The copy and the changes since do not fit together any more; another copy mends that.
    CopyAgain(&'static str),
    Failed(anyhow::Error),
    /// Another migration has taken over.
    Superseded,
}

impl From<Error> for MigrationError {
    fn from(error: Error) -> Self {
        match error {
            Error::Rejected(Refusal::Compacted { .. }) => {
                Self::CopyAgain("the source has compacted what was to be read next")
            }
            Error::Rejected(Refusal::LeaseNotFound(_)) => {
                Self::CopyAgain("a lease ran out at the target, and its keys with it")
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

/// One of the two clusters.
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
    /// The cluster at `url`, whose scheme is to be one of these.
    pub(crate) async fn connect(
        url: &str,
        schemes: &[&str],
        access: &ClusterAccess,
        prefix: &str,
        tasks: &Tasks,
    ) -> Result<Self> {
        let Some(members) = schemes.iter().find_map(|scheme| parse_endpoints(url, scheme)) else {
            let message = format!("{url:?} is not understood here; write {}HOST:PORT", schemes[0]);
            return Err(Failure::new(FailureKind::Usage, message).into());
        };
        if access.cacert.is_none() && is_tls(url) {
            let message = format!(
                "{url}: name the authority of its certificate with --source-cacert or --to-cacert"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        let mut options = EtcdStoreOptions::new(&members);
        options.tls = access.tls(&["h2"])?;
        options.user = access.user(&members)?;
        // All keys are meant, as they are.
        options.prefix = String::new();
        if !prefix.is_empty() {
            // The user may have no right to any other.
            options.probe_key = prefix.to_owned();
        }
        options.tasks = tasks.child();
        // Whoever copies keys chooses the member to believe.
        options.allow_unverified = true;
        let store = EtcdStore::connect(options).await.map_err(|error| {
            let message = format!("{url} cannot be used, and nothing was changed: {error}");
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

    /// Reads a page; a shorter one when nothing comes of the first.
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

    /// How full it is, and what it may hold.
    pub(crate) async fn storage_usage(&self) -> Result<StorageUsage, Error> {
        with_retries(async || self.store.storage_usage().await).await
    }

    /// Whether both lead to one cluster, whatever they are called and whoever is between. Then a lease that
    /// is granted here can be revoked there. The ids of clusters do not tell: those that were founded with
    /// the same flags have the same.
    pub(crate) async fn is_same_cluster(&self, other: &Self) -> Result<bool> {
        let id = u64::from_le_bytes(synod_sys::random::bytes()?) >> 1;
        // With another lease each time, so that one that is gone was never there.
        let mut ids = (id.max(1)..).map(LeaseId::new);
        let is_same = with_retries(async || {
            let id = ids.next().expect("there are enough");
            self.store.lease_grant(Some(id), PROBE_LEASE_TTL).await?;
            let is_known = none_if_missing(other.store.lease_revoke(id).await)?.is_some();
            if !is_known {
                // It ends by itself, too.
                let _ = self.store.lease_revoke(id).await;
            }
            Ok(is_known)
        });
        Ok(is_same.await?)
    }
}

/// A lease that does not live is an answer here, not an error.
pub(crate) fn none_if_missing<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(result) => Ok(Some(result)),
        Err(Error::Rejected(Refusal::LeaseNotFound(_))) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The members as `host:port`. Those who copy etcdctl's endpoints have the scheme before each.
fn parse_endpoints(url: &str, scheme: &str) -> Option<Vec<String>> {
    let members = url.strip_prefix(scheme)?.split(',');
    let members = members.map(|member| {
        let member = member.strip_prefix(scheme).unwrap_or(member).trim_end_matches('/');
        (!member.contains(['@', '/'])).then(|| member.to_owned())
    });
    members.collect()
}

/// Asks again while nobody answers. Whatever a migration asks may be done twice.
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

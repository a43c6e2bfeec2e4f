//! Creates, renews and ends sessions.

use std::time::Duration;

use synod_catalog::{Catalog, CatalogView, CheckStatus, SERF_HEALTH};
use synod_controller::VersionedRecord;
use synod_store::{
    Consistency, Error, LeaseAttachment, LeaseChange, LeaseId, OnExpiry, Op, Put, Txn,
};

use crate::error::KvError;
use crate::kv_store::KvStore;
use crate::session::{ConsulSession, SessionId};
use crate::view::KvView;

const TTL_MIN: Duration = Duration::from_secs(10);
const TTL_MAX: Duration = Duration::from_secs(24 * 3600);
/// Consul ends a session after twice its TTL. Clients rely on that: Patroni halves its TTL.
const TTL_FACTOR: u32 = 2;
/// The lease of a session without a TTL.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

impl KvStore {
    /// # Errors
    /// Fails if the TTL is out of range, the node or a check is missing or critical, or the store
    /// fails.
    pub async fn create_session(
        &self,
        catalog: &Catalog,
        session: &ConsulSession,
    ) -> Result<SessionId, KvError> {
        let ttl = match session.ttl {
            Duration::ZERO => CENTURY,
            ttl if (TTL_MIN..=TTL_MAX).contains(&ttl) => ttl * TTL_FACTOR,
            ttl => {
                return Err(KvError::SessionNotCreated(format!(
                    "Invalid Session TTL '{}', must be between [10s=24h0m0s]",
                    ttl.as_nanos()
                )));
            }
        };
        tokio::try_join!(self.sync(Consistency::Linearizable), catalog.sync())?;
        check_health(&self.view(), &catalog.view(), session, u64::MAX)
            .map_err(KvError::SessionNotCreated)?;
        let random = synod_crypto::random()
            .map_err(|error| KvError::SessionNotCreated(error.to_string()))?;
        // etcd's clients can list leases, and expect positive signed ids.
        let lease = LeaseId::new(u64::from_be_bytes(random) >> 1);
        let id = SessionId(self.store.lease_grant(Some(lease), ttl).await?.id);
        let lease = LeaseChange::Set(LeaseAttachment { lease: id.0, on_expiry: OnExpiry::Detach });
        let put = Put { lease, ..Put::new(self.keyspace, id.key(), session.encode()) };
        if let Err(error) = self.commit(Txn::new(vec![Op::Put(put)])).await {
            _ = self.store.lease_revoke(id.0).await;
            return Err(error.into());
        }
        Ok(id)
    }

    /// Restarts a session's TTL, and returns whether it is live. Take `id` from the view: a client's
    /// id could name a lease that is not a session.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn renew_session(&self, id: SessionId) -> Result<bool, Error> {
        lease_existed(self.store.lease_keep_alive(id.0).await)
    }

    /// Ends a session, and releases or deletes its keys in the same revision. Take `id` from the
    /// view, as for [`renew_session`](Self::renew_session).
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn destroy_session(&self, id: SessionId) -> Result<(), Error> {
        lease_existed(self.store.lease_revoke(id.0).await)?;
        // Lets a stale read on this server see the end. The session has ended even if this fails.
        _ = self.sync(Consistency::Linearizable).await;
        Ok(())
    }

    pub(crate) async fn end_unhealthy_sessions(&self, catalog: &Catalog) -> Result<(), Error> {
        let unhealthy = || -> Vec<SessionId> {
            let (view, catalog) = (self.view(), catalog.view());
            view.sessions()
                .filter(|(_, session)| {
                    check_health(&view, &catalog, session, session.create_index).is_err()
                })
                .map(|(id, _)| *id)
                .collect()
        };
        let suspects = unhealthy();
        if !suspects.is_empty() {
            // The catalog's view may be older than these sessions.
            catalog.sync().await?;
            for id in unhealthy().into_iter().filter(|id| suspects.binary_search(id).is_ok()) {
                lease_existed(self.store.lease_revoke(id.0).await)?;
            }
        }
        Ok(())
    }
}

/// Checks a session's node, checks and agent. A record that is newer than `created` counts as
/// missing, because the original was deregistered.
fn check_health(
    view: &KvView,
    catalog: &CatalogView,
    session: &ConsulSession,
    created: u64,
) -> Result<(), String> {
    let node = &session.node;
    if catalog.node(node).is_none_or(|node| node.create_index > created) {
        return Err("Missing node registration".into());
    }
    for id in session.node_checks.iter().chain(&session.service_checks) {
        let Some(check) = catalog.check(node, id).filter(|check| check.create_index <= created)
        else {
            return Err(format!("Missing check '{id}' registration"));
        };
        if check.status == CheckStatus::Critical {
            return Err(format!("Check '{id}' is in critical state"));
        }
        if id == SERF_HEALTH
            && session.ttl.is_zero()
            && !view.agents.contains(&node.to_ascii_lowercase())
        {
            return Err(format!("Node '{node}' has no running agent; give the session a TTL"));
        }
    }
    Ok(())
}

fn lease_existed<T>(result: Result<T, Error>) -> Result<bool, Error> {
    match result {
        Err(Error::Rejected(synod_keyspace::Error::LeaseNotFound(_))) => Ok(false),
        result => result.map(|_| true),
    }
}

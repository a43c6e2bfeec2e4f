//! Permission checks, and transactions that depend on them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Bytes, Compare, Error as StoreError, KeyCheck, KeyRange, KeyspaceId, Op, OpResponse, Revision,
    Store, Txn, TxnResponse,
};
use synod_task::Tasks;
use tokio::sync::watch;

use crate::access::{Credentials, KeyAccess, RequiredAccess};
use crate::cache::StateCache;
use crate::error::AccessError;
use crate::password::PasswordHasher;
use crate::state::{AuthState, UserIdentity, key};
use crate::token::TokenCache;

/// Authenticates clients, authorizes their requests to one keyspace, and manages users and roles.
///
/// Only [`Self::permit`] decides what a client may do. Before a front calls a method that reads or
/// changes users and roles, it must obtain a permit for the matching [`RequiredAccess`].
pub struct AccessControl {
    pub(crate) cache: Arc<StateCache>,
    pub(crate) passwords: PasswordHasher,
    pub(crate) tokens: TokenCache,
    /// The keyspace that permissions apply to.
    data_keyspace: KeyspaceId,
}

#[derive(Clone, Debug)]
pub struct AccessOptions {
    /// The keyspace that permissions apply to.
    pub data_keyspace: KeyspaceId,
    /// The name of the keyspace that stores users and roles. It is created if it does not exist.
    pub records_keyspace: String,
    /// The lifetime of a token after it was issued or last used.
    pub token_ttl: Duration,
}

/// A subscription to changes of users and roles.
pub struct AccessChanges(watch::Receiver<Arc<AuthState>>);

impl AccessChanges {
    /// Waits for the next change. Fails once access control has stopped. Cancel safe.
    pub async fn changed(&mut self) -> Result<(), watch::error::RecvError> {
        self.0.changed().await
    }
}

/// The result of a successful permission check.
#[derive(Debug)]
pub struct Permit {
    identity: Option<Arc<UserIdentity>>,
    /// The requested access. If `is_limited` (authentication is enabled and the user is not root),
    /// leases are replaced by their attached keys.
    access: RequiredAccess,
    is_limited: bool,
    /// The revision of the last revocation of any rights, as of the last check.
    last_revocation: AtomicU64,
}

impl Clone for Permit {
    fn clone(&self) -> Self {
        let Self { identity, access, is_limited, last_revocation } = self;
        let last_revocation = AtomicU64::new(last_revocation.load(Ordering::Relaxed));
        Self {
            identity: identity.clone(),
            access: access.clone(),
            is_limited: *is_limited,
            last_revocation,
        }
    }
}

impl AccessControl {
    pub async fn start(
        store: &Arc<dyn Store>,
        options: &AccessOptions,
        tasks: &Tasks,
    ) -> Result<Self, StoreError> {
        let keyspace = store.create_keyspace(&options.records_keyspace, 0).await?;
        let cache = StateCache::start(Arc::clone(store), keyspace, tasks).await?;
        let passwords = PasswordHasher::new()
            .map_err(|error| StoreError::Stopped { reason: error.to_string() })?;
        Ok(Self {
            cache,
            passwords,
            tokens: TokenCache::new(options.token_ttl),
            data_keyspace: options.data_keyspace,
        })
    }

    /// Authorizes a request. `access` is called only while authentication is enabled. The cache may
    /// be stale, so a denial is checked again against the newest state.
    pub async fn permit(
        &self,
        caller: &dyn Credentials,
        access: &(dyn Fn() -> RequiredAccess + Sync),
    ) -> Result<Permit, AccessError> {
        let state = self.cache.state();
        if !state.is_enabled {
            return Ok(Permit::new(None, RequiredAccess::Keys(Vec::new()), state.last_revocation));
        }
        match self.authorize_caller(&state, caller, access()).await {
            Err(error) => match self.cache.newest().await? {
                newest if newest.last_change == state.last_change => Err(error),
                newest => self.authorize_caller(&newest, caller, access()).await,
            },
            permit => permit,
        }
    }

    async fn authorize_caller(
        &self,
        state: &AuthState,
        caller: &dyn Credentials,
        access: RequiredAccess,
    ) -> Result<Permit, AccessError> {
        if access == RequiredAccess::Anyone {
            return Ok(Permit::new(None, access, state.last_revocation));
        }
        let identity = self.identify(state, caller)?;
        self.authorize_identity(state, identity, access).await
    }

    async fn authorize_identity(
        &self,
        state: &AuthState,
        identity: Option<Arc<UserIdentity>>,
        access: RequiredAccess,
    ) -> Result<Permit, AccessError> {
        let is_limited = state.is_enabled && !state.is_root(identity.as_deref());
        let access = if is_limited { self.resolve_leases(access).await? } else { access };
        state.check(identity.as_deref(), &access)?;
        Ok(Permit { is_limited, ..Permit::new(identity, access, state.last_revocation) })
    }

    /// Authorizes `access` for the holder of `permit`, against the newest state.
    pub async fn reauthorize(
        &self,
        permit: &Permit,
        access: RequiredAccess,
    ) -> Result<Permit, AccessError> {
        let state = self.cache.newest().await?;
        self.authorize_identity(&state, permit.identity.clone(), access).await
    }

    /// Identifies the caller by its token, or else by its certificate.
    fn identify(
        &self,
        state: &AuthState,
        caller: &dyn Credentials,
    ) -> Result<Option<Arc<UserIdentity>>, AccessError> {
        match caller.token() {
            Some(token) => {
                self.tokens.find(token, state).map(Some).ok_or(AccessError::InvalidToken)
            }
            None => Ok(caller
                .certified_name()
                .map(|name| Arc::new(UserIdentity::from_certificate(name)))),
        }
    }

    /// Replaces each lease with its attached keys. A lease with keys in other keyspaces also stays
    /// in the list, so that only root may use it.
    async fn resolve_leases(&self, access: RequiredAccess) -> Result<RequiredAccess, AccessError> {
        let RequiredAccess::Keys(keys) = access else { return Ok(access) };
        let mut resolved = Vec::with_capacity(keys.len());
        for key in keys {
            let (lease, to_access): (_, fn(KeyRange) -> KeyAccess) = match &key {
                KeyAccess::ReadAttached(lease) => (*lease, KeyAccess::Read),
                KeyAccess::WriteAttached(lease) => (*lease, KeyAccess::Write),
                KeyAccess::Read(_) | KeyAccess::Write(_) => {
                    resolved.push(key);
                    continue;
                }
            };
            let attached = match self.cache.store.lease_keys(lease).await {
                Err(StoreError::Rejected(KeyspaceError::LeaseNotFound(_))) => continue,
                attached => attached.map_err(AccessError::Read)?,
            };
            resolved.extend(attached.into_iter().map(|attached| {
                match attached.keyspace == self.data_keyspace {
                    true => to_access(KeyRange::Key(attached.key)),
                    false => key.clone(),
                }
            }));
        }
        Ok(RequiredAccess::Keys(resolved))
    }

    /// Checks `permit` again if any rights were revoked since its last check.
    pub fn revalidate(&self, permit: &Permit) -> Result<(), AccessError> {
        if self.cache.last_revocation() != permit.last_revocation() {
            let state = self.cache.state();
            state.check(permit.identity.as_deref(), &permit.access)?;
            permit.last_revocation.store(state.last_revocation.get(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Applies a transaction. If any rights were revoked since `permit` was issued, checks the
    /// permit again and retries, so that the transaction never uses a revoked right.
    pub async fn txn(&self, permit: &Permit, txn: Txn) -> Result<TxnResponse, AccessError> {
        loop {
            if let Some(response) =
                self.guarded_txn(permit, txn.clone()).await.map_err(AccessError::Txn)?
            {
                return Ok(response);
            }
            self.cache.newest().await?;
            self.revalidate(permit)?;
        }
    }

    /// Returns `None`, and changes nothing, if any rights were revoked.
    async fn guarded_txn(
        &self,
        permit: &Permit,
        mut txn: Txn,
    ) -> Result<Option<TxnResponse>, StoreError> {
        let guard = self.no_revocation_compare(permit);
        if txn.compares.is_empty() && txn.otherwise.is_empty() {
            txn.compares.push(guard);
            let response = self.cache.store.txn(txn).await?;
            return Ok(Some(response).filter(|response| response.succeeded));
        }
        let mut response = self.cache.store.txn(Txn::new(vec![Op::Txn(txn)]).when(guard)).await?;
        match response.responses.pop() {
            Some(OpResponse::Txn(inner)) if response.succeeded => {
                Ok(Some(TxnResponse { changed: response.changed, ..inner }))
            }
            _ => Ok(None),
        }
    }

    /// Checks whether the holder of `permit` also has `access`.
    pub fn check(&self, permit: &Permit, access: &RequiredAccess) -> Result<(), AccessError> {
        self.cache.state().check(permit.identity.as_deref(), access)
    }

    /// Subscribes to changes, after which permits should be revalidated.
    pub fn subscribe(&self) -> AccessChanges {
        AccessChanges(self.cache.subscribe())
    }

    /// Returns a compare that holds if no rights were revoked since `permit` was checked.
    pub fn no_revocation_compare(&self, permit: &Permit) -> Compare {
        Compare {
            keyspace: self.cache.keyspace,
            range: KeyRange::key(key::REVOCATIONS),
            check: KeyCheck::ModRevision(synod_store::CompareOp::Equal, permit.last_revocation()),
        }
    }
}

impl Permit {
    fn new(
        identity: Option<Arc<UserIdentity>>,
        access: RequiredAccess,
        last_revocation: Revision,
    ) -> Self {
        Self {
            identity,
            access,
            is_limited: false,
            last_revocation: AtomicU64::new(last_revocation.get()),
        }
    }

    /// Returns the individual keys that the permit allows writing, or `None` if it is unrestricted.
    pub fn writable_keys(&self) -> Option<Vec<Bytes>> {
        let RequiredAccess::Keys(keys) = &self.access else { return None };
        let keys = keys.iter().filter_map(|key| match key {
            KeyAccess::Write(KeyRange::Key(key)) => Some(key.clone()),
            _ => None,
        });
        self.is_limited.then(|| keys.collect())
    }

    /// Returns a placeholder permit without an identity.
    pub fn none() -> Self {
        Self::new(None, RequiredAccess::Anyone, Revision::ZERO)
    }

    fn last_revocation(&self) -> Revision {
        Revision::new(self.last_revocation.load(Ordering::Relaxed))
    }
}

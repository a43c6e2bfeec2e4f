//! Keeps the state current, resolves secrets and commits changes.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use synod_consul_policy::Authorizer;
use synod_controller::RangeWatcher;
use synod_store::{
    Compare, CompareOp, Consistency, DeleteRange, KeyCheck, KeyRange, KeyspaceId, Op, Put,
    RangeRequest, Revision, Store, Txn,
};
use tokio::sync::{Mutex, watch};

use crate::change::{AclChange, Write};
use crate::error::AclError;
use crate::record::{CONFIGURED_TOKEN, INDEX, PREFIX, Stored, Token, TokenSettings, digest};
use crate::state::AclState;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub struct AclConfig {
    /// Whether to allow what no rule covers.
    pub default_allow: bool,
    /// A secret with all permissions in this process. It is not stored, and disables bootstrapping.
    pub management_token: Option<String>,
}

impl fmt::Debug for AclConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AclConfig")
            .field("default_allow", &self.default_allow)
            .finish_non_exhaustive()
    }
}

/// The tokens and policies of a cluster. Clones share one copy of them.
#[derive(Clone)]
pub struct AclStore(Option<Arc<Enabled>>);

struct Enabled {
    store: Arc<dyn Store>,
    keyspace: KeyspaceId,
    default_allow: bool,
    management_token: Option<Stored<Token>>,
    state: watch::Sender<Arc<AclState>>,
    /// Keeps this process's changes from conflicting with each other.
    writer: Mutex<()>,
}

impl AclStore {
    /// Allows every request, whatever its token.
    pub fn disabled() -> Self {
        Self(None)
    }

    /// The caller must poll [`run`](Self::run).
    pub fn new(store: Arc<dyn Store>, keyspace: KeyspaceId, config: AclConfig) -> Self {
        let management_token =
            config.management_token.filter(|secret| !secret.is_empty()).map(|secret| {
                let settings = TokenSettings::management("Initial Management Token");
                Stored::builtin(CONFIGURED_TOKEN, Token::builtin(&secret, settings))
            });
        Self(Some(Arc::new(Enabled {
            store,
            keyspace,
            default_allow: config.default_allow,
            management_token,
            state: watch::Sender::default(),
            writer: Mutex::default(),
        })))
    }

    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Applies the store's changes to the local copy. Never returns.
    pub async fn run(&self) {
        let Some(this) = &self.0 else { return std::future::pending().await };
        let mut watcher =
            RangeWatcher::new(this.store.clone(), this.keyspace, [KeyRange::prefix(PREFIX)]);
        loop {
            let update = watcher.next().await;
            if !update.is_empty() {
                this.state.send_modify(|state| Arc::make_mut(state).apply(&update));
            }
        }
    }

    /// Returns the permissions of a secret. A secret that this process knows needs no quorum.
    pub async fn authorize(&self, secret: Option<&str>) -> Result<Authorizer, AclError> {
        let secret = secret.unwrap_or_default();
        if let Some(authorizer) = self.authorize_locally(secret) {
            return Ok(authorizer);
        }
        // Another server may have just created the token. Boxing keeps the usual future small.
        Box::pin(self.read(Consistency::Linearizable)).await?;
        self.authorize_locally(secret).ok_or(AclError::NotFound)
    }

    /// Returns the permissions of requests without a token: none until the state is loaded.
    pub fn anonymous(&self) -> Authorizer {
        self.authorize_locally("").unwrap_or_else(Authorizer::deny_all)
    }

    fn authorize_locally(&self, secret: &str) -> Option<Authorizer> {
        let Some(this) = &self.0 else { return Some(Authorizer::allow_all()) };
        let state = this.state.borrow();
        state.revision?;
        let token = self.token_by_secret(&state, secret)?;
        Some(state.authorizer(&token.value.settings, this.default_allow))
    }

    /// The empty secret stands for the anonymous token.
    pub fn token_by_secret<'a>(
        &'a self,
        state: &'a AclState,
        secret: &str,
    ) -> Option<&'a Stored<Token>> {
        let configured = self.0.as_ref()?.management_token.as_ref();
        configured
            .filter(|token| token.value.secret_sha256 == digest(secret))
            .or_else(|| state.token_by_secret(secret, SystemTime::now()))
    }

    pub async fn read(&self, consistency: Consistency) -> Result<Arc<AclState>, AclError> {
        let this = self.0.as_ref().ok_or(AclError::Disabled)?;
        let index = this
            .store
            .range(RangeRequest::new(this.keyspace, KeyRange::key(INDEX)), consistency)
            .await?;
        this.catch_up(index.kvs.first().map_or(Revision::ZERO, |kv| kv.mod_revision)).await
    }

    /// Waits until the state's index is greater than `index`.
    pub async fn changed_after(&self, index: u64) {
        let Some(this) = &self.0 else { return std::future::pending().await };
        let _ = this.state.subscribe().wait_for(|state| state.index() > index).await;
    }

    /// Commits a change, and returns a state that includes it.
    pub async fn commit(&self, change: AclChange<'_>) -> Result<Arc<AclState>, AclError> {
        let this = self.0.as_ref().ok_or(AclError::Disabled)?;
        if matches!(change, AclChange::Bootstrap(_)) && this.management_token.is_some() {
            return Err(AclError::AlreadyBootstrapped);
        }
        let _writer = this.writer.lock().await;
        loop {
            let state = self.read(Consistency::Linearizable).await?;
            let writes = change.plan(&state, SystemTime::now())?;
            if writes.is_empty() {
                return Ok(state);
            }
            let txn = this.txn(state.revision.unwrap_or_default(), writes);
            // While this reference exists, an update has to copy the state.
            drop(state);
            if let Some(&(_, revision)) = this.store.txn(txn).await?.changed.first() {
                return this.catch_up(revision).await.map_err(|_| AclError::CommittedButLagging);
            }
        }
    }
}

impl Enabled {
    async fn catch_up(&self, revision: Revision) -> Result<Arc<AclState>, AclError> {
        let mut states = self.state.subscribe();
        let current = states.wait_for(|state| state.revision >= Some(revision));
        match tokio::time::timeout(CATCH_UP_TIMEOUT, current).await {
            Ok(Ok(state)) => Ok(state.clone()),
            _ => Err(AclError::Lagging),
        }
    }

    /// The transaction has no effect if anything has changed since `planned_at`.
    fn txn(&self, planned_at: Revision, mut writes: Vec<Write>) -> Txn {
        let keyspace = self.keyspace;
        writes.push((INDEX.into(), Some(Vec::new())));
        let ops = writes.into_iter().map(|(key, value)| match value {
            Some(value) => Op::Put(Put::new(keyspace, key, value)),
            None => Op::Delete(DeleteRange::new(keyspace, KeyRange::key(key))),
        });
        let check = KeyCheck::ModRevision(CompareOp::Less, planned_at.next());
        Txn::new(ops.collect()).when(Compare { keyspace, range: KeyRange::key(INDEX), check })
    }
}

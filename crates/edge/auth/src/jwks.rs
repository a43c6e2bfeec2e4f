//! Fetches and caches a provider's keys.
//!
//! Requests drive the fetches, so an idle route causes none. One fetch runs at a time, in a task of
//! its own, so that a client cannot cancel it by disconnecting.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use http::header::{ACCEPT, HeaderMap, HeaderValue};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;

use crate::ServiceCaller;
use crate::endpoint::Endpoint;
use crate::key_set::KeySet;

/// The least time between fetches, however many tokens name unknown keys.
const COOLDOWN: Duration = Duration::from_secs(2);
/// This long after a fetch, a request starts the next one in the background.
const REFRESH_AFTER: Duration = Duration::from_secs(30);
/// This long after a fetch, requests wait for the next one.
const WAIT_AFTER: Duration = Duration::from_secs(60);
/// The time for which keys stay in use while fetches fail.
const KEY_AGE_MAX: Duration = Duration::from_secs(3600);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const FETCH_TASK: TaskKind = TaskKind::transient("jwks-fetch");

pub(crate) struct JwksSource {
    pub(crate) endpoint: Endpoint,
    state: ArcSwap<JwksState>,
    /// Held during a fetch.
    fetching: Arc<Mutex<()>>,
}

#[derive(Clone, Default)]
pub(crate) struct JwksState {
    pub(crate) keys: Arc<KeySet>,
    /// Increases whenever the keys change.
    pub(crate) version: u64,
    /// The error of the latest fetch.
    pub(crate) error: Option<String>,
    attempted_at: Option<Instant>,
    succeeded_at: Option<Instant>,
}

impl JwksState {
    pub(crate) fn has_keys(&self, now: Instant) -> bool {
        !self.keys.is_empty() && self.succeeded_at.is_some_and(|time| now < time + KEY_AGE_MAX)
    }

    fn is_newer_than(&self, age: Duration, now: Instant) -> bool {
        self.attempted_at.is_some_and(|time| now < time + age)
    }
}

impl JwksSource {
    pub(crate) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, state: ArcSwap::default(), fetching: Arc::default() }
    }

    /// Returns the version of the keys, unless a fetch is due.
    pub(crate) fn fresh_version(&self) -> Option<u64> {
        let (state, now) = (self.state.load(), Instant::now());
        (state.has_keys(now) && state.is_newer_than(REFRESH_AFTER, now)).then_some(state.version)
    }

    /// Returns the keys, and fetches them if that is due.
    pub(crate) async fn current(
        self: &Arc<Self>,
        caller: &Arc<dyn ServiceCaller>,
    ) -> Arc<JwksState> {
        let (state, now) = (self.state.load_full(), Instant::now());
        if !state.has_keys(now) || !state.is_newer_than(WAIT_AFTER, now) {
            return self.refresh(caller).await;
        }
        if !state.is_newer_than(REFRESH_AFTER, now)
            && let Ok(guard) = self.fetching.clone().try_lock_owned()
        {
            self.start_fetch(guard, caller);
        }
        state
    }

    /// Returns the result of a fetch that ended within the cooldown, waiting for one if necessary.
    pub(crate) async fn refresh(
        self: &Arc<Self>,
        caller: &Arc<dyn ServiceCaller>,
    ) -> Arc<JwksState> {
        self.start_fetch(self.fetching.clone().lock_owned().await, caller);
        drop(self.fetching.lock().await);
        self.state.load_full()
    }

    fn start_fetch(self: &Arc<Self>, guard: OwnedMutexGuard<()>, caller: &Arc<dyn ServiceCaller>) {
        if self.state.load().is_newer_than(COOLDOWN, Instant::now()) {
            return;
        }
        let (source, caller) = (self.clone(), caller.clone());
        Tasks::new().spawn(FETCH_TASK, async move {
            source.record(source.fetch(&*caller).await);
            drop(guard);
        });
    }

    async fn fetch(&self, caller: &dyn ServiceCaller) -> Result<KeySet, String> {
        let accept = HeaderValue::from_static("application/jwk-set+json, application/json");
        let headers = HeaderMap::from_iter([(ACCEPT, accept)]);
        let response = self.endpoint.get(headers, FETCH_TIMEOUT, caller).await?;
        if !response.status().is_success() {
            return Err(format!("it responded with {}", response.status()));
        }
        KeySet::parse(response.body())
            .ok_or_else(|| "the response is not a JWKS; use the provider's `jwks_uri`".to_owned())
    }

    fn record(&self, result: Result<KeySet, String>) {
        let mut state = JwksState::clone(&self.state.load());
        state.attempted_at = Some(Instant::now());
        let error = match result {
            // A set without keys is no outage: the provider has withdrawn them.
            Ok(keys) => {
                state.succeeded_at = state.attempted_at;
                state.version += u64::from(keys != *state.keys);
                state.keys = Arc::new(keys);
                state.keys.is_empty().then(|| "it has no supported signing key".to_owned())
            }
            Err(error) => Some(error),
        };
        if error.is_some() && error != state.error {
            tracing::warn!(jwks = %self.endpoint, error, "cannot fetch the keys for tokens");
        }
        self.state.store(Arc::new(JwksState { error, ..state }));
    }
}

//! JSON Web Tokens (RFC 7519) that every member can verify.
//!
//! A token is signed with a per-user key, which members derive from a shared secret. The key
//! changes with the password, which invalidates old tokens. A token is valid for one TTL after it
//! was issued. On each member, every use extends it by the TTL.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use synod_crypto::{Sha256Digest, constant_time_eq, hmac_sha256};
use synod_sys::clock::unix_time;

use crate::state::{AuthState, UserIdentity};

/// `{"alg":"HS256","typ":"JWT"}`. No other header is accepted, so a token cannot choose its
/// algorithm.
const HEADER: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";

/// The cache size from which expired tokens are evicted.
const EVICTION_THRESHOLD: usize = 1024;

#[derive(Serialize, Deserialize)]
struct TokenClaims {
    username: String,
    /// The expiry, in Unix seconds.
    exp: u64,
}

/// Creates a token for `user`, signed with `key`.
pub(crate) fn issue(user: &str, key: &Sha256Digest, ttl: Duration) -> String {
    let claims = TokenClaims { username: user.into(), exp: (unix_time() + ttl).as_secs() };
    let claims = serde_json::to_vec(&claims).expect("claims serialize to JSON");
    let signed = format!("{HEADER}.{}", URL_SAFE_NO_PAD.encode(claims));
    let signature = URL_SAFE_NO_PAD.encode(hmac_sha256(key, signed.as_bytes()));
    format!("{signed}.{signature}")
}

/// Returns a token's identity, if its signature is valid and it has not expired.
fn verify(token: &str, state: &AuthState) -> Option<UserIdentity> {
    let (signed, signature) = token.rsplit_once('.')?;
    let claims = signed.strip_prefix(HEADER)?.strip_prefix('.')?;
    let claims: TokenClaims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?;
    let key = state.users.get(&claims.username)?.token_key;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    let is_authentic = constant_time_eq(&hmac_sha256(&key, signed.as_bytes()), &signature);
    let is_unexpired = unix_time().as_secs() < claims.exp;
    (is_authentic && is_unexpired)
        .then_some(UserIdentity { name: claims.username, token_key: Some(key) })
}

/// Tokens recently used on this member.
pub(crate) struct TokenCache {
    pub(crate) ttl: Duration,
    started: Instant,
    by_token: RwLock<HashMap<String, CachedToken>>,
}

struct CachedToken {
    identity: Arc<UserIdentity>,
    /// Milliseconds since the cache was created.
    last_use: AtomicU64,
}

impl TokenCache {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl, started: Instant::now(), by_token: RwLock::default() }
    }

    /// Returns a token's identity, and extends its lifetime. [`AuthState::check`] decides whether
    /// the identity is still valid.
    pub(crate) fn find(&self, token: &str, state: &AuthState) -> Option<Arc<UserIdentity>> {
        let now = self.now_ms();
        let cache = self.by_token.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = cache.get(token).filter(|entry| self.is_fresh(entry, now)) {
            entry.last_use.store(now, Ordering::Relaxed);
            return Some(Arc::clone(&entry.identity));
        }
        drop(cache);
        let identity = Arc::new(verify(token, state)?);
        let entry = CachedToken { identity: Arc::clone(&identity), last_use: AtomicU64::new(now) };
        let mut cache = self.by_token.write().unwrap_or_else(PoisonError::into_inner);
        if cache.len() >= EVICTION_THRESHOLD && cache.len() == cache.capacity() {
            cache.retain(|_, entry| self.is_fresh(entry, now));
        }
        cache.insert(token.into(), entry);
        Some(identity)
    }

    fn is_fresh(&self, entry: &CachedToken, now: u64) -> bool {
        let idle_ms = now.saturating_sub(entry.last_use.load(Ordering::Relaxed));
        Duration::from_millis(idle_ms) < self.ttl
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

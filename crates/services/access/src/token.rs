//! Tokens: JSON Web Tokens (RFC 7519) that every member can check.
//!
//! Each is signed with a key of its user's, which all members derive from one that they share. With
//! the password the key changes, and old tokens are worth nothing. A token is good for a while after
//! it was made, and on a member that it is used with, for as long after its last use.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use synod_crypto::{Sha256Digest, constant_time_eq, hmac_sha256};
use synod_sys::clock::unix_time;

use crate::state::{Identity, State};

/// `{"alg":"HS256","typ":"JWT"}`: no other is read, whatever a token says of itself.
const HEADER: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";

/// Tokens in use before the old ones are looked for.
const SESSIONS: usize = 1024;

#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    /// The end, in seconds since 1970.
    exp: u64,
}

/// A token for a user whose tokens `key` signs.
pub(crate) fn make(user: &str, key: &Sha256Digest, ttl: Duration) -> String {
    let claims = Claims { username: user.into(), exp: (unix_time() + ttl).as_secs() };
    let claims = serde_json::to_vec(&claims).expect("a name and a number are JSON");
    let signed = format!("{HEADER}.{}", URL_SAFE_NO_PAD.encode(claims));
    let signature = URL_SAFE_NO_PAD.encode(hmac_sha256(key, signed.as_bytes()));
    format!("{signed}.{signature}")
}

/// Who a token speaks for, if it is genuine and good.
fn read(token: &str, state: &State) -> Option<Identity> {
    let (signed, signature) = token.rsplit_once('.')?;
    let claims = signed.strip_prefix(HEADER)?.strip_prefix('.')?;
    let claims: Claims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?;
    let key = state.users.get(&claims.username)?.token_key;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    let is_genuine = constant_time_eq(&hmac_sha256(&key, signed.as_bytes()), &signature);
    let is_good = unix_time().as_secs() < claims.exp;
    (is_genuine && is_good).then_some(Identity { name: claims.username, token_key: Some(key) })
}

/// The tokens that were used here lately.
pub(crate) struct Sessions {
    pub(crate) ttl: Duration,
    started: Instant,
    by_token: RwLock<HashMap<String, Session>>,
}

struct Session {
    identity: Arc<Identity>,
    /// Milliseconds after the start.
    last_use: AtomicU64,
}

impl Sessions {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl, started: Instant::now(), by_token: RwLock::default() }
    }

    /// Who a token speaks for. Whether that still counts is for the state to say.
    pub(crate) fn find(&self, token: &str, state: &State) -> Option<Arc<Identity>> {
        let now = self.now();
        let known = self.by_token.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(session) = known.get(token).filter(|session| self.is_good(session, now)) {
            session.last_use.store(now, Ordering::Relaxed);
            return Some(Arc::clone(&session.identity));
        }
        drop(known);
        let identity = Arc::new(read(token, state)?);
        let session = Session { identity: Arc::clone(&identity), last_use: AtomicU64::new(now) };
        let mut known = self.by_token.write().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= SESSIONS && known.len() == known.capacity() {
            known.retain(|_, session| self.is_good(session, now));
        }
        known.insert(token.into(), session);
        Some(identity)
    }

    fn is_good(&self, session: &Session, now: u64) -> bool {
        let unused = now.saturating_sub(session.last_use.load(Ordering::Relaxed));
        Duration::from_millis(unused) < self.ttl
    }

    fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

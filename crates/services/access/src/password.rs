//! Hashes and verifies passwords.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::available_parallelism;

use bytes::Bytes;
use synod_crypto::{PasswordHash, Sha256Digest, constant_time_eq, hmac_sha256, random};
use tokio::sync::Semaphore;

use crate::error::AccessError;

/// Limits the cost of password hashing, which by design takes about 100 ms of CPU time.
///
/// At most half of the cores hash at once. A verified password is cached as an HMAC, under a key
/// that never leaves memory.
pub(crate) struct PasswordHasher {
    semaphore: Arc<Semaphore>,
    cache_key: Sha256Digest,
    /// The HMAC of each user's last verified password.
    verified: Mutex<HashMap<String, Sha256Digest>>,
}

impl PasswordHasher {
    pub(crate) fn new() -> Result<Self, synod_crypto::Error> {
        let processors = available_parallelism().map_or(1, usize::from);
        let semaphore = Arc::new(Semaphore::new(processors.div_ceil(2)));
        Ok(Self { semaphore, cache_key: random()?, verified: Mutex::default() })
    }

    /// Hashes a password to be stored.
    pub(crate) async fn hash(&self, password: String) -> Result<Bytes, AccessError> {
        let hash = self.run_blocking(move || PasswordHash::create(&password)).await?;
        Ok(hash.map_err(|_| AccessError::Crypto)?.to_string().into())
    }

    /// Returns whether `password` matches the user's `stored` hash.
    pub(crate) async fn verify(
        &self,
        user: &str,
        stored: &Bytes,
        password: &str,
    ) -> Result<bool, AccessError> {
        // Include the stored hash, so that a password change invalidates the cache entry.
        let mac = hmac_sha256(&self.cache_key, &[&stored[..], b"\0", password.as_bytes()].concat());
        let cached = self.verified().get(user).copied();
        if cached.is_some_and(|cached| constant_time_eq(&cached, &mac)) {
            return Ok(true);
        }
        let Some(hash) = std::str::from_utf8(stored).ok().and_then(|text| text.parse().ok()) else {
            return Ok(false);
        };
        let password = password.to_owned();
        let is_match = self.run_blocking(move || PasswordHash::verify(&hash, &password)).await?;
        if is_match {
            self.verified().insert(user.into(), mac);
        }
        Ok(is_match)
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AccessError> {
        let permit =
            Arc::clone(&self.semaphore).acquire_owned().await.map_err(|_| AccessError::Crypto)?;
        // The task holds the permit, because it cannot be cancelled once started.
        let work = tokio::task::spawn_blocking(move || (work(), permit));
        Ok(work.await.map_err(|_| AccessError::Crypto)?.0)
    }

    fn verified(&self) -> std::sync::MutexGuard<'_, HashMap<String, Sha256Digest>> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

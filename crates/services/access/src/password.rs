//! Checking passwords, slowly once and then at once.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::available_parallelism;

use bytes::Bytes;
use synod_crypto::{PasswordHash, Sha256Digest, constant_time_eq, hmac_sha256, random};
use tokio::sync::Semaphore;

use crate::error::AccessError;

/// Hashing takes a tenth of a second of processor time by design. So only some of the processors
/// ever do it, and what was right is remembered as a fast hash under a key that never leaves memory.
pub(crate) struct Passwords {
    slots: Arc<Semaphore>,
    key: Sha256Digest,
    /// By user.
    right: Mutex<HashMap<String, Sha256Digest>>,
}

impl Passwords {
    pub(crate) fn new() -> Result<Self, synod_crypto::Error> {
        let processors = available_parallelism().map_or(1, usize::from);
        let slots = Arc::new(Semaphore::new(processors.div_ceil(2)));
        Ok(Self { slots, key: random()?, right: Mutex::default() })
    }

    /// Hashes a password to be stored.
    pub(crate) async fn hash(&self, password: String) -> Result<Bytes, AccessError> {
        let hash = self.slowly(move || PasswordHash::create(&password)).await?;
        Ok(hash.map_err(|_| AccessError::Crypto)?.to_string().into())
    }

    /// Whether `password` is the one whose hash is `stored` for this user.
    pub(crate) async fn is_right(
        &self,
        user: &str,
        stored: &Bytes,
        password: &str,
    ) -> Result<bool, AccessError> {
        // The stored hash is part of it, so that another password is another entry.
        let fast = hmac_sha256(&self.key, &[&stored[..], b"\0", password.as_bytes()].concat());
        let known = self.right().get(user).copied();
        if known.is_some_and(|known| constant_time_eq(&known, &fast)) {
            return Ok(true);
        }
        let Some(hash) = std::str::from_utf8(stored).ok().and_then(|text| text.parse().ok()) else {
            return Ok(false);
        };
        let password = password.to_owned();
        let is_right = self.slowly(move || PasswordHash::verify(&hash, &password)).await?;
        if is_right {
            self.right().insert(user.into(), fast);
        }
        Ok(is_right)
    }

    async fn slowly<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AccessError> {
        let slot =
            Arc::clone(&self.slots).acquire_owned().await.map_err(|_| AccessError::Crypto)?;
        // The slot goes with the work: it can't be cancelled once it has begun.
        let work = tokio::task::spawn_blocking(move || (work(), slot));
        Ok(work.await.map_err(|_| AccessError::Crypto)?.0)
    }

    fn right(&self) -> std::sync::MutexGuard<'_, HashMap<String, Sha256Digest>> {
        self.right.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

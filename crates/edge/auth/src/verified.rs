//! A bounded cache of verified tokens and certificate chains.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::Identity;

const SHARD_COUNT: usize = 16;
/// With two generations in each shard, the cache holds about 32 MiB.
const GENERATION_SIZE_MAX: usize = 1 << 20;
/// An estimate of an entry's size without its credential and header values.
const ENTRY_OVERHEAD: usize = 384;

/// Identifies the rules and keys that verified a credential. Entries are invisible to other scopes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct CacheScope {
    verifier: u64,
    keys_version: u64,
}

impl CacheScope {
    pub(crate) fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self { verifier: NEXT.fetch_add(1, Ordering::Relaxed), keys_version: 0 }
    }

    pub(crate) fn with_keys(self, keys_version: u64) -> Self {
        Self { keys_version, ..self }
    }
}

/// Times are in seconds since the Unix epoch.
///
/// The index is a randomly keyed hash, which is cheaper than SHA-256. Credentials are compared only
/// when all its 64 bits match, so a client cannot time a comparison with another's credential.
#[derive(Default)]
pub(crate) struct VerifiedCache {
    hasher: RandomState,
    shards: [Mutex<Shard>; SHARD_COUNT],
}

impl VerifiedCache {
    pub(crate) fn get(
        &self,
        scope: CacheScope,
        credential: &[u8],
        now: u64,
    ) -> Option<Arc<Identity>> {
        let hash = self.hasher.hash_one((scope, credential));
        let shard = self.shards[hash as usize % SHARD_COUNT].lock();
        let entry = shard.young.get(&hash).or_else(|| shard.old.get(&hash))?;
        let is_valid =
            entry.scope == scope && now < entry.expiry && *entry.credential == *credential;
        is_valid.then(|| entry.identity.clone())
    }

    pub(crate) fn insert(
        &self,
        scope: CacheScope,
        credential: &[u8],
        identity: Arc<Identity>,
        expiry: u64,
    ) {
        let values = identity.headers.iter().map(|(_, value)| value).chain(&identity.consumer);
        let size = values.fold(ENTRY_OVERHEAD + credential.len(), |size, value| size + value.len());
        let hash = self.hasher.hash_one((scope, credential));
        let mut shard = self.shards[hash as usize % SHARD_COUNT].lock();
        if shard.young_size + size > GENERATION_SIZE_MAX {
            shard.old = std::mem::take(&mut shard.young);
            shard.young_size = 0;
        }
        shard.young_size += size;
        shard
            .young
            .insert(hash, CacheEntry { scope, credential: credential.into(), identity, expiry });
    }
}

/// When the young generation is full, it replaces the old one.
#[derive(Default)]
struct Shard {
    young: HashMap<u64, CacheEntry>,
    young_size: usize,
    old: HashMap<u64, CacheEntry>,
}

struct CacheEntry {
    scope: CacheScope,
    credential: Box<[u8]>,
    identity: Arc<Identity>,
    expiry: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_needs_its_scope_and_expires() {
        let (cache, scope) = (VerifiedCache::default(), CacheScope::unique());
        cache.insert(scope, b"token", Arc::default(), 100);
        assert!(cache.get(scope, b"token", 99).is_some());
        assert!(cache.get(scope, b"token", 100).is_none());
        assert!(cache.get(scope, b"tokeN", 99).is_none());
        assert!(cache.get(scope.with_keys(1), b"token", 99).is_none());
        assert!(cache.get(CacheScope::unique(), b"token", 99).is_none());
    }

    #[test]
    fn size_is_bounded() {
        let (cache, scope) = (VerifiedCache::default(), CacheScope::unique());
        let identity = Identity::named(&"x".repeat(1 << 16));
        for token in 0..5000_u32 {
            cache.insert(scope, &token.to_be_bytes(), identity.clone(), 1);
            assert!(cache.get(scope, &token.to_be_bytes(), 0).is_some());
        }
        assert!(Arc::strong_count(&identity) << 16 <= 32 << 20);
    }
}

//! Hashes, HMACs, constant-time comparison and randomness.

use ring::rand::SecureRandom;
use ring::{digest, hmac};

use crate::Error;

pub type Sha256Digest = [u8; 32];

#[must_use]
pub fn sha256(bytes: &[u8]) -> Sha256Digest {
    let digest = digest::digest(&digest::SHA256, bytes);
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Returns the SHA-1 of `bytes`. It is weak, so use it only where a protocol requires it.
#[must_use]
pub fn legacy_sha1(bytes: &[u8]) -> [u8; 20] {
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bytes);
    digest.as_ref().try_into().expect("SHA-1 has 20 bytes")
}

/// An incremental SHA-256 hasher.
#[derive(Clone)]
pub struct Sha256(digest::Context);

impl Default for Sha256 {
    fn default() -> Self {
        Self(digest::Context::new(&digest::SHA256))
    }
}

impl Sha256 {
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    #[must_use]
    pub fn finish(self) -> Sha256Digest {
        self.0.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

/// Returns the HMAC-SHA-256 of `bytes` under `key` (RFC 2104).
#[must_use]
pub fn hmac_sha256(key: &[u8], bytes: &[u8]) -> Sha256Digest {
    HmacKey::new(key).sign(bytes)
}

/// An HMAC-SHA-256 key, prepared for repeated use.
pub struct HmacKey(hmac::Key);

impl HmacKey {
    /// Prepares a key of any length.
    #[must_use]
    pub fn new(key: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, key))
    }

    /// Returns the tag of `bytes`.
    #[must_use]
    pub fn sign(&self, bytes: &[u8]) -> Sha256Digest {
        hmac::sign(&self.0, bytes).as_ref().try_into().expect("HMAC-SHA-256 has 32 bytes")
    }

    /// Checks in constant time that `tag` is the tag of `bytes`.
    #[must_use]
    pub fn verify(&self, bytes: &[u8], tag: &[u8]) -> bool {
        hmac::verify(&self.0, bytes, tag).is_ok()
    }
}

/// Compares two secrets. The running time reveals only whether their lengths match.
#[must_use]
pub fn constant_time_eq(one: &[u8], other: &[u8]) -> bool {
    // Comparing HMACs under a fresh random key hides where the inputs differ. Fail closed if no key
    // can be generated.
    let Ok(key) = random::<32>() else { return false };
    one.len() == other.len() && {
        let key = HmacKey::new(&key);
        key.verify(one, &key.sign(other))
    }
}

/// Returns `N` cryptographically secure random bytes.
///
/// # Errors
/// Fails if the system's random number generator is unavailable, which does not happen after boot.
pub fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    ring::rand::SystemRandom::new().fill(&mut bytes).map_err(|_| Error::RngFailed)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use synod_base::hex;

    use super::*;

    /// FIPS 180-2, appendix B.1; RFC 4231, test case 2.
    #[test]
    fn published_vectors() {
        let expected_digest = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(hex(&sha256(b"abc")), expected_digest);
        let mut hasher = Sha256::default();
        [b"a", b"b", b"c"].into_iter().for_each(|part| hasher.update(part));
        assert_eq!(hex(&hasher.finish()), expected_digest);
        let expected_hmac = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(hex(&hmac_sha256(b"Jefe", b"what do ya want for nothing?")), expected_hmac);
    }

    #[test]
    fn compares_every_byte() {
        assert!(constant_time_eq(b"secret", b"secret"));
        assert!(!constant_time_eq(b"secret", b"secreT"));
        assert!(!constant_time_eq(b"secret", b"secret "));
        assert_ne!(random::<16>().unwrap(), random::<16>().unwrap());
    }
}

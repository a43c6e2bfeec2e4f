//! Password hashing.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::pbkdf2;

use crate::{Error, Sha256Digest, random};

const ALGORITHM: pbkdf2::Algorithm = pbkdf2::PBKDF2_HMAC_SHA256;

/// OWASP's recommendation for PBKDF2 with SHA-256, which takes about 100 ms. Frequent callers
/// should cache successful checks.
const ROUNDS: u32 = 600_000;

/// Hashes with more rounds are rejected, to prevent CPU exhaustion.
const ROUNDS_MAX: u32 = 10_000_000;

/// A salted, slow hash of a password (PBKDF2, RFC 8018). The text form includes the parameters, so
/// that the cost can be raised later: `$pbkdf2-sha256$i=600000$<salt>$<hash>`.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    rounds: NonZeroU32,
    salt: [u8; 16],
    hash: Sha256Digest,
}

impl PasswordHash {
    /// Hashes `password`. Takes about 100 ms of CPU time, so do not call it from an async task.
    ///
    /// # Errors
    /// Fails if the system's random number generator fails.
    pub fn create(password: &str) -> Result<Self, Error> {
        Self::with_rounds(password, NonZeroU32::new(ROUNDS).expect("ROUNDS is not zero"))
    }

    fn with_rounds(password: &str, rounds: NonZeroU32) -> Result<Self, Error> {
        let (salt, mut hash) = (random()?, [0; 32]);
        pbkdf2::derive(ALGORITHM, rounds, &salt, password.as_bytes(), &mut hash);
        Ok(Self { rounds, salt, hash })
    }

    /// Returns whether `password` matches. Takes as long as creating the hash.
    #[must_use]
    pub fn verify(&self, password: &str) -> bool {
        let Self { rounds, salt, hash } = self;
        pbkdf2::verify(ALGORITHM, *rounds, salt, password.as_bytes(), hash).is_ok()
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(***)")
    }
}

impl fmt::Display for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |bytes: &[u8]| STANDARD_NO_PAD.encode(bytes);
        write!(f, "$pbkdf2-sha256$i={}${}${}", self.rounds, text(&self.salt), text(&self.hash))
    }
}

impl FromStr for PasswordHash {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        parse(text).ok_or_else(|| {
            Error::invalid("the password's hash")("it is not $pbkdf2-sha256$i=..$salt$hash")
        })
    }
}

fn parse(text: &str) -> Option<PasswordHash> {
    let (rounds, rest) = text.strip_prefix("$pbkdf2-sha256$i=")?.split_once('$')?;
    let (salt, hash) = rest.split_once('$')?;
    let rounds = rounds.parse().ok().filter(|rounds: &NonZeroU32| rounds.get() <= ROUNDS_MAX)?;
    let salt = STANDARD_NO_PAD.decode(salt).ok()?.try_into().ok()?;
    let hash = STANDARD_NO_PAD.decode(hash).ok()?.try_into().ok()?;
    Some(PasswordHash { rounds, salt, hash })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verifies_password_and_round_trips() {
        let rounds = NonZeroU32::new(10).unwrap();
        let hash = PasswordHash::with_rounds("correct horse", rounds).unwrap();
        assert!(hash.verify("correct horse"));
        assert!(!hash.verify("correct horsf") && !hash.verify(""));
        let again = PasswordHash::with_rounds("correct horse", rounds).unwrap();
        assert_ne!(hash, again, "each hash has a fresh salt");
        let text = hash.to_string();
        assert_eq!(text.parse::<PasswordHash>().unwrap(), hash);
        for text in ["", "$pbkdf2-sha256$i=0$AA$AA", &text.replace("i=10$", "i=4000000000$")] {
            assert!(text.parse::<PasswordHash>().is_err(), "{text}");
        }
    }
}

//! Single-use tokens for joining a cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use synod_base::{Decode, DecodeError, Encode, Reader};

use crate::{ClusterCa, Error, Sha256Digest, random, sha256};

const PREFIX: &str = "synod-join-";

/// The token of `--join ADDR --token T`: the digest of the CA to trust, and a single-use secret.
/// `Display` prints the full token; `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    ca_digest: Sha256Digest,
    secret: [u8; 32],
}

impl JoinToken {
    /// Returns the CA's digest, for [`ClusterTrust::Digest`](crate::ClusterTrust::Digest).
    #[must_use]
    pub fn ca_digest(&self) -> Sha256Digest {
        self.ca_digest
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(***)")
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = [self.ca_digest, self.secret].concat();
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    fn from_str(text: &str) -> Result<Self, JoinTokenError> {
        let text = text.trim().strip_prefix(PREFIX).ok_or(JoinTokenError::Malformed)?;
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| JoinTokenError::Malformed)?;
        let (ca_digest, secret) = bytes.split_at_checked(32).ok_or(JoinTokenError::Malformed)?;
        let array = |bytes: &[u8]| bytes.try_into().map_err(|_| JoinTokenError::Malformed);
        Ok(Self { ca_digest: array(ca_digest)?, secret: array(secret)? })
    }
}

/// The reason a join token was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinTokenError {
    #[error("the join token has expired: make a new one")]
    Expired,
    #[error("invalid join token: expected {PREFIX} followed by 86 characters")]
    Malformed,
    /// The token was never issued or was already used.
    #[error("the join token is unknown or was used: make a new one")]
    Unknown,
}

/// The hash and expiry time of each unused token.
///
/// Write this value to the store with a compare-and-swap, so that two members cannot redeem the
/// same token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinTokens(BTreeMap<Sha256Digest, u64>);

impl JoinTokens {
    /// Creates a token that expires `valid_for` after `now`, and removes expired tokens.
    ///
    /// # Errors
    /// Fails if the system's random number generator fails.
    pub fn create(
        &mut self,
        authority: &ClusterCa,
        now: SystemTime,
        valid_for: Duration,
    ) -> Result<JoinToken, Error> {
        let token = JoinToken { ca_digest: authority.digest(), secret: random()? };
        self.0.retain(|_, expires| *expires > unix_seconds(now));
        self.0.insert(sha256(&token.secret), unix_seconds(now + valid_for));
        Ok(token)
    }

    /// Consumes `token`. The caller must store the updated set before admitting the member.
    ///
    /// # Errors
    /// Fails if the token is unknown, used or expired.
    pub fn redeem(&mut self, token: &JoinToken, now: SystemTime) -> Result<(), JoinTokenError> {
        // The lookup is by hash, so its timing reveals nothing about the secrets.
        match self.0.remove(&sha256(&token.secret)) {
            None => Err(JoinTokenError::Unknown),
            Some(expires) if expires <= unix_seconds(now) => Err(JoinTokenError::Expired),
            Some(_) => Ok(()),
        }
    }
}

impl Encode for JoinTokens {
    fn encode(&self, out: &mut Vec<u8>) {
        1_u8.encode(out);
        for (hash, expires) in &self.0 {
            out.extend_from_slice(hash);
            expires.encode(out);
        }
    }
}

impl Decode for JoinTokens {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if u8::decode(input)? != 1 {
            return Err(input.error("join tokens of version 1"));
        }
        let mut tokens = BTreeMap::new();
        while input.remaining() > 0 {
            tokens.insert(input.array()?, u64::decode(input)?);
        }
        Ok(Self(tokens))
    }
}

fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use synod_base::{ClusterId, decode_all, encode_to_vec};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn token_is_single_use_and_expires() {
        let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
        let now = SystemTime::now();
        let mut tokens = JoinTokens::default();
        let used = tokens.create(&authority, now, HOUR).unwrap();
        let expired = tokens.create(&authority, now, HOUR).unwrap();
        let mut tokens: JoinTokens = decode_all(&encode_to_vec(&tokens)).unwrap();
        assert_eq!(tokens.redeem(&used, now), Ok(()));
        assert_eq!(tokens.redeem(&used, now), Err(JoinTokenError::Unknown));
        assert_eq!(tokens.redeem(&expired, now + HOUR), Err(JoinTokenError::Expired));
        assert_eq!(tokens, JoinTokens::default());
    }

    #[test]
    fn token_round_trips_and_secret_is_not_stored() {
        let authority = ClusterCa::create(ClusterId::new(1)).unwrap();
        let mut tokens = JoinTokens::default();
        let token = tokens.create(&authority, SystemTime::now(), HOUR).unwrap();
        let text = token.to_string();
        assert_eq!(text.len(), PREFIX.len() + 86);
        assert_eq!(text.parse::<JoinToken>().unwrap(), token);
        assert_eq!(token.ca_digest(), authority.digest());
        let stored = encode_to_vec(&tokens);
        assert!(!stored.windows(32).any(|window| window == token.secret));
        for text in ["", "synod-join-", "synod-join-AAAA", &text[1..], &text[..text.len() - 2]] {
            assert_eq!(text.parse::<JoinToken>(), Err(JoinTokenError::Malformed), "{text}");
        }
    }
}

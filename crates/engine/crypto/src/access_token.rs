//! The tokens with which users log in to a cluster.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::{Error, Sha256Digest, random, sha256};

const PREFIX: &str = "synod-access-";

/// A user's secret, and the means to find and verify the servers. `Display` prints the full token;
/// `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessToken {
    /// The digest of the nodes' CA.
    pub ca_digest: Sha256Digest,
    /// The servers' API addresses, as `host:port`.
    pub servers: Vec<String>,
    secret: [u8; 32],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the access token is malformed or incomplete; `synod access add` prints one that starts with \
     {PREFIX}"
)]
pub struct AccessTokenError;

impl AccessToken {
    pub fn create(ca_digest: Sha256Digest, servers: Vec<String>) -> Result<Self, Error> {
        Ok(Self { ca_digest, servers, secret: random()? })
    }

    /// Returns the hexadecimal digest of the secret, which is all that the servers store.
    #[must_use]
    pub fn digest(&self) -> String {
        synod_base::hex(&sha256(&self.secret))
    }

    fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text.trim().strip_prefix(PREFIX)?).ok()?;
        let (ca_digest, rest) = bytes.split_first_chunk()?;
        let (secret, rest) = rest.split_first_chunk()?;
        // The terminator reveals a token that was copied only in part.
        let servers = str::from_utf8(rest).ok()?.strip_suffix(';')?;
        let servers = servers.split(',').map(str::to_owned).collect();
        Some(Self { ca_digest: *ca_digest, servers, secret: *secret })
    }
}

impl fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AccessToken(***)")
    }
}

impl fmt::Display for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers = self.servers.join(",");
        let bytes = [&self.ca_digest[..], &self.secret, servers.as_bytes(), b";"].concat();
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for AccessToken {
    type Err = AccessTokenError;

    fn from_str(text: &str) -> Result<Self, AccessTokenError> {
        Self::decode(text).ok_or(AccessTokenError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_complete_tokens() {
        let token = AccessToken::create([7; 32], vec!["a:1".into(), "[::1]:2".into()]).unwrap();
        let text = token.to_string();
        assert_eq!(format!("{text}\n").parse(), Ok(token));
        for len in 0..text.len() {
            assert_eq!(text[..len].parse::<AccessToken>(), Err(AccessTokenError), "{len}");
        }
    }
}

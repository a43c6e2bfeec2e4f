//! The front's settings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The quota of a new tree, which holds about six million nodes of 100 bytes.
pub const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// ZooKeeper's default `maxClientCnxns`.
pub const DEFAULT_MAX_CONNECTIONS: u32 = 60;

const SHA1_LEN: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZooKeeperOptions {
    /// The `digest` identity that bypasses ACLs, from [`parse_super_digest`].
    pub super_digest: Option<String>,
    /// The limit on the connections of one client address; zero for none.
    pub max_connections: u32,
}

impl Default for ZooKeeperOptions {
    fn default() -> Self {
        Self { super_digest: None, max_connections: DEFAULT_MAX_CONNECTIONS }
    }
}

/// Validates a value in the form of ZooKeeper's `superDigest` property.
///
/// # Errors
/// Returns the expected form. The text is not repeated, because it may be a password.
pub fn parse_super_digest(text: &str) -> Result<String, &'static str> {
    let is_digest = |digest| STANDARD.decode(digest).is_ok_and(|bytes| bytes.len() == SHA1_LEN);
    match text.split_once(':') {
        Some((user, digest)) if !user.is_empty() && is_digest(digest) => Ok(text.to_owned()),
        _ => Err("write USER:DIGEST, where DIGEST is the output of \
                  `printf USER:PASSWORD | openssl sha1 -binary | base64`"),
    }
}

/// Returns the digest of `user:password`.
pub(crate) fn digest(credentials: &[u8]) -> String {
    STANDARD.encode(synod_crypto::legacy_sha1(credentials))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_a_digest() {
        let example = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
        assert_eq!(format!("super:{}", digest(b"super:test")), example);
        assert_eq!(parse_super_digest(example).as_deref(), Ok(example));
        for invalid in ["super:test", "super", ":D/InIHSb7yEEbrWz8b9l71RjZJU="] {
            assert!(parse_super_digest(invalid).is_err(), "{invalid}");
        }
    }
}

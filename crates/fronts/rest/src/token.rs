//! The bearer token of the admin API.

use std::fmt;

/// The secret that clients of the TCP listener send as `Authorization: Bearer <token>`.
#[derive(Clone)]
pub struct AdminToken(String);

impl AdminToken {
    /// The minimum length, which is that of 16 random bytes in hexadecimal.
    pub const LEN_MIN: usize = 32;

    /// Returns `None` if the secret is too short, or is not visible ASCII as a header requires.
    #[must_use]
    pub fn new(secret: impl Into<String>) -> Option<Self> {
        let secret = secret.into();
        let is_valid =
            secret.len() >= Self::LEN_MIN && secret.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then_some(Self(secret))
    }

    /// Compares `provided` with the token in constant time.
    pub(crate) fn matches(&self, provided: &[u8]) -> bool {
        let expected = self.0.as_bytes();
        let differing = expected.iter().zip(provided).fold(0, |all, (a, b)| all | (a ^ b));
        expected.len() == provided.len() && differing == 0
    }
}

impl fmt::Debug for AdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(***)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_token_matches() {
        let secret = "0123456789abcdef0123456789abcdef";
        let token = AdminToken::new(secret).expect("long enough");
        assert!(token.matches(secret.as_bytes()));
        for wrong in ["", &secret[1..], "0123456789abcdef0123456789abcdeg", &format!("{secret}0")] {
            assert!(!token.matches(wrong.as_bytes()), "{wrong}");
        }
        assert_eq!(format!("{token:?}"), "Token(***)");
    }

    #[test]
    fn rejects_short_and_unprintable_tokens() {
        for bad in ["", "short", "0123456789abcdef 0123456789abcdef", &"ä".repeat(32)] {
            assert!(AdminToken::new(bad).is_none(), "{bad}");
        }
    }
}

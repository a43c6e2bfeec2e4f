//! Lets the daemon prove to its data plane that a request is a saga's or a subscription's.

use std::fmt;

use http::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use synod_crypto::{HmacKey, hmac_sha256};
use synod_mesh::{MeshIdentity, PROOF_HEADER};

pub(crate) const PROOF: HeaderName = HeaderName::from_static(PROOF_HEADER);

/// The key that a daemon shares with its data planes. `Debug` omits it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerKey(String);

impl CallerKey {
    #[must_use]
    pub fn new(key: String) -> Self {
        Self(key)
    }

    /// Returns the value of [`PROOF_HEADER`] for an identity.
    #[must_use]
    pub fn prove(&self, identity: &str) -> String {
        let tag = hmac_sha256(self.0.as_bytes(), identity.as_bytes());
        format!("{identity} {}", synod_base::hex(&tag))
    }

    pub(crate) fn verify(&self, proof: &HeaderValue) -> Option<MeshIdentity> {
        let (identity, hex) = proof.to_str().ok()?.split_once(' ')?;
        let byte = |index| u8::from_str_radix(hex.get(index..index + 2)?, 16).ok();
        let tag: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
        let is_valid =
            !self.0.is_empty() && HmacKey::new(self.0.as_bytes()).verify(identity.as_bytes(), &tag);
        MeshIdentity::parse(identity).filter(|_| is_valid)
    }
}

impl fmt::Debug for CallerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_holds_only_for_its_key_and_identity() {
        let (key, no_key) = (CallerKey::new("a".into()), CallerKey::default());
        let verify = |key: &CallerKey, proof: &str| key.verify(&proof.parse().unwrap());
        let proof = key.prove("shop/saga.buy");
        assert_eq!(verify(&key, &proof), MeshIdentity::parse("shop/saga.buy"));
        assert_eq!(verify(&CallerKey::new("b".into()), &proof), None);
        assert_eq!(verify(&no_key, &no_key.prove("shop/saga.buy")), None);
        for forged in [&proof.replace("buy", "pay"), &proof[..proof.len() - 2], "shop/saga.buy "] {
            assert_eq!(verify(&key, forged), None, "{forged}");
        }
    }
}

//! Verifies JSON Web Signatures (RFC 7518 §3, RFC 8037).

use ring::hmac;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};

/// A verification key. Each kind accepts only its own algorithms, so a token cannot have a public
/// key used as an HMAC secret (RFC 8725 §3.1).
#[derive(PartialEq, Eq)]
pub enum JwsKey {
    Ed25519(Vec<u8>),
    Hmac(Vec<u8>),
    /// An uncompressed point.
    P256(Vec<u8>),
    /// An uncompressed point.
    P384(Vec<u8>),
    /// Big-endian numbers without leading zeros. The modulus has 2048 to 8192 bits.
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
}

impl JwsKey {
    /// Returns whether this key signed `message` with `algorithm`, such as `RS256`.
    #[must_use]
    pub fn verify(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        let curve = |scheme: &'static dyn VerificationAlgorithm, key| {
            UnparsedPublicKey::new(scheme, key).verify(message, signature).is_ok()
        };
        let mac = |hash, key| hmac::verify(&hmac::Key::new(hash, key), message, signature).is_ok();
        match (self, algorithm) {
            (Self::Ed25519(key), "EdDSA" | "Ed25519") => curve(&signature::ED25519, key),
            (Self::Hmac(key), "HS256") => mac(hmac::HMAC_SHA256, key),
            (Self::Hmac(key), "HS384") => mac(hmac::HMAC_SHA384, key),
            (Self::Hmac(key), "HS512") => mac(hmac::HMAC_SHA512, key),
            (Self::P256(key), "ES256") => curve(&signature::ECDSA_P256_SHA256_FIXED, key),
            (Self::P384(key), "ES384") => curve(&signature::ECDSA_P384_SHA384_FIXED, key),
            (Self::Rsa { modulus, exponent }, _) => rsa_scheme(algorithm).is_some_and(|scheme| {
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                key.verify(scheme, message, signature).is_ok()
            }),
            _ => false,
        }
    }
}

fn rsa_scheme(algorithm: &str) -> Option<&'static signature::RsaParameters> {
    Some(match algorithm {
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        _ => return None,
    })
}

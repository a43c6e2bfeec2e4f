//! The keys that may sign tokens, and their JSON form (RFC 7517).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use synod_crypto::JwsKey;

use crate::token::UnverifiedToken;

/// The most keys that one token is tried against, which bounds the cost of a token without a `kid`.
const CANDIDATE_COUNT_MAX: usize = 8;

#[derive(Default, PartialEq)]
pub(crate) struct KeySet(Vec<Jwk>);

impl KeySet {
    pub(crate) fn from_keys(keys: Vec<JwsKey>) -> Self {
        Self(keys.into_iter().map(|key| Jwk { id: None, algorithm: None, key }).collect())
    }

    /// Parses a JWKS, skipping keys that are unsupported, malformed or not for signatures.
    pub(crate) fn parse(document: &[u8]) -> Option<Self> {
        let document: Value = serde_json::from_slice(document).ok()?;
        Some(Self(document["keys"].as_array()?.iter().filter_map(Jwk::parse).collect()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has_key_for(&self, token: &UnverifiedToken<'_>) -> bool {
        self.0.iter().any(|jwk| jwk.matches_id(token))
    }

    pub(crate) fn has_signed(&self, token: &UnverifiedToken<'_>) -> bool {
        self.0
            .iter()
            .filter(|jwk| jwk.matches_id(token))
            .filter(|jwk| jwk.algorithm.as_ref().is_none_or(|name| *name == token.algorithm))
            .take(CANDIDATE_COUNT_MAX)
            .any(|jwk| jwk.key.verify(&token.algorithm, token.signed_part, &token.signature))
    }
}

#[derive(PartialEq)]
struct Jwk {
    id: Option<String>,
    algorithm: Option<String>,
    key: JwsKey,
}

impl Jwk {
    fn parse(jwk: &Value) -> Option<Self> {
        let is_for_signatures = jwk["use"].as_str().is_none_or(|usage| usage == "sig")
            && jwk["key_ops"].as_array().is_none_or(|all| all.iter().any(|name| name == "verify"));
        let text = |name| jwk[name].as_str().map(str::to_owned);
        let key = public_key(jwk).filter(|_| is_for_signatures)?;
        Some(Self { id: text("kid"), algorithm: text("alg"), key })
    }

    fn matches_id(&self, token: &UnverifiedToken<'_>) -> bool {
        self.id.is_none() || token.key_id.is_none() || self.id == token.key_id
    }
}

/// Never returns an HMAC key, because anyone who can read the JWKS could sign with it.
fn public_key(jwk: &Value) -> Option<JwsKey> {
    // Some providers pad their base64, and add or omit leading zeros.
    let bytes = |name| URL_SAFE_NO_PAD.decode(jwk[name].as_str()?.trim_end_matches('=')).ok();
    let number =
        |name| Some(Vec::from_iter(bytes(name)?.into_iter().skip_while(|&byte| byte == 0)));
    let coordinate = |name, len: usize| {
        let digits = number(name)?;
        Some([vec![0; len.checked_sub(digits.len())?], digits].concat())
    };
    let point = |len| Some([vec![4], coordinate("x", len)?, coordinate("y", len)?].concat());
    match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
        ("EC", Some("P-256")) => point(32).map(JwsKey::P256),
        ("EC", Some("P-384")) => point(48).map(JwsKey::P384),
        ("OKP", Some("Ed25519")) => bytes("x").filter(|key| key.len() == 32).map(JwsKey::Ed25519),
        ("RSA", _) => Some(JwsKey::Rsa {
            modulus: number("n").filter(|modulus| (256..=1024).contains(&modulus.len()))?,
            exponent: number("e")?,
        }),
        _ => None,
    }
}

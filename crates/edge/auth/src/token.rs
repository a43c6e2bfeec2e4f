//! Parses a JWT in the compact serialization (RFC 7515 §7.1).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

const MALFORMED: &str = "the token is malformed";

/// A parsed token. Headers that carry or locate a key, such as `jwk` and `jku`, are ignored.
pub(crate) struct UnverifiedToken<'a> {
    pub(crate) algorithm: String,
    pub(crate) key_id: Option<String>,
    pub(crate) claims: Value,
    pub(crate) signed_part: &'a [u8],
    pub(crate) signature: Vec<u8>,
}

impl<'a> UnverifiedToken<'a> {
    pub(crate) fn parse(token: &'a [u8]) -> Result<Self, &'static str> {
        let token = str::from_utf8(token).map_err(|_| MALFORMED)?;
        let (signed_part, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
        let (header, claims) = signed_part.split_once('.').ok_or(MALFORMED)?;
        let header = decode_object(header).ok_or(MALFORMED)?;
        if header.get("crit").is_some() {
            return Err("the token requires an unsupported extension");
        }
        if signature.is_empty() {
            return Err("the token is not signed");
        }
        Ok(Self {
            algorithm: header["alg"].as_str().ok_or(MALFORMED)?.to_owned(),
            key_id: header["kid"].as_str().map(str::to_owned),
            claims: decode_object(claims).ok_or(MALFORMED)?,
            signed_part: signed_part.as_bytes(),
            signature: URL_SAFE_NO_PAD.decode(signature).map_err(|_| MALFORMED)?,
        })
    }
}

fn decode_object(part: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok().filter(Value::is_object)
}

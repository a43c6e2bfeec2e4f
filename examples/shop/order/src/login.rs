//! Issues the tokens that the gateway requires for an order.
//!
//! Anyone can log in under any name. A real shop would check a password, or use an OpenID provider.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, io};

use axum::Json;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use http::StatusCode;
use ring::hmac;
use serde::Deserialize;
use serde_json::{Value, json};
use shop_chassis::{ProblemResponse, read_file};

const NAME_LEN_MAX: usize = 40;
const TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

#[derive(Deserialize)]
pub(crate) struct LoginRequest {
    name: String,
}

/// Returns a token, and the URLs of the routes that a local client needs next.
pub(crate) async fn log_in(
    Json(LoginRequest { name }): Json<LoginRequest>,
) -> Result<Json<Value>, ProblemResponse> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    if !(1..=NAME_LEN_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        let reason = format!("a name has 1 to {NAME_LEN_MAX} letters, digits and hyphens");
        return Err(ProblemResponse::new(StatusCode::UNPROCESSABLE_ENTITY, reason));
    }
    Ok(Json(json!({
        "token": sign_token(&name)?,
        "activity_url": env::var("ACTIVITY_URL").ok(),
        "checkout_url": env::var("CHECKOUT_URL").ok(),
    })))
}

/// Returns a JWT (RFC 7519). Each call reads the key's file, so a rotation needs no restart.
fn sign_token(name: &str) -> io::Result<String> {
    let expiry = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + TOKEN_LIFETIME;
    let header = json!({ "alg": "HS256", "typ": "JWT" });
    let claims = json!({ "iss": "shop", "aud": "shop", "sub": name, "exp": expiry.as_secs() });
    let message =
        [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let key = hmac::Key::new(hmac::HMAC_SHA256, &read_file("token-key")?);
    let signature = BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&key, message.as_bytes()));
    Ok(format!("{message}.{signature}"))
}

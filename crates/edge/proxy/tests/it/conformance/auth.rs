//! Every authentication method, with valid, missing, expired and malformed credentials.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use rcgen::{KeyPair, SigningKey};
use serde_json::{Value, json};
use synod_crypto::hmac_sha256;
use synod_proxy::{GatewayCredentials, GatewaySecret};

use super::{Harness, Row, joined_headers, row};
use crate::support::serve;

const SIGNING_KEY: &str = "0123456789abcdef0123456789abcdef";
const CONSUMER: &str = "synod-consumer";
const CHALLENGE: &str = "www-authenticate";

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// Returns an `Authorization` value whose claims are valid except for `changes`. Null removes one.
fn sign(header: Value, changes: &Value, signature: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let valid = json!({ "iss": "id", "aud": "api", "sub": "user-1", "exp": now() + 600 });
    let mut claims = valid.as_object().unwrap().clone();
    claims.extend(changes.as_object().unwrap().clone());
    claims.retain(|_, value| !value.is_null());
    let signed =
        [header, claims.into()].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("Bearer {signed}.{}", URL_SAFE_NO_PAD.encode(signature(signed.as_bytes())))
}

fn mac(message: &[u8]) -> Vec<u8> {
    hmac_sha256(SIGNING_KEY.as_bytes(), message).to_vec()
}

fn bearer(changes: &Value) -> String {
    sign(json!({ "alg": "HS256" }), changes, mac)
}

fn basic(pair: &str) -> String {
    format!("Basic {}", STANDARD.encode(pair))
}

fn get(path: &str, authorization: &str) -> Row {
    row(&format!("GET {path}")).header("authorization", authorization)
}

/// Adds identity headers in several spellings, and expects none to arrive.
fn forged(row: Row) -> Row {
    let names = [CONSUMER, "synod_consumer", "synod.consumer", "x-email", "x_email", "x.email"];
    names.into_iter().fold(row, |row, name| row.header(name, "admin").forwards(name, None))
}

#[tokio::test]
async fn tokens() {
    let manifest = r#"
        [policy.token.auth.jwt]
        secret = "secret.signing"
        issuer = "id"
        audience = "api"
        headers = { x-email = "email", x-teams = "https://id.test/teams" }
        [route.any]
        policy = "token"
        to = "api"
        [route.admin]
        path = "/admin"
        policy = "token"
        auth.jwt = { scopes = ["read", "write"], claims = { "realm.roles" = ["admin"] } }
        to = "api"
        [route.open]
        path = "/open"
        to = "api"
        [route.weak]
        path = "/weak"
        auth.jwt = { secret = "secret.short", issuer = "id", audience = "api" }
        to = "api"
    "#;
    let harness =
        Harness::with_secrets(manifest, &[("signing", SIGNING_KEY), ("short", "x")]).await;
    let valid = bearer(&json!({}));
    let claims = |changes| get("/", &bearer(&changes));
    let admin = |changes| get("/admin", &bearer(&changes));
    let expired = r#"Bearer error="invalid_token", error_description="the token has expired""#;
    let insufficient = "Bearer error=\"insufficient_scope\", \
        error_description=\"the token lacks a required scope\", scope=\"read write\"";
    let rows = [
        get("/", &valid).forwards(CONSUMER, "user-1").forwards("authorization", &*valid),
        get("/", &valid.replace("Bearer", "bearer ")),
        claims(json!({ "aud": ["other", "api"], "nbf": now() + 20, "exp": 1e30 })),
        row("GET /").status(401).returns(CHALLENGE, r#"Bearer realm="shop""#),
        row("GET /").via_route("any").status(401),
        claims(json!({ "exp": now() - 30 })).status(401).returns(CHALLENGE, expired),
        claims(json!({ "exp": null })).status(401),
        claims(json!({ "exp": "never" })).status(401),
        claims(json!({ "nbf": now() + 600 })).status(401),
        claims(json!({ "iss": "id/" })).status(401),
        claims(json!({ "aud": "other" })).status(401),
        claims(json!({ "aud": null })).status(401),
        get("/", "Bearer").status(401),
        get("/", "Bearer a.b.c").status(401),
        get("/", &format!("{valid}A")).status(401),
        get("/", &valid).header("authorization", "Bearer other").status(401),
        get("/", &sign(json!({ "alg": "none" }), &json!({}), |_| Vec::new())).status(401),
        get("/", &sign(json!({ "alg": "none" }), &json!({}), mac)).status(401),
        get("/", &sign(json!({ "alg": "HS256", "crit": ["x"] }), &json!({}), mac)).status(401),
        get("/weak", &valid).status(503),
        get("/admin", &valid).status(403).returns(CHALLENGE, insufficient),
        admin(json!({ "scope": "write read", "realm": { "roles": ["user", "admin"] } })),
        admin(json!({ "scp": ["read", "write"], "realm": { "roles": "admin" } })),
        admin(json!({ "scope": "read writer", "realm": { "roles": "admin" } })).status(403),
        admin(json!({ "scope": "read write", "realm": { "roles": "admins" } })).status(403),
        forged(get("/", &valid)).forwards(CONSUMER, "user-1"),
        forged(row("GET /open")),
        forged(claims(json!({ "sub": null }))),
        claims(json!({ "email": "a" })).header("connection", "x-email").forwards("x-email", "a"),
        claims(json!({ "email": "é\r\nx: 1% " })).forwards("x-email", "%C3%A9%0D%0Ax: 1%25%20"),
        claims(json!({ "https://id.test/teams": ["a,b", 7] })).forwards("x-teams", "a%2Cb,7"),
    ];
    // The second pass finds the tokens in the cache.
    harness.check(rows.iter().chain(&rows).cloned()).await;
}

#[tokio::test]
async fn tokens_with_keys_from_a_service() {
    let manifest = r#"
        [route.api]
        auth.jwt = { jwks = "web:/keys", issuer = "id", audience = "api" }
        to = "api"
        [route.no-keys]
        path = "/no-keys"
        auth.jwt = { jwks = "canary:/keys", issuer = "id", audience = "api" }
        to = "api"
    "#;
    let harness = Harness::start(manifest).await;
    let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
    let public = key.public_key_raw();
    let jwks = json!({ "keys": [
        { "kty": "oct", "k": URL_SAFE_NO_PAD.encode(SIGNING_KEY) },
        { "kty": "OKP", "crv": "Ed25519", "kid": "a", "x": URL_SAFE_NO_PAD.encode(public) },
    ] });
    let jwks = Full::<Bytes>::from(jwks.to_string());
    let provider = serve(move |_| std::future::ready(Response::new(jwks.clone()))).await;
    harness.register("web", 0, provider).await;
    let token =
        |id| sign(json!({ "alg": "EdDSA", "kid": id }), &json!({}), |it| key.sign(it).unwrap());
    let confused = sign(json!({ "alg": "HS256" }), &json!({}), |it| hmac_sha256(public, it).into());
    let rows = [
        get("/", &token("a")).forwards(CONSUMER, "user-1"),
        get("/", &token("b")).status(401),
        get("/", &confused).status(401),
        get("/", &bearer(&json!({}))).status(401),
        get("/no-keys", &token("a")).status(503),
        row("GET /no-keys").status(401),
    ];
    harness.check(rows).await;
}

#[tokio::test]
async fn keys_and_passwords() {
    let manifest = r#"
        [route.any]
        auth.keys.consumers.acme = "secret.key"
        auth.basic.admin = "secret.key"
        to = "api"
        [route.bearer]
        path = "/bearer"
        auth.keys = { header = "authorization", consumers = { acme = "secret.key" } }
        auth.jwt = { secret = "secret.signing", issuer = "id", audience = "api" }
        to = "api"
        [route.only-key]
        path = "/only-key"
        auth.keys.consumers.acme = "secret.key"
        to = "api"
    "#;
    let harness =
        Harness::with_secrets(manifest, &[("key", "old"), ("signing", SIGNING_KEY)]).await;
    let key = |value| row("GET /only-key").header("x-api-key", value);
    let password = |pair| get("/", &basic(pair));
    let challenges =
        r#"Basic realm="shop", charset="UTF-8", ApiKey realm="shop", header="x-api-key""#;
    let rows = [
        key("old").header(CONSUMER, "admin").forwards(CONSUMER, "acme").forwards("x-api-key", None),
        key("old").header("authorization", "other").forwards("authorization", "other"),
        key("ol").status(401),
        key("").status(401),
        key("old").header("x-api-key", "other").status(401),
        row("GET /only-key").header(CONSUMER, "acme").status(401),
        password("admin:old").forwards(CONSUMER, "admin").forwards("authorization", None),
        password("admin:wrong").header("x-api-key", "old").forwards("authorization", None),
        password("admin:").status(401),
        password("acme:old").status(401),
        password("old").status(401),
        get("/", "Basic !").status(401),
        row("GET /").status(401).returns(CHALLENGE, challenges),
        get("/bearer", "Bearer old").forwards(CONSUMER, "acme").forwards("authorization", None),
        get("/bearer", &bearer(&json!({}))).forwards(CONSUMER, "user-1"),
    ];
    harness.check(rows).await;

    for (previous, status) in [(Some("old".into()), 200), (None, 401)] {
        let mut credentials = GatewayCredentials::default();
        credentials.insert_secret("shop", "key", GatewaySecret { current: "n:w".into(), previous });
        harness.gateway.set_credentials(Arc::new(credentials));
        harness.check([key("n:w"), password("admin:n:w")]).await;
        harness.check([key("old").status(status), password("admin:old").status(status)]).await;
    }
    harness.gateway.set_credentials(Arc::default());
    harness.check([key("n:w").status(503)]).await;
}

/// Decides by the cookie. A refusal describes the request, as the echo backends do.
async fn login(request: http::Request<hyper::body::Incoming>) -> Response<Full<Bytes>> {
    let headers = joined_headers(request.headers());
    let response = Response::builder();
    let response = match headers["cookie"].as_str() {
        Some("valid") => response.status(202).header("x-email", "a@b.test").header("x-other", "1"),
        Some("aging") => response.header("set-cookie", "a=1").header("set-cookie", "b=2"),
        Some("anonymous") => response,
        Some("expired") => {
            let response = response.status(302).header("location", "/login");
            response.header("set-cookie", "a=1").header("set-cookie", "b=2")
        }
        Some("slow") => std::future::pending().await,
        Some(_) => response.status(403).header("connection", "close"),
        None => response.status(401),
    };
    let (method, path) = (request.method().as_str(), request.uri().to_string());
    let echo = json!({ "method": method, "path": path, "headers": headers });
    response.body(echo.to_string().into()).unwrap()
}

#[tokio::test]
async fn forward_auth() {
    let address = serve(login).await;
    let url = format!("http://{address}");
    for (to, origin) in [("web:", ""), (&*url, &*url)] {
        let manifest = format!(
            r#"
            [route.app]
            path = "/app"
            strip = true
            auth.forward = {{ to = "{to}/check?group=a", headers = ["x-email"] }}
            to = "api"
            [route.refreshing]
            path = "/refreshing"
            auth.forward = {{ to = "{to}/check", headers = ["set-cookie"] }}
            to = "api"
            [route.hasty]
            auth.forward = {{ to = "{to}/check", timeout = "10ms" }}
            to = "api"
            "#
        );
        let harness = Harness::start(&manifest).await;
        harness.register("web", 0, address).await;
        let session = |cookie| row("POST /app/x").body("data").header("cookie", cookie);
        let rows = [
            forged(session("valid"))
                .forwards(CONSUMER, "a@b.test")
                .forwards("x-email", "a@b.test")
                .forwards("x-other", None)
                .expect("/json/body", "data"),
            forged(session("anonymous")).backend("api"),
            session("aging").returns("set-cookie", None),
            row("GET /refreshing")
                .header("cookie", "aging")
                .returns("set-cookie", "a=1, b=2")
                .forwards("set-cookie", None)
                .forwards(CONSUMER, None),
            session("malformed").status(403).returns("connection", None),
            session("expired")
                .status(302)
                .returns("location", &*format!("{origin}/login"))
                .returns("set-cookie", "a=1, b=2"),
            forged(row("POST /app/x?y=1").body("data").header("authorization", "other"))
                .header("x-forwarded-uri", "/public")
                .status(401)
                .expect("/json/method", "GET")
                .path("/check?group=a")
                .forwards("authorization", "other")
                .forwards("content-length", None)
                .forwards("x-forwarded-for", "127.0.0.1")
                .forwards("x-forwarded-host", "shop.localhost")
                .forwards("x-forwarded-method", "POST")
                .forwards("x-forwarded-proto", "http")
                .forwards("x-forwarded-uri", "/app/x?y=1"),
            row("GET /").header("cookie", "slow").status(503),
        ];
        harness.check(rows).await;
    }
}

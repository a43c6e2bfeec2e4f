//! Tests of keys over time, on a paused clock. The proxy's conformance suite covers single requests.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{HeaderValue, Request, Response};
use parking_lot::Mutex;
use rcgen::{CertificateParams, KeyPair, SigningKey};
use serde_json::{Value, json};
use synod_spec::{Auth, AuthEndpoint, JwtAuth, JwtKeys, Listener};
use synod_task::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use crate::client_certificate::CertificateVerifier;
use crate::jwt::JwtVerifier;
use crate::key_set::KeySet;
use crate::*;

const SECOND: Duration = Duration::from_secs(1);
const EXPIRY: u64 = 1 << 40;

/// Responds after a second, or never if it has no keys.
#[derive(Default)]
struct Provider {
    keys: Mutex<Option<Value>>,
    fetches: Mutex<u32>,
}

impl ServiceCaller for Provider {
    fn call(
        &self,
        _: &str,
        _: &Listener,
        _: Request<()>,
        _: usize,
    ) -> BoxFuture<'static, Result<Response<Bytes>, String>> {
        *self.fetches.lock() += 1;
        let Some(keys) = self.keys.lock().clone() else { return Box::pin(std::future::pending()) };
        Box::pin(async move {
            sleep(SECOND).await;
            Ok(Response::new(json!({ "keys": keys }).to_string().into()))
        })
    }
}

#[derive(Default)]
struct Fixture {
    provider: Arc<Provider>,
    cache: AuthCache,
}

impl Fixture {
    fn route(&self, app: &str) -> Authenticator {
        let auth = Auth { jwt: Some(rules()), ..Auth::default() };
        Authenticator::new(&auth, app, &|_| None, &self.cache).unwrap()
    }

    /// Replaces the published key, and returns a token that it signed.
    fn rotate(&self, id: &str) -> String {
        let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let x = URL_SAFE_NO_PAD.encode(key.public_key_raw());
        *self.provider.keys.lock() =
            Some(json!([{ "kty": "OKP", "crv": "Ed25519", "kid": id, "x": x }]));
        let parts = [
            json!({ "alg": "EdDSA", "kid": id }),
            json!({ "iss": "id", "aud": "api", "exp": EXPIRY }),
        ];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()).unwrap()))
    }

    async fn status(&self, route: &Authenticator, token: &str) -> u16 {
        let request = Request::builder().header("authorization", format!("Bearer {token}"));
        let request = AuthRequest {
            parts: &request.body(()).unwrap().into_parts().0,
            host: &HeaderValue::from_static("shop.test"),
            client: [127, 0, 0, 1].into(),
            is_https: false,
            client_certs: &[],
        };
        let result = match route.try_authenticate(&request) {
            Some(result) => result,
            None => route.authenticate(&request, self.provider.clone()).await,
        };
        match result {
            Ok(_) => 200,
            Err(Refusal::Unauthenticated { .. }) => 401,
            Err(Refusal::Unavailable { .. }) => 503,
            Err(other) => panic!("{other:?}"),
        }
    }
}

fn rules() -> JwtAuth {
    let to = Listener { service: "id".into(), port: "http".into(), path: "/keys".into() };
    JwtAuth {
        keys: JwtKeys::Jwks(AuthEndpoint::Service(to)),
        issuer: "id".into(),
        audience: vec!["api".into()],
        scopes: Vec::new(),
        claims: [].into(),
        headers: [].into(),
    }
}

#[tokio::test(start_paused = true)]
async fn routes_of_an_app_share_one_fetch_that_outlives_its_request() {
    let it = Fixture::default();
    let (one, other, token) = (it.route("shop"), it.route("shop"), it.rotate("a"));
    timeout(SECOND / 2, it.status(&one, &token)).await.unwrap_err();
    assert_eq!(tokio::join!(it.status(&one, &token), it.status(&other, &token)), (200, 200));
    assert_eq!(*it.provider.fetches.lock(), 1);
    it.rotate("b");
    assert_eq!(it.status(&it.route("blog"), &token).await, 401);
}

#[tokio::test(start_paused = true)]
async fn rotated_key_works_after_the_cooldown() {
    for new_id in ["a", "b"] {
        let it = Fixture::default();
        let (route, old) = (it.route("shop"), it.rotate("a"));
        assert_eq!(it.status(&route, &old).await, 200);
        let new = it.rotate(new_id);
        assert_eq!(it.status(&route, &new).await, 401);
        sleep(2 * SECOND).await;
        assert_eq!(it.status(&route, &new).await, 200);
        assert_eq!(it.status(&route, &old).await, 401);
        assert_eq!(*it.provider.fetches.lock(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn cached_token_dies_with_its_key() {
    let it = Fixture::default();
    let (route, first) = (it.route("shop"), it.rotate("a"));
    assert_eq!(it.status(&route, &first).await, 200);
    let second = it.rotate("b");
    sleep(30 * SECOND).await;
    let start = Instant::now();
    assert_eq!(it.status(&route, &first).await, 200);
    assert_eq!(start.elapsed(), Duration::ZERO, "the fetch runs in the background");
    sleep(2 * SECOND).await;
    assert_eq!(it.status(&route, &first).await, 401);
    assert_eq!(it.status(&route, &second).await, 200);

    *it.provider.keys.lock() = Some(json!([]));
    sleep(60 * SECOND).await;
    assert_eq!(it.status(&route, &second).await, 503, "an idle route waits for the fetch");
}

#[tokio::test(start_paused = true)]
async fn keys_outlast_an_outage_for_an_hour() {
    let it = Fixture::default();
    let (route, known) = (it.route("shop"), it.rotate("a"));
    assert_eq!(it.status(&route, &known).await, 200);
    let unknown = it.rotate("b");
    let keys = it.provider.keys.lock().take();
    sleep(3590 * SECOND).await;
    assert_eq!(it.status(&route, &known).await, 200);
    assert_eq!(it.status(&route, &unknown).await, 503);
    sleep(10 * SECOND).await;
    assert_eq!(it.status(&route, &known).await, 503);
    *it.provider.keys.lock() = keys;
    sleep(2 * SECOND).await;
    assert_eq!(it.status(&route, &unknown).await, 200);
}

#[tokio::test(start_paused = true)]
async fn cached_token_expires() {
    let it = Fixture::default();
    let (token, caller) = (it.rotate("a").into_bytes(), it.provider as Arc<dyn ServiceCaller>);
    let verifier = JwtVerifier::new(&rules(), "shop", &|_| None, &it.cache).unwrap();
    verifier.verify(&token, EXPIRY, &caller).await.unwrap();
    assert!(verifier.cached(&token, EXPIRY + 29).is_some());
    assert!(verifier.cached(&token, EXPIRY + 30).is_none());
    verifier.verify(&token, EXPIRY + 30, &caller).await.unwrap_err();
}

#[test]
fn cached_certificate_expires() {
    let mut params = CertificateParams::default();
    params.not_after = rcgen::date_time_ymd(2000, 1, 1);
    let expiry = params.not_after.unix_timestamp().unsigned_abs();
    let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
    let secrets =
        |_: &str| Some(SecretValues { current: certificate.pem().into(), previous: None });
    let verifier = CertificateVerifier::new("ca", &secrets, &AuthCache::default()).unwrap();
    let verify = |now| verifier.verify(std::slice::from_ref(certificate.der()), now);
    assert!(Arc::ptr_eq(&verify(expiry - 2).unwrap(), &verify(expiry - 1).unwrap()));
    verify(expiry + 1).unwrap_err();
}

#[test]
fn unusable_keys_are_skipped() {
    let number = |len| URL_SAFE_NO_PAD.encode(vec![255; len]);
    for (key, is_usable) in [
        (json!({ "kty": "RSA", "n": number(256), "e": "AQAB", "use": "sig" }), true),
        (json!({ "kty": "RSA", "n": number(256) + "==", "e": "AQAB" }), true),
        (json!({ "kty": "RSA", "n": number(256), "e": "AQAB", "use": "enc" }), false),
        (json!({ "kty": "RSA", "n": number(256), "e": "AQAB", "key_ops": ["encrypt"] }), false),
        (json!({ "kty": "RSA", "n": number(128), "e": "AQAB" }), false),
        (json!({ "kty": "EC", "crv": "P-256", "x": number(31), "y": number(32) }), true),
        (json!({ "kty": "EC", "crv": "P-256", "x": number(33), "y": number(32) }), false),
        (json!({ "kty": "oct", "k": number(32) }), false),
    ] {
        let keys = KeySet::parse(json!({ "keys": [7, key] }).to_string().as_bytes()).unwrap();
        assert_eq!(!keys.is_empty(), is_usable, "{key}");
    }
}

mod running;

use synod_controller::VersionedRecord;
use synod_crypto::DevelopmentCa;
use synod_spec::RouteTls;

use crate::CertificateState::{Disabled, Expiring, Failed, Pending, Valid};
use crate::hosts::TlsHost;
use crate::record::{CertificateRecord, OrderFailure};
use crate::schedule::{DAY_MS as DAY, HostState, MINUTE_MS as MINUTE};
use crate::*;

/// Returns a host whose certificate lasts from day 10 to day 100.
fn issued(change: impl FnOnce(&mut HostState)) -> HostState {
    let (host, chain_pem, key_pem) = Default::default();
    let (not_before_ms, not_after_ms) = (10 * DAY, 100 * DAY);
    let mut state = HostState {
        host: TlsHost { name: "a.test".into(), app: "shop".into(), tls: RouteTls::Acme },
        issuer: String::new(),
        record: CertificateRecord::default(),
        certificate: Ok(SiteCertificate { host, chain_pem, key_pem, not_before_ms, not_after_ms }),
    };
    change(&mut state);
    state
}

#[test]
fn orders_follow_the_lifetime_and_the_backoff() {
    let (early, late) = (20 * DAY, 80 * DAY);
    let failed = |count, retry_after_ms| {
        let failure = OrderFailure { count, at_ms: late, retry_after_ms, ..Default::default() };
        issued(|state| state.record.failure = Some(failure))
    };
    #[rustfmt::skip]
    let rows = [
        ("fresh", issued(|_| ()), early, 70 * DAY, Valid),
        ("a third left", issued(|_| ()), 70 * DAY, 70 * DAY, Pending),
        ("expired", issued(|_| ()), 200 * DAY, 200 * DAY, Pending),
        ("missing", issued(|s| s.certificate = Err(String::new())), early, early, Pending),
        ("requested", issued(|s| s.record.renewal_requested = true), early, early, Pending),
        ("new directory", issued(|s| s.issuer = "new".into()), early, early, Pending),
        ("slow clock", issued(|_| ()), DAY, 70 * DAY, Valid),
        ("slow clock, local", issued(|s| s.host.tls = RouteTls::Local), DAY, DAY, Pending),
        ("first failure", failed(1, 0), late, late + MINUTE, Failed),
        ("third failure", failed(3, 5), late, late + 15 * MINUTE, Failed),
        ("many failures", failed(u32::MAX, 0), late, late + 240 * MINUTE, Failed),
        ("backoff over", failed(1, 0), late + DAY, late + DAY, Failed),
        ("Retry-After", failed(1, DAY), late, late + DAY, Failed),
        ("huge Retry-After", failed(1, u64::MAX), late, late + 7 * DAY, Failed),
        ("small jump back", failed(1, DAY), late - MINUTE, late + DAY, Failed),
        ("large jump back", failed(1, 0), late - DAY, late - DAY, Failed),
        ("corrected clock", failed(1, 0), early, 70 * DAY, Valid),
        ("other CA failed", HostState { issuer: "new".into(), ..failed(1, 0) }, late, late, Pending),
    ];
    for (case, stored, now, next, state) in rows {
        let status = CertificateStatus::new(&stored, true, now);
        assert_eq!((status.next_order_ms, status.state), (Some(next), state), "{case}");
    }
    assert_eq!(CertificateStatus::new(&issued(|_| ()), false, late).state, Disabled);
}

#[test]
fn certificates_from_secrets_warn_before_they_expire() {
    let stored = issued(|s| s.host.tls = RouteTls::Secrets { cert: "c".into(), key: "k".into() });
    for (day, state) in [(9, Failed), (69, Valid), (70, Expiring), (101, Failed)] {
        assert_eq!(CertificateStatus::new(&stored, false, day * DAY).state, state, "day {day}");
    }
}

fn bundle(host: &str) -> String {
    DevelopmentCa::parse(DevelopmentCa::generate().unwrap().as_bytes())
        .unwrap()
        .issue(host)
        .unwrap()
}

#[test]
fn a_certificate_must_cover_its_host() {
    for (name, host, is_covered) in [
        ("a.shop.test", "b.shop.test", false),
        ("a.shop.test", "*.shop.test", false),
        ("*.shop.test", "*.shop.test", true),
        ("*.shop.test", "a.shop.test", true),
        ("*.shop.test", "shop.test", false),
        ("*.test", "*.test", false),
        ("127.0.0.1", "127.0.0.1", true),
        ("[::1]", "[::1]", true),
    ] {
        let pem = bundle(name).into_bytes();
        assert_eq!(SiteCertificate::parse(host, &pem, &pem).is_ok(), is_covered, "{name} {host}");
    }
}

#[test]
fn invalid_settings_name_their_variable() {
    let error = |directory, email, ca| AcmeSettings::new(directory, email, ca).unwrap_err();
    assert!(error(Some("http://ca.test/"), None, None).starts_with("SYNOD_ACME_DIRECTORY"));
    assert!(error(None, Some("a@b.test,c@d.test"), None).starts_with("SYNOD_ACME_EMAIL"));
    assert!(error(None, None, Some("ca.pem")).starts_with("SYNOD_ACME_CA"));
    assert!(!AcmeSettings::new(Some(""), Some("a@b.test"), None).unwrap().has_http_listener);
}

#[test]
fn the_stored_record_is_stable() {
    let golden = concat!(
        r#"{"issuer":"https://ca.test/","renewal_requested":true,"#,
        r#""challenge":{"token":"t","response":"t.k"},"failure":{"issuer":"https://ca.test/","#,
        r#""count":2,"at_ms":3,"retry_after_ms":4,"message":"refused"}}"#
    );
    let key = CertificateRecord::parse_key("certificates/auto/a.test").unwrap();
    assert_eq!(
        CertificateRecord::decode(&key, golden.as_bytes()).unwrap().encode(),
        golden.as_bytes()
    );
}

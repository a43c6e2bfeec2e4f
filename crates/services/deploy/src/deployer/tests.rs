use std::fmt::Debug;

use synod_jobs::AppFingerprints;
use synod_secrets::{ROOT_KEY_FILE, SecretChange, SecretValue};
use synod_spec::SecretSource;
use synod_store::Store;
use synod_testkit::Availability;

use super::*;
use crate::ConfigChange;
use fixture::{Fixture, READER, prices, request, shop};

mod fixture;
mod model;

#[track_caller]
fn assert_refused<T: Debug>(result: Result<T, DeployError>, expected: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(expected), "{message}");
}

fn set_change(a: u64, b: u64) -> ConfigChange {
    ConfigChange::Set { profile: None, text: prices(a, b) }
}

#[tokio::test]
async fn change_replaces_only_services_that_read_it_at_startup() {
    let f = Fixture::with_shop().await;
    assert_eq!(f.replaced_by(f.set(&prices(1, 2))).await, ["rolled"]);
    assert_eq!(f.replaced_by(f.set(&prices(2, 2))).await, ["rolled", "variable"]);
    assert_eq!(f.replaced_by(f.secret(SecretChange::Rotate(None))).await, ["rolled", "variable"]);
    assert_eq!(f.replaced_by(f.secret(SecretChange::Finish)).await, ["rolled"]);
    let same = f.set(&prices(2, 2)).await.unwrap();
    assert_eq!(same, ChangeOutcome { version: Some(3), previous: Some(3), ..Default::default() });
}

/// Another digest would replace every instance after an upgrade.
#[tokio::test]
async fn digests_match_golden_values() {
    let jobs = Fixture::with_shop().await.stored_jobs().await;
    let digests: Vec<_> = jobs.values().map(|job| job.values_digest.as_deref()).collect();
    assert_eq!(
        digests,
        [
            None,
            Some("2517545335c43cd8a613af4bd9d13276"),
            None,
            Some("26217897f7228c311cf6ba7731e34dbf")
        ]
    );
}

#[tokio::test]
async fn restart_with_new_build_keeps_values() {
    let f = Fixture::with_shop().await;
    let mut rebuilt = shop(&prices(1, 1));
    rebuilt.params.builds.insert("variable".into(), "b2".into());
    let files = AppFingerprints { builds: rebuilt.params.builds.clone(), ..Default::default() };
    f.jobs.restart_with_files("shop", None, &files).await.unwrap();
    let plan = f.apply(rebuilt).await.unwrap();
    assert!(plan.is_empty() && plan.release.is_none(), "{plan}");
}

#[tokio::test]
async fn compare_and_set_has_one_winner() {
    let f = Fixture::with_shop().await;
    let (lost, won) =
        f.race(f.change(set_change(2, 1), Some(1)), f.change(set_change(3, 1), Some(1))).await;
    assert_refused(lost, "is at version 2, not 1");
    assert_eq!(won.unwrap().unwrap().release, Some(2));
}

#[tokio::test]
async fn burst_of_changes_does_not_exhaust_attempts() {
    let f = Fixture::with_shop().await;
    f.store.yield_in_reads();
    let (deployer, mut tasks) = (f.deployer(), tokio::task::JoinSet::new());
    for a in 2..2 * ATTEMPTS_MAX as u64 {
        let (deployer, note) = (deployer.clone(), ChangeNote::default());
        tasks.spawn(async move {
            deployer.change_config("shop", "prices", &set_change(a, 1), None, &note).await.unwrap()
        });
    }
    assert!(tasks.join_all().await.iter().all(|outcome| outcome.is_changed));
}

#[tokio::test]
async fn plan_shows_drift_and_overwritten_changes() {
    let f = Fixture::with_shop().await;
    f.set(&prices(5, 1)).await.unwrap();
    let plan = f.apply(shop(&prices(1, 1))).await.unwrap();
    assert!(plan.is_empty() && format!("{plan:#}").contains("-a: 1\n    +a: 5"), "{plan:#}");

    let plan = f.deployer().plan(&f.jobs, &shop(&prices(2, 1))).await.unwrap();
    let expected = "app shop:
  update config prices: version 3
  restart service rolled: config prices changed
  update service signalled: config prices changed; its instances stay
  restart service variable: config prices changed
  config prices: the changed source overwrites the base that was set in version 2 by ops; \
  `synod config history prices` still has it";
    assert_eq!(plan.to_string(), expected);
    assert_eq!(f.apply(shop(&prices(2, 1))).await.unwrap().to_string(), expected);
}

#[tokio::test]
async fn plan_creates_no_key() {
    let f = Fixture::new();
    let plan = f.deployer().plan(&f.jobs, &shop(&prices(1, 1))).await.unwrap();
    assert!(plan.to_string().contains("create secret db: version 1"), "{plan}");
    assert!(!f.dir.path().join(ROOT_KEY_FILE).exists());
}

#[tokio::test]
async fn schema_applies_to_the_content_that_will_be_current() {
    let f = Fixture::with_shop().await;
    f.set(&prices(50, 1)).await.unwrap();
    let mut strict = shop(&prices(1, 1));
    strict.configs.get_mut("prices").unwrap().schema =
        Some(r#"{"properties":{"a":{"maximum":9}}}"#.into());
    assert_refused(f.apply(strict.clone()).await, "synod config edit prices");
    f.set(&prices(5, 1)).await.unwrap();
    f.apply(strict).await.unwrap();
    assert_refused(f.set(&prices(50, 1)).await, "line 1: a");
    assert_refused(f.change(ConfigChange::Rollback { to: Some(2) }, None).await, "line 1: a");
}

#[tokio::test]
async fn refused_changes_write_nothing() {
    let f = Fixture::with_shop().await;
    f.apply(request(READER)).await.unwrap();
    let control = f.deployer().control().id().await.unwrap();
    let state = async || (f.stored_jobs().await, f.store.stats(control).await.unwrap().revision);
    let before = state().await;
    assert_refused(f.set("a: [").await, "is invalid");
    assert_refused(f.set("b: 1").await, "shop/variable cannot use ${config.prices.a}");
    assert_refused(f.set("a: 1").await, "reader/web cannot use ${config.shared.b}");
    assert_refused(f.apply(shop("a: 1")).await, "reader/web cannot use");
    assert_refused(f.set("b: 1\na: \"\\0\"").await, "a NUL byte");
    assert_refused(f.set(&format!("b: 1\na: {}", "x".repeat(101 << 10))).await, "100 KiB");
    assert_refused(
        f.change(ConfigChange::Set { profile: Some("typo".into()), text: prices(2, 2) }, None)
            .await,
        "typo",
    );
    assert_refused(f.change(ConfigChange::Rollback { to: None }, None).await, "only one version");
    assert_refused(f.change(ConfigChange::Rollback { to: Some(9) }, None).await, "no version 9");
    assert_refused(f.secret(SecretChange::Set(SecretValue::new([0xff]))).await, "not UTF-8");
    assert_refused(f.secret(SecretChange::Remove).await, "used by rolled, signalled, variable");
    let note = ChangeNote::new(None, Some("\x1b[2J".into()), 1);
    assert_refused(f.apply(DeployRequest { note, ..shop(&prices(2, 2)) }).await, "one line");
    assert_eq!(state().await, before);
}

#[tokio::test]
async fn lost_response_is_reported_as_unknown() {
    let f = Fixture::with_shop().await;
    f.store.set_availability(Availability::ResponsesLost);
    assert_refused(f.set(&prices(2, 2)).await, "the outcome is unknown");
}

#[tokio::test]
async fn from_needs_a_direct_owner_that_may_be_down() {
    let f = Fixture::new();
    assert_refused(f.apply(request(READER)).await, "run `synod up` for app `shop` first");
    f.apply(shop(&prices(1, 1))).await.unwrap();
    f.jobs.down("shop").await.unwrap();
    f.apply(request(READER)).await.unwrap();
    assert_eq!(f.replaced_by(f.set(&prices(1, 2))).await, ["web"]);
    let from = |app, owner| {
        request(&format!("app = '{app}'\nconfig.prices.from = '{owner}'\nservice.x.run = './run'"))
    };
    assert_refused(
        f.apply(from("third", "reader/shared")).await,
        "`from = \"shop/prices\"` for third/prices",
    );
    assert_refused(
        f.apply(from("shop", "other/x")).await,
        "`from = \"other/x\"` for reader/shared",
    );
    let (change, note) = (set_change(3, 3), ChangeNote::default());
    assert_refused(
        f.deployer().change_config("reader", "shared", &change, None, &note).await,
        "--app shop",
    );
}

#[tokio::test]
async fn new_reader_never_misses_a_concurrent_change() {
    for reader_loses in [false, true] {
        let f = Fixture::with_shop().await;
        let (up, set) = (f.apply(request(READER)), f.change(set_change(1, 2), None));
        if reader_loses {
            f.race(up, set).await.0.unwrap();
        } else {
            f.race(set, up).await.0.unwrap();
        }
        assert_eq!(f.stored_jobs().await["web"].bindings.configs["shared"].version, 2);
    }
}

#[tokio::test]
async fn apply_needs_a_readable_secret() {
    let (f, mut manual) = (Fixture::new(), shop(&prices(1, 1)));
    manual.params.app.secrets.insert("db".into(), SecretSource::Command);
    assert_refused(f.apply(manual.clone()).await, "synod secret set db");
    f.secret(SecretChange::Set(SecretValue::new("first"))).await.unwrap();
    f.apply(manual.clone()).await.unwrap();

    std::fs::remove_file(f.dir.path().join(ROOT_KEY_FILE)).unwrap();
    assert_refused(f.apply(manual).await, "synod secret set db");
    f.set(&prices(2, 2)).await.unwrap();
}

#[tokio::test]
async fn rollback_does_not_generate_a_removed_secret() {
    let f = Fixture::with_shop().await;
    f.jobs.down("shop").await.unwrap();
    f.secret(SecretChange::Remove).await.unwrap();
    let rollback = DeployRequest { rollback_to: Some(1), ..shop(&prices(1, 1)) };
    assert_refused(f.apply(rollback).await, "synod secret set db");
}

#[tokio::test]
async fn plain_app_applies_where_its_release_does_not_fit() {
    let services =
        |count| -> String { (0..count).map(|n| format!("service.s{n}.run = './run'\n")).collect() };
    let (roomy, full) = (Fixture::new(), Fixture::new());
    full.store.create_keyspace(ControlKeyspace::NAME, 1).await.unwrap();
    let most = roomy.store.capabilities().max_ops - 1;
    let with_secret = format!("app = 'big'\nsecret.db.generate = '16B'\n{}", services(most));
    assert_refused(roomy.apply(request(&with_secret)).await, "does not fit into one transaction");
    for (f, count) in [(roomy, most), (full, 1)] {
        let plan = f.apply(request(&format!("app = 'big'\n{}", services(count)))).await.unwrap();
        assert!(plan.release.is_none() && plan.notes[0].starts_with("no release"), "{plan}");
        assert_eq!(f.stored_jobs().await.len(), count);
    }
}

#[tokio::test]
async fn pruning_keeps_the_versions_of_kept_releases() {
    let f = Fixture::with_shop().await;
    f.jobs.down("shop").await.unwrap();
    for number in 2..=120 {
        f.set(&prices(number, 1)).await.unwrap();
        if number == 5 {
            f.apply(request(READER)).await.unwrap();
            f.jobs.down("reader").await.unwrap();
        }
    }
    let history = f.deployer().configs().history("shop", "prices").await.unwrap();
    let numbers: Vec<_> = history.iter().rev().map(|version| version.number).collect();
    assert_eq!(numbers, [1, 5].into_iter().chain(21..=120).collect::<Vec<_>>());
}

#[tokio::test]
async fn secret_of_a_route_counts_as_used() {
    let f = Fixture::new();
    let open = "app = 'shop'\nservice.s.run = 'x'\nroute.admin.respond = {}";
    let closed = format!("{open}\nsecret.db = {{}}\nroute.admin.auth.basic.root = 'secret.db'");
    let set = |value: &'static str| f.secret(SecretChange::Set(SecretValue::new(value)));
    assert_refused(f.apply(request(&closed)).await, "synod secret set db");
    set("first").await.unwrap();
    f.apply(request(&closed)).await.unwrap();
    assert_eq!(set("second").await.unwrap().routes, ["admin"]);
    assert_refused(f.secret(SecretChange::Remove).await, "used by route admin");

    let plan = f.apply(request(&open.replace("{}", "{ status = 404 }"))).await.unwrap();
    assert!(plan.to_string().contains("respond, auth"), "{plan}");
    f.secret(SecretChange::Remove).await.unwrap();
    let rollback = DeployRequest { rollback_to: Some(1), ..request(&closed) };
    assert_refused(f.apply(rollback).await, "synod secret set db");
}

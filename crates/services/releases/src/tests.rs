use std::sync::Arc;

use synod_controller::{ChangeNote, ControlKeyspace, VersionedRecord, list};
use synod_jobs::{AppFingerprints, AppRecord, AppState, Sources};
use synod_manifest::ManifestOptions;
use synod_placement::{Bindings, ConfigBinding, SecretBinding};
use synod_store::{KeyRange, Op, Put, Txn};
use synod_testkit::MemoryStore;

use super::*;
use crate::rollback::{default_target, fingerprints_to_apply, not_restored};

static NOTE: ChangeNote = ChangeNote { author: String::new(), message: String::new(), at_ms: 7 };

fn record(extra_toml: &str) -> AppRecord {
    let text = format!("app = 'shop'\n[service.web]\nrun = 'serve'\n{extra_toml}");
    let app = synod_manifest::parse(&text, "/srv/app.toml".as_ref(), &ManifestOptions::default());
    let AppFingerprints { builds, sources } = fingerprints("1", "1");
    AppRecord {
        app: app.unwrap(),
        builds,
        sources,
        orphan_after_ms: None,
        generation: 1,
        state: AppState::Run,
        retired_rules: Vec::new(),
    }
}

fn fingerprints(build: &str, file: &str) -> AppFingerprints {
    let sources = Sources { files: [("web.py".into(), file.into())].into(), ..Sources::default() };
    AppFingerprints {
        builds: [("web".into(), build.into())].into(),
        sources: [("web".into(), sources)].into(),
    }
}

fn bindings(version: u64) -> Bindings {
    let config =
        |app: &str| (app.into(), ConfigBinding { app: app.into(), name: "main".into(), version });
    let secret = SecretBinding { version, previous: None };
    Bindings {
        configs: [config("base"), config("shop")].into(),
        secrets: [("db".into(), secret)].into(),
    }
}

fn draft<'a>(record: &'a AppRecord, bindings: &'a Bindings) -> ReleaseDraft<'a> {
    ReleaseDraft {
        note: &NOTE,
        cause: ReleaseCause::Apply,
        record,
        previous: None,
        bindings,
        plan: None,
        stable_release: None,
    }
}

fn release(extra_toml: &str) -> Release {
    draft(&record(extra_toml), &bindings(1)).into_release(1, None)
}

#[tokio::test]
async fn records_existing_state_first_and_keeps_the_newest_releases() {
    let control = ControlKeyspace::new(Arc::new(MemoryStore::new()));
    let (releases, keyspace) = (ReleaseStore::new(control.clone()), control.id().await.unwrap());
    let (old, new, bindings) = (record(""), record("instances = 2"), Bindings::default());
    let draft = ReleaseDraft { previous: Some(&old), ..draft(&new, &bindings) };
    let append = async || {
        let (number, txn) = releases.prepare_append(draft.clone()).await.unwrap();
        assert!(control.store().txn(txn.clone()).await.unwrap().succeeded);
        assert!(!control.store().txn(txn).await.unwrap().succeeded, "the number is taken");
        number
    };
    assert!(matches!(releases.get("shop", None).await, Err(ReleaseError::NoReleases { .. })));
    assert_eq!(append().await, 2);
    let first = releases.get("shop", Some(1)).await.unwrap();
    assert_eq!((first.summary.cause, &first.manifest.app), (ReleaseCause::Existing, &old.app));
    let second = releases.get("shop", None).await.unwrap().summary;
    assert_eq!(
        (second.difference_count, &*second.differences[0].path),
        (1, "service.web.instances")
    );

    // An unreadable manifest blocks neither listing nor appending.
    let damage = Op::Put(Put::new(keyspace, "release-manifests/shop/00000000000000000002", "?"));
    control.store().txn(Txn { then: vec![damage], ..Txn::default() }).await.unwrap();
    assert!(matches!(releases.get("shop", None).await, Err(ReleaseError::Corrupt(_))));
    while append().await <= RELEASES_MAX {}
    let listed = releases.list("shop").await.unwrap();
    assert!(listed.iter().map(|summary| summary.number).eq((2..=RELEASES_MAX + 1).rev()));
    assert!(matches!(releases.get("shop", Some(1)).await, Err(ReleaseError::NotFound { .. })));
    let all = list(&**control.store(), keyspace, &[KeyRange::all()]).await.unwrap();
    assert_eq!(all.kvs.len(), 2 * listed.len());
    assert_eq!(releases.list("sho").await.unwrap(), []);
}

#[test]
fn stored_records_are_stable() {
    fn check<T: VersionedRecord<Key = u64>>(stored: &str) -> T {
        let value = T::decode(&2, stored.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(value.encode()).unwrap(), stored);
        value
    }
    for cause in [
        r#"{"kind":"apply"}"#,
        r#"{"kind":"config","name":"main"}"#,
        r#"{"kind":"existing"}"#,
        r#"{"kind":"rollback","to":1}"#,
        r#"{"kind":"secret","name":"db"}"#,
    ] {
        let parts = [
            r#"{"number":2,"note":{"author":"ci","message":"m","at_ms":7},"cause":"#,
            cause,
            r#","bindings":{"secrets":{"db":{"version":1}}},"#,
            r#""changes":[{"target":"service","name":"web","change":{"action":"create"}}],"#,
            r#""differences":[{"path":"p","before":null,"after":"1"}],"difference_count":1}"#,
        ];
        check::<ReleaseSummary>(&parts.concat());
    }
    let manifest: ReleaseManifest = check(concat!(
        r#"{"format":4,"value":{"app":{"name":"shop","path":"/srv/app.toml","services":{},"#,
        r#""routes":{},"secrets":{"db":"command"}},"builds":{"web":"1"},"#,
        r#""sources":{"web":"3ec03a2bd6fb18a2381787b51ac0272a"}}}"#,
    ));
    assert_eq!(manifest.sources, release("").manifest.sources);
}

#[test]
fn detects_variable_change_without_revealing_values() {
    let before = AppSettings::from_release(&release("env = { KEY = 'first', SAME = 'same' }"));
    let after = AppSettings::from_release(&release(
        "env = { KEY = 'second${env.A:-second}${app.name}', SAME = 'same' }\nstop.grace = '90s'",
    ));
    let differences = before.differences(&after);
    let actual: Vec<_> =
        differences.iter().map(|diff| (&*diff.path, diff.after.as_deref())).collect();
    let masked = Some("••••••${env.A:-••••••}${app.name}");
    assert_eq!(
        actual,
        [("service.web.env.KEY", masked), ("service.web.stop.grace", Some("1m 30s"))]
    );
    assert!(!serde_json::to_string(&after).unwrap().contains("second"));
    let same_mask = AppSettings::from_release(&release("env = { KEY = 'third', SAME = 'same' }"));
    assert_eq!(before.differences(&same_mask).len(), 1);
}

#[test]
fn default_target_skips_secret_changes() {
    // Oldest first: `s` changes a secret, and `a` anything else.
    for (causes, expected) in [
        ("", None),
        ("a", None),
        ("ass", None),
        ("aa", Some(1)),
        ("aass", Some(1)),
        ("asa", Some(2)),
    ] {
        let summaries = causes.chars().zip(1..).map(|(letter, number)| {
            let secret = ReleaseCause::Secret { name: "db".into() };
            let cause = if letter == 's' { secret } else { ReleaseCause::Apply };
            ReleaseSummary { number, cause, ..release("").summary }
        });
        let mut summaries: Vec<_> = summaries.collect();
        summaries.reverse();
        assert_eq!(default_target("shop", &summaries).ok(), expected, "{causes}");
    }
}

#[test]
fn applies_restored_programs_and_reports_changed_ones() {
    let target = release("");
    let AppFingerprints { builds, sources } = fingerprints("2", "2");
    let current = ReleaseManifest::from(&AppRecord { builds, sources, ..record("") });
    let warns = |on_disk: Option<&AppFingerprints>| {
        not_restored(&target, &current, &bindings(1), on_disk)[0].contains("builds of web")
    };
    for (build, file, applied, is_changed) in
        [("1", "1", (1, 1), false), ("3", "1", (0, 1), true), ("1", "3", (1, 0), true)]
    {
        let on_disk = fingerprints(build, file);
        let actual = fingerprints_to_apply(&target.manifest, &current, &on_disk);
        assert_eq!((actual.builds.len(), actual.sources.len()), applied);
        assert_eq!(warns(Some(&on_disk)), is_changed);
    }
    assert!(warns(None) && warns(Some(&AppFingerprints::default())));
}

#[test]
fn names_what_is_not_restored() {
    let subjects = |target: Release, version| {
        let lines = not_restored(&target, &target.manifest, &bindings(version), None);
        lines.iter().map(|line| line.split(':').next().unwrap()).collect::<Vec<_>>().join("; ")
    };
    assert_eq!(subjects(release(""), 1), "data; the file /srv/app.toml");
    let mut relocated = release("");
    relocated.manifest.app.path = format!("{}/shop.toml", synod_spec::PROJECT_DIR).into();
    assert_eq!(subjects(relocated, 1), "data; your manifest");
    assert_eq!(
        subjects(release("env.A = '${env.A}'"), 2),
        "the shell variables and env files of web; configuration main of app base; secret db; \
         data; the file /srv/app.toml"
    );
}

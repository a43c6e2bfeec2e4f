//! Compatibility with the stored values and REST bodies in `testdata/released`.

use std::collections::BTreeMap;
use std::fs;
use std::future::pending;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_jobs::format::StoredValue;
use synod_jobs::keys::{self, ObjectKey};
use synod_jobs::{
    AppOverview, AppRecord, AppStatus, ApplyParams, ApplyPlan, ControlLoop, ControlLoopOptions,
    PlanChange, Sources,
};
use synod_manifest::ManifestOptions;
use synod_placement::{Instance, InstanceStatus, Job, Node};
use synod_spec::UpdateOrder;
use synod_store::{Bytes, KeyValue, Revision};
use tokio::time::Instant;

use crate::cluster::{JobsCluster, app, literal, service};

fn read_golden(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../testdata/released").join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the recorded request body and response body.
fn recorded_exchange(request: &str) -> (String, String) {
    let text = read_golden("rest.txt");
    let mut lines = text.lines().skip_while(|line| *line != request).skip(1);
    let body = lines.next().unwrap().strip_prefix("> ").unwrap();
    (body.to_owned(), lines.next().unwrap().strip_prefix("< ").unwrap().to_owned())
}

/// Returns the manifest as it was last applied.
fn shop() -> ApplyParams {
    let text = read_golden("shop.toml").replace("mark = \"one\"", "mark = \"two\"");
    let path = Path::new("/srv/shop/shop.toml");
    let app = synod_manifest::parse(&text, path, &ManifestOptions::default()).unwrap();
    let (body, _) = recorded_exchange("POST /v1/apply 200");
    let body: serde_json::Value = serde_json::from_str(&body).unwrap();
    let builds = serde_json::from_value(body["builds"].clone()).unwrap();
    let (sources, orphan_after_ms) = (BTreeMap::new(), None);
    ApplyParams {
        app,
        builds,
        sources,
        orphan_after_ms,
        force: false,
        on_save: false,
        skip_canary: false,
    }
}

fn check_value<T: StoredValue>(key: &str, value: &str) {
    let kv = KeyValue {
        key: Bytes::from(key.as_bytes()),
        value: Bytes::from(value.as_bytes()),
        create_revision: Revision::new(1),
        mod_revision: Revision::new(1),
        version: 1,
        lease: None,
    };
    let read: T = keys::decode(&kv).unwrap();
    assert_eq!(keys::encode(key, &read).unwrap().to_text_lossy(), value);
}

#[test]
fn stored_values_round_trip() {
    let mut count = 0;
    for line in (read_golden("store.txt") + &read_golden("0.2.0/store.txt")).lines() {
        let (key, value) = line.split_once(' ').unwrap();
        match ObjectKey::parse(key.as_bytes()) {
            Some(ObjectKey::App { .. }) => check_value::<AppRecord>(key, value),
            Some(ObjectKey::Instance { .. }) => check_value::<Instance>(key, value),
            Some(ObjectKey::Job { .. }) => check_value::<Job>(key, value),
            Some(ObjectKey::Node { .. }) => check_value::<Node>(key, value),
            Some(ObjectKey::Status { .. }) => check_value::<InstanceStatus>(key, value),
            Some(ObjectKey::External { .. } | ObjectKey::Rollout { .. }) | None => continue,
        }
        count += 1;
    }
    assert!(count > 60, "{count}");
}

fn check_response<T: Serialize + DeserializeOwned>(request: &str) {
    let (_, response) = recorded_exchange(request);
    let read: T = serde_json::from_str(&response).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), response);
}

#[test]
fn rest_bodies_round_trip() {
    check_response::<AppStatus>("GET /v1/apps/shop 200");
    check_response::<AppStatus>("GET /v1/apps/shop/watch 200");
    check_response::<Vec<AppOverview>>("GET /v1/apps 200");
    check_response::<ApplyPlan>("POST /v1/apply 200");
    check_response::<ApplyPlan>("POST /v1/plan 200");
    // A 0.1.0 daemon must accept the body that this build sends.
    assert_eq!(serde_json::to_string(&shop()).unwrap(), recorded_exchange("POST /v1/apply 200").0);
}

/// Job versions must match the stored ones, and recording source files for the first time must
/// restart nothing.
#[tokio::test(start_paused = true)]
async fn upgrade_restarts_nothing() {
    let cluster = JobsCluster::new();
    for line in read_golden("running.txt").lines().filter(|line| !line.starts_with("loops/")) {
        let (key, value) = line.split_once(' ').unwrap();
        cluster.put(key, value).await;
    }
    let before = cluster.dump("instances/").await;
    // Set the clock to a minute after the data was recorded.
    let started = Instant::now();
    let now_ms = move || 1_797_637_680_000 + u64::try_from(started.elapsed().as_millis()).unwrap();
    let control = ControlLoop::new(cluster.store.clone(), ControlLoopOptions::new("new", now_ms));
    let _control = tokio::spawn(control.run(Box::pin(pending())));
    let mut shop = shop();
    let files = BTreeMap::from([("api.py".to_owned(), "print".to_owned())]);
    let sources = Sources { files, ..Sources::default() };
    shop.sources = shop.app.services.keys().map(|name| (name.clone(), sources.clone())).collect();
    let plan = cluster.jobs.apply(&shop).await.unwrap();
    // `up` starts stopped services and retries failed ones.
    let changed = plan.rows.iter().filter(|row| row.change != PlanChange::Unchanged);
    let changed: Vec<_> = changed.map(|row| row.name.as_str()).collect();
    assert_eq!(changed, ["flaky", "late", "missing"], "{plan}");
    assert_eq!(plan.service("late").unwrap().change, PlanChange::Start { fields: Vec::new() });
    cluster
        .wait_until("shop", |status| {
            status
                .services
                .iter()
                .any(|service| service.name == "late" && !service.instances.is_empty())
        })
        .await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let is_other = |(key, _): &(String, String)| {
        !changed.iter().any(|name| key.contains(&format!("/{name}-")))
    };
    let mut after = cluster.dump("instances/").await;
    after.retain(is_other);
    assert_eq!(after.len(), 4, "{after:?}");
    assert_eq!(after, before.into_iter().filter(is_other).collect::<Vec<_>>());
    assert!(cluster.jobs.plan(&shop).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn rejects_newer_format_with_hint() {
    let cluster = JobsCluster::new();
    cluster.jobs.apply(&app("shop", [service("web")])).await.unwrap();
    let (key, value) = cluster.dump("jobs/shop/web").await.remove(0);
    let newer = format!(r#"{{"format":999,"value":{value}}}"#);
    cluster.put(&key, &newer).await;
    let error = cluster.jobs.restart("shop", None).await.unwrap_err().to_string();
    assert!(error.contains("format 999") && error.contains("use the newer one"), "{error}");
    assert_eq!(cluster.dump(&key).await, [(key, newer)], "the value must not be overwritten");
}

/// Release 0.1.0 ignores unknown fields, and would start a new instance while the old one still
/// uses the files. It must therefore be unable to read such a job.
#[tokio::test(start_paused = true)]
async fn first_release_cannot_read_format_2() {
    let cluster = JobsCluster::new();
    let mut database = service("db");
    database.data = Some(literal("/srv/db"));
    database.update_order = Some(UpdateOrder::StopFirst);
    let request = app("shop", [database.clone()]);
    cluster.jobs.apply(&request).await.unwrap();
    assert!(cluster.jobs.plan(&request).await.unwrap().is_empty(), "the stored app round-trips");
    for key in ["apps/shop", "jobs/shop/db"] {
        let (_, value) = cluster.dump(key).await.remove(0);
        let value: serde_json::Value = serde_json::from_str(&value).unwrap();
        assert_eq!(value["format"], 2, "{key}");
        assert!(value["app"].is_null(), "{key} must lack a field that 0.1.0 requires");
    }
    assert_eq!(serde_json::to_value(&request).unwrap()["format"], 2, "0.1.0 rejects this field");
    database.data = None;
    database.update_order = None;
    cluster.jobs.apply(&app("shop", [database])).await.unwrap();
    assert!(cluster.dump("jobs/shop/db").await[0].1.starts_with(r#"{"app":"shop","#));
}

/// Release 0.2.0 would ignore the field, so it must refuse the app.
#[tokio::test(start_paused = true)]
async fn closing_stdin_restarts_and_needs_format_3() {
    let cluster = JobsCluster::new();
    let mut web = service("web");
    cluster.jobs.apply(&app("shop", [web.clone()])).await.unwrap();
    web.close_stdin = true;
    let request = app("shop", [web]);
    let plan = cluster.jobs.apply(&request).await.unwrap();
    let update = synod_jobs::PlanChange::Update { fields: vec!["stdin".into()], restarts: true };
    assert_eq!(plan.service("web").unwrap().change, update);
    assert!(cluster.jobs.plan(&request).await.unwrap().is_empty());
    assert_eq!(serde_json::to_value(&request).unwrap()["format"], 3);
}

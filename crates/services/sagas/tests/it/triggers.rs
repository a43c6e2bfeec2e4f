//! The trigger backlog and running sagas, under manifest changes, a full keyspace and retention.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synod_controller::{FIRST_FORMAT, encode, list};
use synod_events::{AppKeyspaces, CloudEvent, last_position};
use synod_keyspace::{Command, RequestOrigin};
use synod_sagas::DecisionRequest;
use synod_store::{Append, DeleteRange, KeyRange, KeyspaceId, Op, Position, Put, Store, Txn};
use tokio::time::sleep;

use crate::test_app::{CHECKOUT, SagaTestApp};

const BILL: &str =
    "[saga.bill]\non = 'placed'\nsteps = [{ name = 'pay', call = 'payment:/old' }]\n";

const NESTED: &str = "[events]\nkeep_count = 1\n\
    [saga.pay]\nsteps = [{ name = 'pay', call = 'payment:/charges', undo = 'payment:/refunds' }]\n\
    [saga.bill]\nsteps = [{ name = 'pay', saga = 'pay' }]\n\
    [saga.order]\nsteps = [{ name = 'bill', saga = 'bill' }, { name = 'boss', approval = 'Ok?' }]";

/// The app's keyspace, which stays usable while no daemon runs.
struct AppStorage {
    store: Arc<dyn Store>,
    keyspace: KeyspaceId,
}

impl AppStorage {
    async fn new(app: &SagaTestApp) -> Self {
        Self { store: Arc::clone(&app.store), keyspace: app.keyspace().await }
    }

    async fn apply(&self, command: Command) {
        self.store.apply_once(RequestOrigin::default(), command).await.unwrap();
    }

    async fn write(&self, op: Op) {
        self.store.txn(Txn::new(vec![op])).await.unwrap();
    }

    async fn delete(&self, prefix: &str) {
        self.write(Op::Delete(DeleteRange::new(self.keyspace, KeyRange::prefix(prefix)))).await;
    }

    async fn publish(&self, count: usize) {
        for _ in 0..count {
            let id = last_position(&*self.store, self.keyspace).await.unwrap().to_string();
            let record = CloudEvent::new(&id, "/test", "placed").unwrap().to_record();
            self.write(Op::Append(Append::new(self.keyspace, "/test", vec![record]))).await;
        }
    }

    async fn retention_hold(&self) -> Option<String> {
        let range = [KeyRange::key("retention-holds/triggers")];
        let found = list(&*self.store, self.keyspace, &range).await.unwrap();
        found.kvs.first().map(|kv| kv.value.to_text_lossy())
    }

    /// Lowers the store's quota to the present size, as if 0.2.0 had filled the keyspace.
    async fn exhaust_quota(&self) {
        let quota_bytes = Some(self.store.stats(self.keyspace).await.unwrap().live_bytes);
        self.apply(Command::SetBudgets { keyspace: self.keyspace, quota_bytes, history: None })
            .await;
    }
}

/// Responds to all calls until none comes. Returns `SAGA PATH` for each, and checks that none is repeated.
async fn serve_all(app: &mut SagaTestApp) -> BTreeSet<String> {
    let mut calls = BTreeSet::new();
    while let Some(call) = app.try_next_request().await {
        assert!(calls.insert(format!("{} {}", call.header("synod-saga"), call.to.path)));
        call.respond(200, "");
    }
    calls
}

/// Returns the `SAGA PATH` labels of the calls that the original [`BILL`] definition makes for the
/// events at `positions`.
fn old_calls(positions: impl Iterator<Item = u64>) -> BTreeSet<String> {
    positions.map(|position| format!("bill.~{position} /old")).collect()
}

#[tokio::test(start_paused = true)]
async fn backlog_uses_old_definition_after_manifest_change() {
    let new = BILL.replace("/old", "/new");
    for (manifest, later) in [
        (new.replace("bill", "billing"), Some("billing")),
        (new.replace("placed", "paid"), None),
        (String::new(), None),
    ] {
        let app = SagaTestApp::new(BILL).await;
        app.wait_for_triggers().await;
        let (storage, sagas) = (AppStorage::new(&app).await, app.sagas.clone());
        let stopped = app.crash().await;
        storage.publish(150).await;
        let backlog = sagas.backlog(storage.keyspace).await.unwrap();
        assert_eq!((backlog.events["bill"], backlog.is_partial), (150, false));
        let mut app = SagaTestApp::restart(stopped, &manifest).await;
        app.sagas.sync_triggers("shop", storage.keyspace).await.unwrap();
        storage.publish(1).await;
        let mut expected = old_calls(1..=150);
        expected.extend(later.map(|name| format!("{name}.~151 /new")));
        assert_eq!(serve_all(&mut app).await, expected);
        assert_eq!(storage.retention_hold().await.is_none(), manifest.is_empty());
        SagaTestApp::restart(app.crash().await, &manifest).await.assert_idle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn backlog_starts_many_sagas_per_commit() {
    let manifest = BILL.replace("call = 'payment:/old'", "approval = 'Ok?'");
    let app = SagaTestApp::new(&manifest).await;
    app.wait_for_triggers().await;
    let storage = AppStorage::new(&app).await;
    let stopped = app.crash().await;
    storage.publish(300).await;
    let app = SagaTestApp::restart(stopped, &manifest).await;
    app.wait_until_started("bill.~300").await;
    let found = list(&*app.store, storage.keyspace, &[KeyRange::prefix("sagas/")]).await.unwrap();
    let commits: BTreeSet<_> = found.kvs.iter().map(|kv| kv.create_revision).collect();
    assert_eq!((found.kvs.len(), commits.len()), (300, 3));
}

#[tokio::test(start_paused = true)]
async fn stale_legacy_checkpoint_starts_nothing_twice() {
    let mut app = SagaTestApp::new(BILL).await;
    app.wait_for_triggers().await;
    let storage = AppStorage::new(&app).await;
    storage.publish(2).await;
    assert_eq!(serve_all(&mut app).await, old_calls(1..=2));
    let stopped = app.crash().await;
    let old = json!({ "to": 0, "from": { "bill": 0 }, "on": { "bill": "placed" } });
    let put = Put::new(storage.keyspace, "sagas-heard", encode(FIRST_FORMAT, &old).unwrap());
    storage.write(Op::Put(put)).await;
    storage.publish(2).await;
    assert_eq!(serve_all(&mut SagaTestApp::restart(stopped, BILL).await).await, old_calls(5..=6));
}

#[tokio::test(start_paused = true)]
async fn starts_wait_for_space_and_hold_events() {
    let mut app = SagaTestApp::new(BILL).await;
    app.wait_for_triggers().await;
    let storage = AppStorage::new(&app).await;
    let free = AppKeyspaces::free_bytes(&*app.store, storage.keyspace).await.unwrap();
    storage.write(Op::Put(Put::new(storage.keyspace, "filler", vec![0_u8; free as usize]))).await;
    storage.publish(3).await;
    for _ in 0..2 {
        app.assert_idle().await;
        app = SagaTestApp::restart(app.crash().await, &BILL.replace("bill", "billing")).await;
    }
    assert!(app.sagas.counts(storage.keyspace).await.unwrap().are_starts_paused);
    assert_eq!(storage.retention_hold().await.as_deref(), Some("0"));
    storage.delete("filler").await;
    assert_eq!(serve_all(&mut app).await, old_calls(1..=3));
    assert!(!app.sagas.counts(storage.keyspace).await.unwrap().are_starts_paused);
    assert_eq!(
        storage.retention_hold().await.as_deref(),
        Some("6"),
        "the hold also advances past the end events"
    );
}

#[tokio::test(start_paused = true)]
async fn sagas_finish_and_are_undone_in_a_full_keyspace() {
    for (decision, undos, state) in [
        (DecisionRequest::Approve { step: None, response: None }, &[][..], "done"),
        (DecisionRequest::Refuse { step: None, reason: None }, &["/refunds"], "undone"),
        (DecisionRequest::Undo, &["/refunds"], "undone"),
        (DecisionRequest::GiveUp, &[], "given-up"),
    ] {
        let mut app = SagaTestApp::new(NESTED).await;
        let storage = AppStorage::new(&app).await;
        let id = app.start("order", "1", json!(1)).await.unwrap();
        storage.exhaust_quota().await;
        app.serve(&["/charges"]).await;
        app.assert_idle().await;
        storage.exhaust_quota().await;
        app.decide(&id, decision).await.unwrap();
        app.serve(undos).await;
        assert_eq!(app.wait_for_end(&id).await["state"], state);
    }
}

#[tokio::test(start_paused = true)]
async fn undoes_nested_sagas_after_retention() {
    for is_upgraded in [false, true] {
        let mut app = SagaTestApp::new(NESTED).await;
        let storage = AppStorage::new(&app).await;
        let id = app.start("order", "1", json!(1)).await.unwrap();
        app.serve(&["/charges"]).await;
        app.assert_idle().await;
        if is_upgraded {
            storage.delete("nested-ends/").await;
            app = SagaTestApp::restart(app.crash().await, NESTED).await;
            app.assert_idle().await;
        }
        storage.publish(1).await;
        let (keyspace, from, below) = (storage.keyspace, Position::ZERO, Position::new(3));
        storage.apply(Command::DropRecords { keyspace, from, below, bytes: 0 }).await;
        app.decide(&id, DecisionRequest::Undo).await.unwrap();
        app.serve(&["/refunds"]).await;
        assert_eq!(app.wait_for_end(&id).await["state"], "undone");
        assert!(!app.keys().await.iter().any(|key| key.starts_with("nested-ends/")));
    }
}

#[tokio::test(start_paused = true)]
async fn ignores_end_events_published_by_clients() {
    let mut app = SagaTestApp::new(CHECKOUT).await;
    let id = app.start("checkout", "1", json!(1)).await.unwrap();
    app.publish("synod.saga.done", &id, json!({})).await;
    app.serve(&["/reservations", "/charges", "/parcels"]).await;
    app.wait_for_end(&id).await;
    app.publish("synod.saga.undone", &id, json!({ "id": id, "state": "undone" })).await;
    app.publish("synod.saga.done", "checkout.2", json!({})).await;
    assert_eq!(app.list(None).await, ["checkout.1 done"]);
    assert_eq!(app.show(&id).await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn needed_services_include_nested_undos() {
    let mut app = SagaTestApp::new(NESTED).await;
    let keyspace = app.keyspace().await;
    app.start("order", "1", json!(1)).await.unwrap();
    app.serve(&["/charges"]).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(app.sagas.counts(keyspace).await.unwrap().running, 1);
    let running = app.sagas.running(keyspace).await.unwrap();
    assert_eq!(running[0].services, BTreeSet::from(["payment".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn progress_is_written_without_the_definitions() {
    let mut app = SagaTestApp::new(BILL).await;
    app.assert_idle().await;
    let storage = AppStorage::new(&app).await;
    let read = async || {
        list(&*storage.store, storage.keyspace, &[KeyRange::prefix("sagas-")]).await.unwrap().kvs
    };
    let before = read().await;
    storage.publish(1).await;
    app.serve(&["/old"]).await;
    let written: Vec<_> = read().await.into_iter().filter(|kv| !before.contains(kv)).collect();
    assert_eq!(written.len(), 1);
    assert!(!written[0].value.to_text_lossy().contains("/old"));
}

//! The trigger backlog and running sagas, under manifest changes, a full keyspace and retention.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synod_controller::{FIRST_FORMAT, encode, list};
use synod_events::{AppKeyspaces, CloudEvent, last_position};
use synod_keyspace::{Command, RequestOrigin};
use synod_sagas::Decision;
use synod_store::{Append, DeleteRange, KeyRange, KeyspaceId, Op, Position, Put, Store, Txn};
use tokio::time::sleep;

use crate::world::{CHECKOUT, World};

const BILL: &str =
    "[saga.bill]\non = 'placed'\nsteps = [{ name = 'pay', call = 'payment:/old' }]\n";

const NESTED: &str = "[events]\nkeep_count = 1\n\
    [saga.pay]\nsteps = [{ name = 'pay', call = 'payment:/charges', undo = 'payment:/refunds' }]\n\
    [saga.bill]\nsteps = [{ name = 'pay', saga = 'pay' }]\n\
    [saga.order]\nsteps = [{ name = 'bill', saga = 'bill' }, { name = 'boss', approval = 'Ok?' }]";

/// The app's keyspace, which stays usable while no daemon runs.
struct Storage {
    store: Arc<dyn Store>,
    keyspace: KeyspaceId,
}

impl Storage {
    async fn of(world: &World) -> Self {
        Self { store: Arc::clone(&world.store), keyspace: world.keyspace().await }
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

    async fn hold(&self) -> Option<String> {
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
async fn calls(world: &mut World) -> BTreeSet<String> {
    let mut calls = BTreeSet::new();
    while let Some(call) = world.soon().await {
        assert!(calls.insert(format!("{} {}", call.header("synod-saga"), call.to.path)));
        call.answer(200, "");
    }
    calls
}

fn old_calls(positions: impl Iterator<Item = u64>) -> BTreeSet<String> {
    positions.map(|position| format!("bill.~{position} /old")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_backlog_starts_its_old_saga_once_after_a_rename_a_removal_or_a_new_type() {
    let new = BILL.replace("/old", "/new");
    for (lines, later) in [
        (new.replace("bill", "billing"), Some("billing")),
        (new.replace("placed", "paid"), None),
        (String::new(), None),
    ] {
        let world = World::new(BILL).await;
        world.is_heard().await;
        let (storage, sagas) = (Storage::of(&world).await, world.sagas.clone());
        let rest = world.crash().await;
        storage.publish(150).await;
        let backlog = sagas.backlog(storage.keyspace).await.unwrap();
        assert_eq!((backlog.events["bill"], backlog.is_partial), (150, false));
        let mut world = World::over(rest, &lines).await;
        world.sagas.sync_triggers("shop", storage.keyspace).await.unwrap();
        storage.publish(1).await;
        let mut expected = old_calls(1..=150);
        expected.extend(later.map(|name| format!("{name}.~151 /new")));
        assert_eq!(calls(&mut world).await, expected);
        assert_eq!(storage.hold().await.is_none(), lines.is_empty());
        World::over(world.crash().await, &lines).await.is_quiet().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_starts_many_sagas_per_commit() {
    let lines = BILL.replace("call = 'payment:/old'", "approval = 'Ok?'");
    let world = World::new(&lines).await;
    world.is_heard().await;
    let storage = Storage::of(&world).await;
    let rest = world.crash().await;
    storage.publish(300).await;
    let world = World::over(rest, &lines).await;
    world.is_there("bill.~300").await;
    let found = list(&*world.store, storage.keyspace, &[KeyRange::prefix("sagas/")]).await.unwrap();
    let commits: BTreeSet<_> = found.kvs.iter().map(|kv| kv.create_revision).collect();
    assert_eq!((found.kvs.len(), commits.len()), (300, 3));
}

#[tokio::test(start_paused = true)]
async fn an_outdated_checkpoint_of_the_previous_release_starts_nothing_twice() {
    let mut world = World::new(BILL).await;
    world.is_heard().await;
    let storage = Storage::of(&world).await;
    storage.publish(2).await;
    assert_eq!(calls(&mut world).await, old_calls(1..=2));
    let rest = world.crash().await;
    let old = json!({ "to": 0, "from": { "bill": 0 }, "on": { "bill": "placed" } });
    let put = Put::new(storage.keyspace, "sagas-heard", encode(FIRST_FORMAT, &old).unwrap());
    storage.write(Op::Put(put)).await;
    storage.publish(2).await;
    assert_eq!(calls(&mut World::over(rest, BILL).await).await, old_calls(5..=6));
}

#[tokio::test(start_paused = true)]
async fn starts_wait_for_space_across_restarts_and_hold_their_events() {
    let mut world = World::new(BILL).await;
    world.is_heard().await;
    let storage = Storage::of(&world).await;
    let free = AppKeyspaces::free_bytes(&*world.store, storage.keyspace).await.unwrap();
    storage.write(Op::Put(Put::new(storage.keyspace, "filler", vec![0_u8; free as usize]))).await;
    storage.publish(3).await;
    for _ in 0..2 {
        world.is_quiet().await;
        world = World::over(world.crash().await, &BILL.replace("bill", "billing")).await;
    }
    assert!(world.sagas.counts(storage.keyspace).await.unwrap().are_starts_paused);
    assert_eq!(storage.hold().await.as_deref(), Some("0"));
    storage.delete("filler").await;
    assert_eq!(calls(&mut world).await, old_calls(1..=3));
    assert!(!world.sagas.counts(storage.keyspace).await.unwrap().are_starts_paused);
    assert_eq!(storage.hold().await.as_deref(), Some("6"), "it passes the end events too");
}

#[tokio::test(start_paused = true)]
async fn sagas_finish_and_are_undone_in_a_full_keyspace() {
    for (decision, undos, state) in [
        (Decision::Approve { step: None, answer: None }, &[][..], "done"),
        (Decision::Refuse { step: None, reason: None }, &["/refunds"], "undone"),
        (Decision::Undo, &["/refunds"], "undone"),
        (Decision::GiveUp, &[], "given-up"),
    ] {
        let mut world = World::new(NESTED).await;
        let storage = Storage::of(&world).await;
        let id = world.begin("order", "1", json!(1)).await.unwrap();
        storage.exhaust_quota().await;
        world.serve(&["/charges"]).await;
        world.is_quiet().await;
        storage.exhaust_quota().await;
        world.decide(&id, decision).await.unwrap();
        world.serve(undos).await;
        assert_eq!(world.end(&id).await["state"], state);
    }
}

#[tokio::test(start_paused = true)]
async fn nested_sagas_are_undone_after_retention_removed_their_ends() {
    for is_upgraded in [false, true] {
        let mut world = World::new(NESTED).await;
        let storage = Storage::of(&world).await;
        let id = world.begin("order", "1", json!(1)).await.unwrap();
        world.serve(&["/charges"]).await;
        world.is_quiet().await;
        if is_upgraded {
            storage.delete("nested-ends/").await;
            world = World::over(world.crash().await, NESTED).await;
            world.is_quiet().await;
        }
        storage.publish(1).await;
        let (keyspace, from, below) = (storage.keyspace, Position::ZERO, Position::new(3));
        storage.apply(Command::DropRecords { keyspace, from, below, bytes: 0 }).await;
        world.decide(&id, Decision::Undo).await.unwrap();
        world.serve(&["/refunds"]).await;
        assert_eq!(world.end(&id).await["state"], "undone");
        assert!(!world.keys().await.iter().any(|key| key.starts_with("nested-ends/")));
    }
}

#[tokio::test(start_paused = true)]
async fn end_events_that_clients_publish_are_not_listed_and_end_no_saga() {
    let mut world = World::new(CHECKOUT).await;
    let id = world.begin("checkout", "1", json!(1)).await.unwrap();
    world.publish("synod.saga.done", &id, json!({})).await;
    world.serve(&["/reservations", "/charges", "/parcels"]).await;
    world.end(&id).await;
    world.publish("synod.saga.undone", &id, json!({ "id": id, "state": "undone" })).await;
    world.publish("synod.saga.done", "checkout.2", json!({})).await;
    assert_eq!(world.list(None).await, ["checkout.1 done"]);
    assert_eq!(world.show(&id).await["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn a_running_saga_needs_the_services_that_would_undo_its_nested_sagas() {
    let mut world = World::new(NESTED).await;
    let keyspace = world.keyspace().await;
    world.begin("order", "1", json!(1)).await.unwrap();
    world.serve(&["/charges"]).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(world.sagas.counts(keyspace).await.unwrap().running, 1);
    let running = world.sagas.running(keyspace).await.unwrap();
    assert_eq!(running[0].services, BTreeSet::from(["payment".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn progress_is_written_without_the_definitions() {
    let mut world = World::new(BILL).await;
    world.is_quiet().await;
    let storage = Storage::of(&world).await;
    let read = async || {
        list(&*storage.store, storage.keyspace, &[KeyRange::prefix("sagas-")]).await.unwrap().kvs
    };
    let before = read().await;
    storage.publish(1).await;
    world.serve(&["/old"]).await;
    let written: Vec<_> = read().await.into_iter().filter(|kv| !before.contains(kv)).collect();
    assert_eq!(written.len(), 1);
    assert!(!written[0].value.to_text_lossy().contains("/old"));
}

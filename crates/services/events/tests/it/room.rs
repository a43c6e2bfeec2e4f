//! An app that is full.

use synod_events::{Goal, Keyspaces};
use synod_keyspace::Error as Refused;
use synod_store::{Bytes, DeleteRange, Error, KeyRange, Op, Position, Put, Txn};

use crate::world::{World, answer};

#[tokio::test(start_paused = true)]
async fn an_app_whose_keys_fill_it_still_delivers_each_event_once() {
    let lines = "[subscription.a]\non = '*'\nto = 'mail'\n";
    let mut world = World::new(lines).await;
    let keyspace = world.keyspace().await;
    let keyspaces = Keyspaces::new(world.store.clone());
    let value = Bytes::from(vec![7; 4 << 20]);
    let mut count = 0;
    let full = loop {
        let put = [Op::Put(Put::new(keyspace, format!("keys/{count}"), value.clone()))];
        if let Err(full) = keyspaces.admit(keyspace, &put).await {
            break full;
        }
        world.store.txn(Txn::new(put.into())).await.unwrap();
        count += 1;
    };
    assert!(matches!(full, Error::Rejected(Refused::QuotaExceeded { .. })), "{full}");
    assert!(count > 50, "{count}");
    // Also dead letters leave room for positions.
    let more = Put::new(keyspace, "keys/more", value);
    world.store.txn(Txn::new(vec![Op::Put(more)])).await.unwrap();
    world.publish("order", "1").await;
    world.publish("order", "2").await;
    assert_eq!(world.take(1).await, ["a order/1 1"]);
    world.next().await.reply(answer(422));
    world.is_quiet().await;
    let subscriptions = world.subscriptions.clone();
    let dead = async || subscriptions.dead("shop", "a", Position::ZERO, 9).await.unwrap().len();
    let waits = subscriptions.list(&world.app).await.unwrap().remove(0).waits.unwrap();
    assert!(waits.contains("no room for its dead letters"), "{waits}");
    assert_eq!(dead().await, 0);
    // Whoever goes on elsewhere keeps them, too.
    let spec = &world.app.subscriptions["a"];
    subscriptions.go_to("shop", spec, Goal::End).await.unwrap();
    world.is_quiet().await;
    let range = KeyRange::Span("keys/0".into(), "keys/2".into());
    let delete = Op::Delete(DeleteRange::new(keyspace, range));
    world.store.txn(Txn::new(vec![delete])).await.unwrap();
    world.is_quiet().await;
    assert_eq!(dead().await, 1);
    let put = [Op::Put(Put::new(keyspace, "keys/0", "small"))];
    keyspaces.admit(keyspace, &put).await.expect("there is room again");
    let mut world = World::over(world.end().await, lines).await;
    world.is_quiet().await;
}

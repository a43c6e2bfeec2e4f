//! An app whose keyspace is full.

use synod_events::{AppKeyspaces, SeekTarget};
use synod_keyspace::Error as KeyspaceError;
use synod_store::{Bytes, DeleteRange, Error, KeyRange, Op, Position, Put, Txn};

use crate::harness::{EventsHarness, http_status};

#[tokio::test(start_paused = true)]
async fn full_app_still_delivers_each_event_once() {
    let manifest = "[subscription.a]\non = '*'\nto = 'mail'\n";
    let mut harness = EventsHarness::new(manifest).await;
    let keyspace = harness.keyspace().await;
    let keyspaces = AppKeyspaces::new(harness.store.clone());
    let value = Bytes::from(vec![7; 4 << 20]);
    let mut count = 0;
    let full = loop {
        let put = [Op::Put(Put::new(keyspace, format!("keys/{count}"), value.clone()))];
        if let Err(full) = keyspaces.admit(keyspace, &put).await {
            break full;
        }
        harness.store.txn(Txn::new(put.into())).await.unwrap();
        count += 1;
    };
    assert!(matches!(full, Error::Rejected(KeyspaceError::QuotaExceeded { .. })), "{full}");
    assert!(count > 50, "{count}");
    // Dead letters must not use the space that is reserved for checkpoints.
    let more = Put::new(keyspace, "keys/more", value);
    harness.store.txn(Txn::new(vec![Op::Put(more)])).await.unwrap();
    harness.publish("order", "1").await;
    harness.publish("order", "2").await;
    assert_eq!(harness.accept(1).await, ["a order/1 1"]);
    harness.next_push().await.reply(http_status(422));
    harness.assert_idle().await;
    let subscriptions = harness.subscriptions.clone();
    let dead =
        async || subscriptions.dead_letters("shop", "a", Position::ZERO, 9).await.unwrap().len();
    let reason = subscriptions.list(&harness.app).await.unwrap().remove(0).wait_reason.unwrap();
    assert!(reason.contains("no space for dead letters"), "{reason}");
    assert_eq!(dead().await, 0);
    // A seek keeps the unsaved dead letters.
    let spec = &harness.app.subscriptions["a"];
    subscriptions.seek("shop", spec, SeekTarget::End).await.unwrap();
    harness.assert_idle().await;
    let range = KeyRange::Span("keys/0".into(), "keys/2".into());
    let delete = Op::Delete(DeleteRange::new(keyspace, range));
    harness.store.txn(Txn::new(vec![delete])).await.unwrap();
    harness.assert_idle().await;
    assert_eq!(dead().await, 1);
    let put = [Op::Put(Put::new(keyspace, "keys/0", "small"))];
    keyspaces.admit(keyspace, &put).await.expect("space was freed");
    let mut harness = EventsHarness::restart(harness.stop().await, manifest).await;
    harness.assert_idle().await;
}

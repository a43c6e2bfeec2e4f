//! Tests of ordering and merging in the outbox.

use std::iter::from_fn;
use std::sync::Arc;

use futures_util::FutureExt;
use synod_etcd_proto::etcdserverpb::WatchResponse;
use synod_store::{Event, KeyValue, LogIndex, Revision};

use super::outbox::{OutboxItem, WatchOutbox};
use super::shared_event::SharedEvent;

fn event_at(revision: u64) -> Arc<SharedEvent> {
    let kv = KeyValue {
        key: "key".into(),
        value: vec![0; 10_000].into(),
        create_revision: Revision::new(1),
        mod_revision: Revision::new(revision),
        version: revision,
        lease: None,
    };
    let event = Event { index: LogIndex::new(revision), kv: Arc::new(kv), prev: None };
    Arc::new(SharedEvent::new(Arc::new(event)))
}

#[test]
fn merges_consecutive_events_of_one_watcher() {
    let outbox = WatchOutbox::default();
    let send = |watcher, revision| {
        outbox.send_events(watcher, vec![event_at(revision)], Revision::new(revision));
    };
    send(1, 2);
    send(1, 3);
    send(2, 3);
    outbox.send_control(WatchResponse::default(), Revision::new(3));
    (4..=10).for_each(|revision| send(2, revision));
    let received = from_fn(|| outbox.next().now_or_never()).map(|(item, _)| match item {
        OutboxItem::Events { watcher, events, revision } => {
            let revisions =
                events.iter().map(|shared_event| shared_event.event.kv.mod_revision.get());
            (watcher, revisions.collect(), revision.get())
        }
        _ => (0, vec![], 0),
    });
    let expected = [
        (1, vec![2, 3], 3),
        (2, vec![3], 3),
        (0, vec![], 0),
        // No more fit into one response.
        (2, vec![4, 5, 6, 7, 8, 9], 9),
        (2, vec![10], 10),
    ];
    assert_eq!(received.collect::<Vec<_>>(), expected);
}

//! What waits for a client is told in order, and not one by one.

use std::iter::from_fn;
use std::sync::Arc;

use futures_util::FutureExt;
use synod_etcd_proto::etcdserverpb::WatchResponse;
use synod_store::{Event, KeyValue, LogIndex, Revision};

use super::change::Change;
use super::outbox::{Outbox, Parcel};

fn change(revision: u64) -> Arc<Change> {
    let kv = KeyValue {
        key: "key".into(),
        value: vec![0; 10_000].into(),
        create_revision: Revision::new(1),
        mod_revision: Revision::new(revision),
        version: revision,
        lease: None,
    };
    let event = Event { index: LogIndex::new(revision), kv: Arc::new(kv), prev: None };
    Arc::new(Change::new(Arc::new(event)))
}

#[test]
fn events_of_one_watcher_that_have_gathered_are_told_together_and_in_order() {
    let outbox = Outbox::default();
    let send = |watcher, revision| {
        outbox.send(watcher, vec![change(revision)], Revision::new(revision));
    };
    send(1, 2);
    send(1, 3);
    send(2, 3);
    outbox.say(WatchResponse::default(), Revision::new(3));
    (4..=10).for_each(|revision| send(2, revision));
    let told = from_fn(|| outbox.next().now_or_never()).map(|(parcel, _)| match parcel {
        Parcel::Changes { watcher, changes, revision } => {
            let revisions = changes.iter().map(|change| change.event.kv.mod_revision.get());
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
    assert_eq!(told.collect::<Vec<_>>(), expected);
}

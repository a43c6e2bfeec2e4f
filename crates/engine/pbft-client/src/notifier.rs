//! Wakes watches when a keyspace reaches a new revision.
//!
//! Members send unsigned revision hints, which only trigger a poll. The notifier publishes the
//! lowest revision among f + 1 hints. One of those is honest, so faulty members cannot trigger a
//! poll, and f silent members cannot stall a watch. All watches of a keyspace share one channel,
//! and thus one call per member.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_base::{KeyspaceId, Revision};
use synod_remote::wire::{NativeCall, NativeReply};
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;

use crate::link::MemberLink;
use crate::members::{ConnectedRoster, MemberPool};

/// The delay before retrying a member that returned no useful hint.
const RETRY_DELAY: Duration = Duration::from_millis(250);

const NOTIFIER: TaskKind = TaskKind::transient("quorum-bell");

type RevisionSenders = Arc<Mutex<BTreeMap<KeyspaceId, watch::Sender<Revision>>>>;

#[derive(Debug)]
pub(crate) struct RevisionNotifier {
    senders: RevisionSenders,
    members: Arc<MemberPool>,
    tasks: Tasks,
}

impl RevisionNotifier {
    pub(crate) fn new(members: Arc<MemberPool>, tasks: Tasks) -> Self {
        Self { senders: RevisionSenders::default(), members, tasks }
    }

    /// Subscribes to a keyspace's revision. The members are polled as long as a subscriber exists.
    pub(crate) fn subscribe(&self, keyspace: KeyspaceId) -> watch::Receiver<Revision> {
        let mut senders = self.senders.lock().expect("lock poisoned");
        let sender = senders.entry(keyspace).or_insert_with(|| {
            let sender = watch::Sender::new(Revision::ZERO);
            let (senders, members) = (Arc::clone(&self.senders), Arc::clone(&self.members));
            self.tasks
                .spawn(NOTIFIER, publish_revisions(keyspace, sender.clone(), senders, members));
            sender
        });
        sender.subscribe()
    }
}

async fn publish_revisions(
    keyspace: KeyspaceId,
    sender: watch::Sender<Revision>,
    senders: RevisionSenders,
    members: Arc<MemberPool>,
) {
    let mut rosters = members.watch_roster();
    loop {
        let (roster, known_revision) = (Arc::clone(&rosters.borrow_and_update()), *sender.borrow());
        tokio::select! {
            // Poll hints last: they are useless without subscribers or from an old roster.
            biased;
            () = sender.closed() => {
                let mut senders = senders.lock().expect("lock poisoned");
                if sender.is_closed() {
                    senders.remove(&keyspace);
                    return;
                }
            }
            Ok(()) = rosters.changed() => {}
            revision = next_revision(&roster, keyspace, known_revision) => {
                sender.send_replace(revision);
            }
        }
    }
}

/// Waits for a revision above `known` that an honest member has reached.
async fn next_revision(
    roster: &ConnectedRoster,
    keyspace: KeyspaceId,
    known_revision: Revision,
) -> Revision {
    let hints: FuturesUnordered<_> = roster
        .handles
        .iter()
        .map(|handle| wait_for_hint(&handle.link, keyspace, known_revision))
        .collect();
    let first_hints: Vec<_> = hints.take(roster.committee().roster.weak_quorum()).collect().await;
    first_hints.into_iter().min().expect("a roster has members")
}

async fn wait_for_hint(
    link: &MemberLink,
    keyspace: KeyspaceId,
    known_revision: Revision,
) -> Revision {
    loop {
        match link.call(NativeCall::WaitForRevision(keyspace, known_revision)).await {
            Ok(NativeReply::RevisionReached(revision)) if revision > known_revision => {
                return revision;
            }
            _ => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

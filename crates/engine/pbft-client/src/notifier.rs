//! What wakes watches: the revision that each watched keyspace is known to have reached.
//!
//! Hints are unsigned, and only say when to ask. A bell rings for the lowest revision that f + 1 members
//! hint at. One of them is honest, so liars cannot cause a single poll, and f silent members stall nothing.
//! All watches of a keyspace share one bell, and so one call at each member.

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

/// The pause before a member that gave no useful hint is asked again.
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

    /// The members are asked for hints as long as somebody listens.
    pub(crate) fn subscribe(&self, keyspace: KeyspaceId) -> watch::Receiver<Revision> {
        let mut senders = self.senders.lock().expect("nothing panics under the lock");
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
        let (roster, known) = (Arc::clone(&rosters.borrow_and_update()), *sender.borrow());
        tokio::select! {
            // In this order, because hints are of no use without listeners, or from an old roster.
            biased;
            () = sender.closed() => {
                let mut senders = senders.lock().expect("nothing panics under the lock");
                if sender.is_closed() {
                    senders.remove(&keyspace);
                    return;
                }
            }
            Ok(()) = rosters.changed() => {}
            reached = next_revision(&roster, keyspace, known) => {
                sender.send_replace(reached);
            }
        }
    }
}

/// A revision above `known` that an honest member has reached.
async fn next_revision(
    roster: &ConnectedRoster,
    keyspace: KeyspaceId,
    known: Revision,
) -> Revision {
    let hints: FuturesUnordered<_> =
        roster.handles.iter().map(|handle| hint(&handle.link, keyspace, known)).collect();
    let first: Vec<_> = hints.take(roster.committee().roster.weak_quorum()).collect().await;
    first.into_iter().min().expect("a roster has members")
}

async fn hint(link: &MemberLink, keyspace: KeyspaceId, known: Revision) -> Revision {
    loop {
        match link.call(NativeCall::WaitForRevision(keyspace, known)).await {
            Ok(NativeReply::RevisionReached(revision)) if revision > known => return revision,
            _ => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

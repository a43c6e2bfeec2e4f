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
use synod_remote::wire::{Call, Reply};
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;

use crate::link::Link;
use crate::members::{Circle, Members};

/// The pause before a member that gave no useful hint is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

const BELL: TaskKind = TaskKind::errand("quorum-bell");

type Ringing = Arc<Mutex<BTreeMap<KeyspaceId, watch::Sender<Revision>>>>;

#[derive(Debug)]
pub(crate) struct Bells {
    ringing: Ringing,
    members: Arc<Members>,
    tasks: Tasks,
}

impl Bells {
    pub(crate) fn new(members: Arc<Members>, tasks: Tasks) -> Self {
        Self { ringing: Ringing::default(), members, tasks }
    }

    /// The members are asked for hints as long as somebody listens.
    pub(crate) fn listen(&self, keyspace: KeyspaceId) -> watch::Receiver<Revision> {
        let mut ringing = self.ringing.lock().expect("nothing panics under the lock");
        let bell = ringing.entry(keyspace).or_insert_with(|| {
            let bell = watch::Sender::new(Revision::ZERO);
            let (ringing, members) = (Arc::clone(&self.ringing), Arc::clone(&self.members));
            self.tasks.spawn(BELL, ring(keyspace, bell.clone(), ringing, members));
            bell
        });
        bell.subscribe()
    }
}

async fn ring(
    keyspace: KeyspaceId,
    bell: watch::Sender<Revision>,
    ringing: Ringing,
    members: Arc<Members>,
) {
    let mut circles = members.circles();
    loop {
        let (circle, known) = (Arc::clone(&circles.borrow_and_update()), *bell.borrow());
        tokio::select! {
            // In this order, because hints are of no use without listeners, or from an old roster.
            biased;
            () = bell.closed() => {
                let mut ringing = ringing.lock().expect("nothing panics under the lock");
                if bell.is_closed() {
                    ringing.remove(&keyspace);
                    return;
                }
            }
            Ok(()) = circles.changed() => {}
            reached = reached(&circle, keyspace, known) => {
                bell.send_replace(reached);
            }
        }
    }
}

/// A revision above `known` that an honest member has reached.
async fn reached(circle: &Circle, keyspace: KeyspaceId, known: Revision) -> Revision {
    let hints: FuturesUnordered<_> =
        circle.seats.iter().map(|seat| hint(&seat.link, keyspace, known)).collect();
    let first: Vec<_> = hints.take(circle.committee().roster.weak_quorum()).collect().await;
    first.into_iter().min().expect("a roster has members")
}

async fn hint(link: &Link, keyspace: KeyspaceId, known: Revision) -> Revision {
    loop {
        match link.ask(Call::Beyond(keyspace, known)).await {
            Ok(Reply::Beyond(revision)) if revision > known => return revision,
            _ => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

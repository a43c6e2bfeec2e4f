//! How the member stands, as every answer's header tells it.

use std::future::pending;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_etcd_proto::etcdserverpb::ResponseHeader;
use synod_store::{Cluster, Error, MemberId, MemberStatus, Revision};
use tokio::sync::watch;

use crate::convert::revision_number;

/// How often the member is asked. A call learns that there is no leader at most that much later.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What is known of the member without asking it.
#[derive(Debug)]
pub(crate) struct StatusCache {
    cluster_id: u64,
    member_id: u64,
    term: AtomicU64,
    has_leader: watch::Sender<bool>,
    /// The leader that was seen last; zero for none yet.
    leader: AtomicU64,
    leader_changes: AtomicU64,
    /// The newest revision that an answer of this front has named.
    revision: AtomicU64,
}

impl StatusCache {
    pub(crate) async fn new(cluster: &dyn Cluster) -> Result<Self, Error> {
        let status = cluster.status().await?;
        Ok(Self {
            cluster_id: status.cluster.get(),
            member_id: status.id.get(),
            term: AtomicU64::new(status.term.get()),
            has_leader: watch::Sender::new(status.leader.is_some()),
            leader: AtomicU64::new(status.leader.map_or(0, MemberId::get)),
            leader_changes: AtomicU64::new(u64::from(status.leader.is_some())),
            // Every keyspace begins there.
            revision: AtomicU64::new(1),
        })
    }

    /// Keeps it up to date until the member is gone.
    pub(crate) async fn refresh_loop(self: Arc<Self>, cluster: Arc<dyn Cluster>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            match cluster.status().await {
                Ok(status) => self.update(&status),
                // The process is about to end.
                Err(Error::Stopped { .. }) => pending().await,
                // It is busy; the next question will do.
                Err(_) => {}
            }
        }
    }

    fn update(&self, status: &MemberStatus) {
        self.term.store(status.term.get(), Ordering::Relaxed);
        if let Some(leader) = status.leader.map(MemberId::get)
            && self.leader.swap(leader, Ordering::Relaxed) != leader
        {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
        let has_leader = status.leader.is_some();
        self.has_leader.send_if_modified(|known| mem::replace(known, has_leader) != has_leader);
    }

    /// How many new leaders were seen.
    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    pub(crate) fn has_leader(&self) -> bool {
        *self.has_leader.borrow()
    }

    /// Completes once there was no leader for so long. Cancel safe.
    pub(crate) async fn wait_for_leader_loss(&self, timeout: Duration) {
        let mut has_leader = self.has_leader.subscribe();
        loop {
            // The sender lives in `self`, so waiting can't fail.
            let _ = has_leader.wait_for(|has_leader| !has_leader).await;
            let regained = has_leader.wait_for(|has_leader| *has_leader);
            if tokio::time::timeout(timeout, regained).await.is_err() {
                return;
            }
        }
    }

    /// Notes a revision that exists.
    pub(crate) fn observe_revision(&self, revision: Revision) {
        self.revision.fetch_max(revision.get(), Ordering::Relaxed);
    }

    /// The newest revision known to exist.
    pub(crate) fn revision(&self) -> Revision {
        Revision::new(self.revision.load(Ordering::Relaxed))
    }

    /// The header of an answer as of `revision`.
    pub(crate) fn header_at(&self, revision: Revision) -> ResponseHeader {
        self.observe_revision(revision);
        ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision: revision_number(revision),
            raft_term: self.term.load(Ordering::Relaxed),
        }
    }

    /// The header of an answer that is as of now.
    pub(crate) fn header(&self) -> ResponseHeader {
        self.header_at(self.revision())
    }

    /// The header of an answer that no revision belongs to.
    pub(crate) fn header_without_revision(&self) -> ResponseHeader {
        ResponseHeader { revision: 0, ..self.header() }
    }
}

//! Caches the member's status for response headers and leader checks.

use std::future::pending;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_etcd_proto::etcdserverpb::ResponseHeader;
use synod_store::{Cluster, Error, MemberId, MemberStatus, Revision};
use tokio::sync::watch;

use crate::convert::revision_number;

/// The polling interval, which bounds the delay before calls notice a lost leader.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The last known status of the member.
#[derive(Debug)]
pub(crate) struct StatusCache {
    cluster_id: u64,
    member_id: u64,
    term: AtomicU64,
    has_leader: watch::Sender<bool>,
    /// The last known leader, or zero if there has been none.
    leader: AtomicU64,
    leader_changes: AtomicU64,
    /// The newest revision that this front has observed.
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
            // Every keyspace starts at revision 1.
            revision: AtomicU64::new(1),
        })
    }

    /// Refreshes the cache until the member stops.
    pub(crate) async fn refresh_loop(self: Arc<Self>, cluster: Arc<dyn Cluster>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            match cluster.status().await {
                Ok(status) => self.update(&status),
                // The process is about to exit. Park until then, because a long-running task must
                // not return.
                Err(Error::Stopped { .. }) => pending().await,
                // The member is busy, so wait for the next poll.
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

    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    pub(crate) fn has_leader(&self) -> bool {
        *self.has_leader.borrow()
    }

    /// Completes once there has been no leader for `timeout`. Cancel safe.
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

    /// Records that `revision` exists.
    pub(crate) fn observe_revision(&self, revision: Revision) {
        self.revision.fetch_max(revision.get(), Ordering::Relaxed);
    }

    /// Returns the newest observed revision.
    pub(crate) fn revision(&self) -> Revision {
        Revision::new(self.revision.load(Ordering::Relaxed))
    }

    /// Records `revision`, and returns a response header for it.
    pub(crate) fn header_at(&self, revision: Revision) -> ResponseHeader {
        self.observe_revision(revision);
        ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision: revision_number(revision),
            raft_term: self.term.load(Ordering::Relaxed),
        }
    }

    /// Returns a response header for the newest observed revision.
    pub(crate) fn header(&self) -> ResponseHeader {
        self.header_at(self.revision())
    }

    pub(crate) fn header_without_revision(&self) -> ResponseHeader {
        ResponseHeader { revision: 0, ..self.header() }
    }
}

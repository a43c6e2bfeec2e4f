//! Publishes this member's record, and tracks the peers' addresses in theirs.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use synod_base::MemberId;
use synod_controller::{RangeWatcher, StoreBackoff};
use synod_net::TransportHandle;
use synod_store::{ClusterChangeError, Consistency, Error, SYNOD};

use crate::addresses::{self, AddressFile, KnownPeer, KnownPeers};
use crate::bootstrap::PeerAddresses;
use crate::leader::LeaderClient;
use crate::leader_rpc::LeaderRequest;
use crate::membership::record_unchanged;
use crate::roster::{self, MemberRoster};
use crate::store::MemberStore;
use crate::url::host_and_port;

const PROMOTION_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Bounds how long a membership change goes unnoticed if its leader crashed before updating the
/// records.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The name and URLs that a member publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberAnnouncement {
    /// A human-readable name.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    /// The URLs of the native protocol.
    pub native_urls: Vec<String>,
}

/// The task that keeps this member in sync with the member records.
pub(crate) struct RosterSync {
    pub(crate) id: MemberId,
    pub(crate) announcement: MemberAnnouncement,
    pub(crate) feature_level: u32,
    pub(crate) store: MemberStore,
    pub(crate) leader: LeaderClient,
    pub(crate) peers: Option<TransportHandle>,
    pub(crate) address_file: AddressFile,
    /// The last known address of each member.
    pub(crate) known_peers: KnownPeers,
}

impl RosterSync {
    /// Runs as long as the member does.
    pub(crate) async fn run(mut self) {
        let mut backoff = StoreBackoff::default();
        loop {
            // The usual error is that there is no leader yet.
            let Err(error) = self.sync().await;
            tracing::debug!(%error, "failed to sync the member records; retrying");
            backoff.wait().await;
        }
    }

    async fn sync(&mut self) -> Result<Infallible, Error> {
        let mut roster = self.announce().await?;
        let store = Arc::new(self.store.clone());
        let mut changes = RangeWatcher::since(store, SYNOD, roster::range(), roster.revision);
        loop {
            self.update_addresses(&roster).await?;
            self.raise_feature_level(&roster).await?;
            let interval = if self.request_promotion(&roster).await? {
                PROMOTION_RETRY_DELAY
            } else {
                POLL_INTERVAL
            };
            tokio::select! {
                biased;
                update = changes.try_next() => drop(update?),
                () = tokio::time::sleep(interval) => {}
            }
            roster = MemberRoster::read(&self.store, Consistency::Serializable).await?;
        }
    }

    /// Writes this member's record, unless it is up to date.
    async fn announce(&self) -> Result<MemberRoster, Error> {
        loop {
            let roster = MemberRoster::read(&self.store, Consistency::Linearizable).await?;
            let current = roster.records.get(&self.id);
            let mut record = current.cloned().unwrap_or_default();
            let MemberAnnouncement { name, peer_urls, client_urls, native_urls } =
                self.announcement.clone();
            (record.name, record.peer_urls, record.client_urls) = (name, peer_urls, client_urls);
            record.native_urls = native_urls;
            record.feature_level = self.feature_level;
            if current == Some(&record) {
                return Ok(roster);
            }
            // After a concurrent change the write has no effect, and the loop retries.
            let compares = vec![record_unchanged(self.id, roster.revision)];
            roster::write(&self.store, self.id, &record, compares).await?;
        }
    }

    /// Updates the transport and the address file from the records.
    ///
    /// A member without a record keeps its last address. An unnamed record belongs to a member that
    /// is being added, and is kept: the record is written first, and the membership change triggers
    /// no further update. All other non-members are dropped, because they were removed or belong to
    /// the cluster that this one was restored from.
    async fn update_addresses(&mut self, roster: &MemberRoster) -> Result<(), Error> {
        let old_peers = self.known_peers.clone();
        let view = self.leader.view().await?;
        let is_joining = |id: &MemberId| {
            roster.records.get(id).is_some_and(|record| {
                record.name.is_empty() && record.added_to == Some(view.cluster.get())
            })
        };
        let members: Vec<MemberId> = view.membership.members().collect();
        let committed: Vec<MemberId> = view.committed_membership.members().collect();
        let removed = roster.removed.iter().filter(|id| !committed.contains(id));
        let removed: BTreeSet<MemberId> = removed.copied().collect();
        for (id, record) in &roster.records {
            self.known_peers.entry(*id).or_default().apply_record(record);
        }
        // The next start uses this member's own address to check whether it is already running
        // there.
        let (name, peer_urls) =
            (self.announcement.name.clone(), self.announcement.peer_urls.clone());
        self.known_peers.insert(self.id, KnownPeer { name, peer_urls, ..KnownPeer::default() });
        if !members.is_empty() {
            let is_known = |id: &MemberId| members.contains(id) || is_joining(id);
            self.known_peers.retain(|id, _| is_known(id) && !removed.contains(id));
        }
        self.peers.iter().for_each(|peers| peers.remove_members(&removed));
        if self.known_peers == old_peers {
            return Ok(());
        }
        let addresses: PeerAddresses = addresses::to_addresses(&self.known_peers);
        self.peers.iter().for_each(|peers| set_peer_addresses(peers, &addresses));
        // The next change, or the next start, tries again.
        if let Err(error) = self.address_file.write_peers(&self.known_peers) {
            tracing::warn!(%error, "failed to save the members' addresses");
        }
        Ok(())
    }

    /// Raises the feature level to the highest that all voters support, if this member leads.
    /// Learners do not count: an outdated learner stops with an error when it reaches that entry.
    async fn raise_feature_level(&self, roster: &MemberRoster) -> Result<(), Error> {
        let view = self.leader.view().await?;
        if !view.status.is_confirmed_leader {
            return Ok(());
        }
        let supported_level =
            |voter| roster.records.get(voter).map_or(0, |record| record.feature_level);
        let level = view.membership.voters().iter().map(supported_level).min().unwrap_or(0);
        if level > view.feature_level {
            self.store.raise_feature_level(level).await?;
            tracing::info!(level, "the cluster has a new feature level");
        }
        Ok(())
    }

    /// Requests promotion if this member is a learner that should become a voter. Returns whether a
    /// retry is needed.
    async fn request_promotion(&self, roster: &MemberRoster) -> Result<bool, Error> {
        let wants_vote = roster.records.get(&self.id).is_some_and(|record| record.wants_vote);
        let is_learner = self.leader.view().await?.membership.learners().contains(&self.id);
        if !wants_vote || !is_learner {
            return Ok(false);
        }
        match self.leader.call(LeaderRequest::PromoteMember(self.id)).await {
            Ok(_) | Err(ClusterChangeError::NotLearner(_)) => Ok(false),
            Err(error) => {
                tracing::debug!(%error, "not promoted to voter yet");
                Ok(true)
            }
        }
    }
}

/// Passes the peers' addresses to the transport.
pub(crate) fn set_peer_addresses(peers: &TransportHandle, addresses: &PeerAddresses) {
    let hosts = |urls: &[String]| urls.iter().filter_map(|url| host_and_port(url)).collect();
    peers.set_peers(addresses.iter().map(|(id, urls)| (*id, hosts(urls))));
}

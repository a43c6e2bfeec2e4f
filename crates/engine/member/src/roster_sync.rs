//! A member among others: it tells them who it is, and keeps track of where they are.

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

/// The pause before a learner asks for its vote again.
const PROMOTION_RETRY_DELAY: Duration = Duration::from_millis(250);

/// How long a change of the members may go unnoticed whose leader died before it had written all of it.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// What a member tells the others of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberAnnouncement {
    /// Its name, for people.
    pub name: String,
    /// Where other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
    /// Where clients of the native protocol reach it.
    pub native_urls: Vec<String>,
}

pub(crate) struct RosterSync {
    pub(crate) id: MemberId,
    pub(crate) announcement: MemberAnnouncement,
    pub(crate) feature_level: u32,
    pub(crate) store: MemberStore,
    pub(crate) leader: LeaderClient,
    pub(crate) peers: Option<TransportHandle>,
    pub(crate) file: AddressFile,
    /// Where the others were last.
    pub(crate) known: KnownPeers,
}

impl RosterSync {
    /// Runs as long as the member does.
    pub(crate) async fn run(mut self) {
        let mut backoff = StoreBackoff::default();
        loop {
            // Most often there is no leader yet.
            let Err(error) = self.sync().await;
            tracing::debug!(%error, "the members' records can't be read or written now");
            backoff.wait().await;
        }
    }

    async fn sync(&mut self) -> Result<Infallible, Error> {
        let mut roster = self.announce().await?;
        let store = Arc::new(self.store.clone());
        let mut changes = RangeWatcher::since(store, SYNOD, roster::range(), roster.revision);
        loop {
            self.update_addresses(&roster).await?;
            self.raise_features(&roster).await?;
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

    /// Writes this member's own record, unless it says already what it should.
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
            // Someone may change the record at the same time; then it is read again.
            let compares = vec![record_unchanged(self.id, roster.revision)];
            roster::write(&self.store, self.id, &record, compares).await?;
        }
    }

    /// A member that has no record yet is where it was. One whose record has no name is about to belong to
    /// the cluster: its record is written first, and nothing more is said here once it belongs. All others
    /// are forgotten: they were removed, or belong to the cluster that this one was restored from.
    async fn update_addresses(&mut self, roster: &MemberRoster) -> Result<(), Error> {
        let before = self.known.clone();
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
            self.known.entry(*id).or_default().apply_record(record);
        }
        // Its own is for its next start, to see whether it runs there already.
        let (name, peer_urls) =
            (self.announcement.name.clone(), self.announcement.peer_urls.clone());
        self.known.insert(self.id, KnownPeer { name, peer_urls, ..KnownPeer::default() });
        if !members.is_empty() {
            let is_known = |id: &MemberId| members.contains(id) || is_joining(id);
            self.known.retain(|id, _| is_known(id) && !removed.contains(id));
        }
        self.peers.iter().for_each(|peers| peers.remove(&removed));
        if self.known == before {
            return Ok(());
        }
        let addresses: PeerAddresses = addresses::addresses(&self.known);
        self.peers.iter().for_each(|peers| set_peer_addresses(peers, &addresses));
        // The next change, or the next start, tries again.
        if let Err(error) = self.file.write_peers(&self.known) {
            tracing::warn!(%error, "the members' addresses could not be written down");
        }
        Ok(())
    }

    /// Once all voters understand more than is in use, the leader puts it to use. Learners don't count:
    /// one that is too old stops when it gets there, and says so.
    async fn raise_features(&self, roster: &MemberRoster) -> Result<(), Error> {
        let view = self.leader.view().await?;
        if !view.status.is_confirmed_leader {
            return Ok(());
        }
        let supported_level =
            |voter| roster.records.get(voter).map_or(0, |record| record.feature_level);
        let level = view.membership.voters().iter().map(supported_level).min().unwrap_or(0);
        if level > view.feature_level {
            self.store.raise_features(level).await?;
            tracing::info!(level, "the cluster has a new feature level");
        }
        Ok(())
    }

    /// A learner that is to become a voter asks for its vote until it has caught up. Answers
    /// whether it still is one.
    async fn request_promotion(&self, roster: &MemberRoster) -> Result<bool, Error> {
        let wants_vote = roster.records.get(&self.id).is_some_and(|record| record.wants_vote);
        let is_learner = self.leader.view().await?.membership.learners().contains(&self.id);
        if !wants_vote || !is_learner {
            return Ok(false);
        }
        match self.leader.call(LeaderRequest::PromoteMember(self.id)).await {
            Ok(_) | Err(ClusterChangeError::NotLearner(_)) => Ok(false),
            Err(error) => {
                tracing::debug!(%error, "no vote yet");
                Ok(true)
            }
        }
    }
}

/// Tells the transport where the others are.
pub(crate) fn set_peer_addresses(peers: &TransportHandle, addresses: &PeerAddresses) {
    let hosts = |urls: &[String]| urls.iter().filter_map(|url| host_and_port(url)).collect();
    peers.set_peers(addresses.iter().map(|(id, urls)| (*id, hosts(urls))));
}

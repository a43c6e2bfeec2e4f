//! Membership changes, which the leader makes one at a time.
//!
//! As in etcd's strict mode, a change is rejected if it would leave fewer than a quorum of voters
//! up, even if Raft could complete it.

use std::collections::BTreeSet;

use synod_raft::MembershipChange;
use synod_replica::ReconfigureError;
use synod_store::{
    ClusterChangeError, Compare, CompareOp, Consistency, Error, KeyCheck, KeyRange, MemberId,
    MemberInfo, NewMember, Revision, SYNOD,
};

use crate::bootstrap::random_id;
use crate::core_thread::mailbox::CoreMessage;
use crate::leader::{LeaderClient, change_error};
use crate::roster::{self, MemberRecord, MemberRoster};
use crate::store::MemberStore;
use crate::url::{check_url, is_same_address};
use crate::view::ReplicaView;

/// The maximum number of learners. Each costs the leader as much as a voter.
pub(crate) const LEARNERS_MAX: usize = 1;

impl LeaderClient {
    pub(crate) async fn add_member(
        &self,
        new_member: NewMember,
    ) -> Result<MemberInfo, ClusterChangeError> {
        let _guard = self.membership_lock.lock().await;
        let view = self.view_if_leader().await?;
        if view.membership.learners().len() >= LEARNERS_MAX {
            return Err(ClusterChangeError::TooManyLearners(LEARNERS_MAX));
        }
        let store = self.store();
        let roster = MemberRoster::read(&store, Consistency::Linearizable).await?;
        check_peer_urls(&view, &roster, None, &new_member.peer_urls)?;
        let id = MemberId::new(random_id().map_err(|error| Error::Unknown {
            reason: format!("failed to generate a member id: {error}"),
        })?);
        let peer_urls = new_member.peer_urls;
        let wants_vote = !new_member.is_learner;
        let added_to = Some(view.cluster.get());
        let record = MemberRecord {
            peer_urls: peer_urls.clone(),
            wants_vote,
            added_to,
            ..MemberRecord::default()
        };
        // Write the record first: a member without an address is unreachable, but a record without
        // a member is harmless.
        roster::write(&store, id, &record, Vec::new()).await?;
        self.propose_change(id, MembershipChange::AddLearner(id)).await?;
        Ok(MemberInfo { id, peer_urls, is_learner: true, ..MemberInfo::default() })
    }

    pub(crate) async fn remove_member(&self, id: MemberId) -> Result<(), ClusterChangeError> {
        let _guard = self.membership_lock.lock().await;
        let view = self.view_if_leader().await?;
        let membership = &view.membership;
        if !membership.members().any(|member| member == id) {
            return Err(ClusterChangeError::MemberNotFound(id));
        }
        if membership.is_voter(id) {
            let voters = membership.voters().iter().copied().filter(|voter| *voter != id);
            check_quorum(&view, &voters.collect::<Vec<_>>())?;
        }
        if view.status.id == id {
            // A leader that removed itself could no longer delete its record. Transfer leadership
            // instead; `NotLeader` makes the caller retry with the next leader.
            self.transfer_leadership(None).await?;
            return Err(ClusterChangeError::NotLeader);
        }
        let store = self.store();
        roster::write_tombstone(&store, id).await?;
        self.propose_change(id, MembershipChange::Remove(id)).await?;
        roster::remove(&store, id).await?;
        Ok(())
    }

    pub(crate) async fn promote_member(&self, id: MemberId) -> Result<(), ClusterChangeError> {
        let _guard = self.membership_lock.lock().await;
        let view = self.view_if_leader().await?;
        let membership = &view.membership;
        if !membership.members().any(|member| member == id) {
            return Err(ClusterChangeError::MemberNotFound(id));
        }
        if !membership.learners().contains(&id) {
            return Err(ClusterChangeError::NotLearner(id));
        }
        let voters: Vec<MemberId> = membership.voters().iter().copied().chain([id]).collect();
        check_quorum(&view, &voters)?;
        self.propose_change(id, MembershipChange::Promote(id)).await
    }

    pub(crate) async fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> Result<(), ClusterChangeError> {
        let _guard = self.membership_lock.lock().await;
        let view = self.view_if_leader().await?;
        if !view.membership.members().any(|member| member == id) {
            return Err(ClusterChangeError::MemberNotFound(id));
        }
        let store = self.store();
        loop {
            let mut roster = MemberRoster::read(&store, Consistency::Linearizable).await?;
            check_peer_urls(&view, &roster, Some(id), &peer_urls)?;
            let mut record = roster.records.remove(&id).unwrap_or_default();
            record.peer_urls.clone_from(&peer_urls);
            record.updated = Some(roster.revision.get());
            // Retry if the member wrote its own record concurrently.
            if roster::write(&store, id, &record, vec![record_unchanged(id, roster.revision)])
                .await?
            {
                return Ok(());
            }
        }
    }

    fn store(&self) -> MemberStore {
        MemberStore::new(self.clone())
    }

    async fn view_if_leader(&self) -> Result<ReplicaView, ClusterChangeError> {
        let view = self.view().await?;
        if view.status.is_confirmed_leader { Ok(view) } else { Err(ClusterChangeError::NotLeader) }
    }

    async fn propose_change(
        &self,
        id: MemberId,
        change: MembershipChange,
    ) -> Result<(), ClusterChangeError> {
        let is_promotion = matches!(change, MembershipChange::Promote(_));
        let result = self
            .mailbox
            .request(|responder, permit| CoreMessage::ChangeMembership(change, responder, permit))
            .await;
        result.map_err(|error| match error {
            synod_replica::Error::ChangeRejected(ReconfigureError::Invalid(_)) if is_promotion => {
                ClusterChangeError::NotReady(id)
            }
            error => change_error(error),
        })
    }
}

/// Returns a condition that holds if the member's record has not changed since `revision`.
pub(crate) fn record_unchanged(id: MemberId, revision: Revision) -> Compare {
    let range = KeyRange::key(roster::key(id).as_str());
    let check = KeyCheck::ModRevision(CompareOp::Less, revision.next());
    Compare { keyspace: SYNOD, range, check }
}

/// Checks that a majority of `voters` is up.
fn check_quorum(view: &ReplicaView, voters: &[MemberId]) -> Result<(), ClusterChangeError> {
    let active_count = voters.iter().filter(|voter| view.active.contains(voter)).count();
    if active_count > voters.len() / 2 { Ok(()) } else { Err(ClusterChangeError::QuorumAtRisk) }
}

/// Checks that the URLs are valid, and that no member other than `owner` uses them.
fn check_peer_urls(
    view: &ReplicaView,
    roster: &MemberRoster,
    owner: Option<MemberId>,
    urls: &[String],
) -> Result<(), ClusterChangeError> {
    if urls.is_empty() {
        let reason = "a member needs at least one peer URL".to_owned();
        return Err(ClusterChangeError::InvalidUrl { url: String::new(), reason });
    }
    urls.iter().try_for_each(|url| check_url(url))?;
    let members: BTreeSet<MemberId> = view.membership.members().collect();
    let others =
        roster.records.iter().filter(|(id, _)| Some(**id) != owner && members.contains(id));
    let mut taken = others.flat_map(|(_, record)| &record.peer_urls);
    match taken.find(|taken| urls.iter().any(|url| is_same_address(url, taken))) {
        Some(url) => Err(ClusterChangeError::PeerUrlExists(url.clone())),
        None => Ok(()),
    }
}

//! The cluster's port, spoken to a member in this process.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use synod_base::{LogPosition, MemberId};
use synod_store::{
    BoxFuture, ChangeError, Checked, Cluster, Consistency, Error, Measured, MemberInfo,
    MemberStatus, NewMember, SnapshotStream, Watched,
};

use crate::addresses::{Peer, Peers};
use crate::backup::Backups;
use crate::desk::{Desk, admission, authority};
use crate::gauges::Gauges;
use crate::leader::Leader;
use crate::question::{Question, Reply};
use crate::roster::{Record, Roster};
use crate::store::MemberStore;

/// The cluster that a member belongs to. Clones are the same.
#[derive(Clone)]
pub struct MemberCluster {
    backups: Backups,
    /// The members as they were noted at the start. Without a quorum the records may not be applied yet.
    known: Peers,
    desk: Desk,
    gauges: Gauges,
    store: MemberStore,
    leader: Leader,
}

impl fmt::Debug for MemberCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberCluster")
            .field("data_dir", &self.backups.data_dir)
            .finish_non_exhaustive()
    }
}

impl MemberCluster {
    pub(crate) fn new(data_dir: PathBuf, known: Peers, desk: Desk, gauges: Gauges) -> Self {
        let leader = desk.leader.clone();
        let store = MemberStore::new(leader.clone());
        let backups = Backups { data_dir, store: store.clone(), leader: leader.clone() };
        Self { backups, known, desk, gauges, store, leader }
    }

    async fn change(&self, question: Question) -> Result<(), ChangeError> {
        self.leader.ask(question).await.map(drop)
    }
}

impl Cluster for MemberCluster {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        Box::pin(self.desk.status())
    }

    fn checkup(&self) -> BoxFuture<'_, Result<Option<BTreeMap<MemberId, Checked>>, Error>> {
        Box::pin(async move { self.desk.checkup().await.map(Some) })
    }

    fn measured(&self) -> Option<Measured> {
        Some(self.gauges.read())
    }

    fn watched(&self) -> Option<Vec<Watched>> {
        Some(self.leader.watchers.read())
    }

    fn members(&self, consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(async move {
            let roster = Roster::read(&self.store, consistency).await?;
            let view = self.leader.view().await?;
            let mut records: BTreeMap<_, _> = roster.records;
            let info = |id| {
                let record = records.remove(&id).unwrap_or_else(|| {
                    let Peer { name, peer_urls, .. } =
                        self.known.get(&id).cloned().unwrap_or_default();
                    Record { name, peer_urls, ..Record::default() }
                });
                MemberInfo {
                    id,
                    name: record.name,
                    peer_urls: record.peer_urls,
                    client_urls: record.client_urls,
                    is_learner: !view.membership.is_voter(id),
                }
            };
            Ok(view.membership.members().map(info).collect())
        })
    }

    fn add_member(&self, member: NewMember) -> BoxFuture<'_, Result<MemberInfo, ChangeError>> {
        Box::pin(async move {
            match self.leader.ask(Question::AddMember(member)).await? {
                Reply::Member(member) => Ok(member),
                other => {
                    let reason = format!("an addition answered by {other:?}");
                    Err(ChangeError::Store(Error::Unknown { reason }))
                }
            }
        })
    }

    fn remove_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(self.change(Question::RemoveMember(id)))
    }

    fn promote_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(self.change(Question::PromoteMember(id)))
    }

    fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let changed = self.change(Question::UpdateMember(id, peer_urls.clone())).await;
            // A member that applies a new address of the leader hangs up on it, before the answer has come.
            if let Err(ChangeError::Store(Error::Unknown { .. })) = changed
                && let Ok(roster) = Roster::read(&self.store, Consistency::Serializable).await
                && roster.records.get(&id).is_some_and(|record| record.peer_urls == peer_urls)
            {
                return Ok(());
            }
            changed
        })
    }

    fn transfer_leadership(
        &self,
        to: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ChangeError>> {
        Box::pin(async move {
            match self.leader.ask(Question::Transfer(to)).await? {
                Reply::Transferred(to) => Ok(to),
                other => {
                    let reason = format!("a transfer answered by {other:?}");
                    Err(ChangeError::Store(Error::Unknown { reason }))
                }
            }
        })
    }

    fn invite(&self, valid_for: Duration) -> BoxFuture<'_, Result<String, ChangeError>> {
        Box::pin(admission::invite(&self.desk, valid_for))
    }

    fn share_authority(&self, to: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(authority::share(&self.desk, to))
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        Box::pin(async move {
            match self.backups.log_end_without_quorum().await? {
                Some(_) => self.backups.with_log().await,
                None => self.backups.of_applied().await,
            }
        })
    }

    fn log_end_without_quorum(&self) -> BoxFuture<'_, Result<Option<LogPosition>, Error>> {
        Box::pin(self.backups.log_end_without_quorum())
    }

    fn snapshot_with_log(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        Box::pin(self.backups.with_log())
    }
}

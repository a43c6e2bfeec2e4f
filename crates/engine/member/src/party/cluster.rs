//! The cluster's port, spoken to a PBFT member in this process.

use std::fmt;
use std::time::Duration;

use synod_base::MemberId;
use synod_party::Party;
use synod_pbft::{
    EpochChain, PbftOverview, PbftRequestError, RosterMember, SignedReply, SignedRequest,
};
use synod_store::{
    BoxFuture, ChangeError, Cluster, Consistency, Error, Measured, MemberInfo, MemberStatus,
    NewMember, SnapshotStream, Watched,
};

use crate::core_thread::mailbox::{Answer, Message, Place};
use crate::core_thread::pbft_request::ToParty;
use crate::error::store_error;
use crate::gauges::Gauges;
use crate::leader::Leader;

/// The cluster as one party sees it. Clones are the same.
#[derive(Clone)]
pub struct PartyCluster {
    pub(super) leader: Leader,
    pub(super) gauges: Gauges,
    /// Where this member serves the etcd API. The roster does not say that of anybody.
    pub(super) client_urls: Vec<String>,
}

impl fmt::Debug for PartyCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartyCluster").finish_non_exhaustive()
    }
}

impl PartyCluster {
    async fn ask<T>(&self, question: impl FnOnce(Answer<T>, Place) -> ToParty) -> Result<T, Error> {
        let asked =
            self.leader.mailbox.ask(|answer, place| Message::Party(question(answer, place)));
        asked.await.map_err(store_error)
    }
}

impl Party for PartyCluster {
    fn order(
        &self,
        request: SignedRequest,
    ) -> BoxFuture<'_, Result<Result<SignedReply, PbftRequestError>, Error>> {
        Box::pin(self.ask(|answer, place| ToParty::Order(request, answer, place)))
    }

    fn overview(&self) -> BoxFuture<'_, Result<(PbftOverview, EpochChain), Error>> {
        Box::pin(self.ask(ToParty::Overview))
    }
}

impl Cluster for PartyCluster {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        Box::pin(self.ask(ToParty::Status))
    }

    fn runs_pbft(&self) -> bool {
        true
    }

    fn measured(&self) -> Option<Measured> {
        Some(self.gauges.read())
    }

    fn watched(&self) -> Option<Vec<Watched>> {
        Some(self.leader.watchers.read())
    }

    fn members(&self, _consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(async move {
            let (overview, epochs) = self.overview().await?;
            let info = |member: &RosterMember| MemberInfo {
                id: member.id,
                name: member.name.clone(),
                peer_urls: vec![format!("https://{}", member.peer_address)],
                client_urls: if member.id == overview.id {
                    self.client_urls.clone()
                } else {
                    vec![]
                },
                is_learner: false,
            };
            Ok(epochs.current().roster.members().iter().map(info).collect())
        })
    }

    fn add_member(&self, _member: NewMember) -> BoxFuture<'_, Result<MemberInfo, ChangeError>> {
        refuse_change()
    }

    fn remove_member(&self, _id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        refuse_change()
    }

    fn promote_member(&self, _id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        refuse_change()
    }

    fn update_member(
        &self,
        _id: MemberId,
        _urls: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ChangeError>> {
        refuse_change()
    }

    fn transfer_leadership(
        &self,
        _to: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ChangeError>> {
        refuse("choosing the primary: under PBFT the members take turns when one fails")
    }

    fn invite(&self, _valid_for: Duration) -> BoxFuture<'_, Result<String, ChangeError>> {
        refuse_change()
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        refuse("backups: under PBFT nobody could check what one member hands out")
    }
}

fn refuse_change<T: Send + 'static>() -> BoxFuture<'static, Result<T, ChangeError>> {
    refuse("changes by one member: under PBFT a quorum of operators makes them with `synod roster`")
}

fn refuse<T: Send + 'static, E: From<Error> + Send + 'static>(
    what: &'static str,
) -> BoxFuture<'static, Result<T, E>> {
    Box::pin(std::future::ready(Err(Error::Unsupported { what: what.into() }.into())))
}

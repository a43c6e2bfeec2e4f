//! Questions of other members, and of those who want to become one.

use std::sync::Arc;
use std::time::Duration;

use synod_base::{ClusterId, decode_all, encode_to_vec};
use synod_crypto::ClusterCa;
use synod_net::{JoinSecurity, Question};
use synod_store::{Error, MemberStatus};
use tokio::sync::{Mutex, watch};

use crate::authority::{self, Custody};
use crate::checkup::Surroundings;
use crate::doubt::Start;
use crate::join;
use crate::leader::Leader;

/// What a question is about.
pub(crate) mod topic {
    /// Something that only the leader can do.
    pub(crate) const LEADER: u16 = 1;
    /// How the member that is asked stands.
    pub(crate) const CHECKUP: u16 = 16;
    /// Which cluster the member that is asked belongs to.
    pub(crate) const CLUSTER: u16 = 17;
    /// Becoming a member.
    pub(crate) const JOIN: u16 = 2;
    /// Taking the cluster's authority.
    pub(crate) const AUTHORITY: u16 = 5;
    /// The sender has diverged and is stopping.
    pub(crate) const DIVERGED: u16 = 18;
}

/// The payload of a checkup request for only the status. Release 0.2.0 ignores it and returns the full response,
/// which starts with the status.
pub(crate) const STATUS_ONLY: &[u8] = &[1];

/// The cluster of the member at `address` (`host:port`), if it says so within `patience`. Release 0.1.0 does not. Needs
/// a tokio runtime.
pub async fn cluster_at(
    address: &str,
    security: JoinSecurity,
    patience: Duration,
) -> Option<ClusterId> {
    let answer = synod_net::ask_to_join(address, security, topic::CLUSTER, &[], patience).await;
    decode_all(&answer.ok()?).ok()
}

/// Answers questions. Clones are the same.
#[derive(Clone)]
pub(crate) struct Desk {
    pub(crate) cluster: ClusterId,
    pub(crate) leader: Leader,
    /// Whether members need certificates that name them.
    pub(crate) is_guarded: bool,
    /// Signs certificates, on the members that have it.
    pub(crate) authority: watch::Sender<Option<Arc<ClusterCa>>>,
    pub(crate) custody: Custody,
    pub(crate) start: Start,
    pub(crate) surroundings: Arc<Surroundings>,
    /// Held while one is let in that shows a token.
    pub(crate) letting_in: Arc<Mutex<()>>,
}

impl Desk {
    pub(crate) fn authority(&self) -> Option<Arc<ClusterCa>> {
        self.authority.borrow().clone()
    }

    pub(crate) async fn status(&self) -> Result<MemberStatus, Error> {
        let view = self.leader.view().await?;
        Ok(MemberStatus {
            cluster: self.cluster,
            id: view.status.id,
            leader: view.status.leader,
            term: view.status.term,
            committed: view.status.commit,
            applied: view.applied,
            digest: view.digest,
            is_learner: !view.membership.is_voter(view.status.id),
            feature_level: view.feature_level,
        })
    }

    /// A question that is dropped tells the asker that it has no answer here.
    pub(crate) async fn answer(&self, question: Question) {
        match (question.topic, question.from) {
            (topic::CHECKUP, Some(_)) if question.bytes == STATUS_ONLY => {
                if let Ok(status) = self.status().await {
                    question.answer(&encode_to_vec(&status));
                }
            }
            (topic::CHECKUP, Some(_)) => {
                if let Ok(vitals) = self.vitals().await {
                    question.answer(&encode_to_vec(&vitals));
                }
            }
            (topic::CLUSTER, _) => question.answer(&encode_to_vec(&self.cluster)),
            (topic::DIVERGED, Some(from)) => {
                self.leader.divergence.on_peer_stopped(from);
                question.answer(&[]);
            }
            (topic::LEADER, Some(_)) => {
                let answer = self.leader.answer(&question.bytes).await;
                question.answer(&answer);
            }
            (topic::JOIN, _) => {
                let answer = join::answer(self, &question.bytes).await;
                question.answer(&answer);
            }
            (topic::AUTHORITY, Some(from)) => {
                let answer = authority::on_shared(self, from, question.bytes.clone()).await;
                question.answer(&answer);
            }
            (topic, from) => tracing::warn!(topic, ?from, "a question that nobody answers here"),
        }
    }
}

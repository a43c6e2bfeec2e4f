//! Questions of other members, and of those who want to become one.

pub(crate) mod admission;
pub(crate) mod authority;
pub(crate) mod checkup;
pub(crate) mod doubt;

use std::sync::Arc;

use synod_base::{ClusterId, encode_to_vec};
use synod_crypto::ClusterCa;
use synod_net::Question;
use synod_store::{Error, MemberStatus};
use tokio::sync::{Mutex, watch};

use crate::desk::authority::Custody;
use crate::desk::checkup::Surroundings;
use crate::desk::doubt::Start;
use crate::leader::Leader;
use crate::topic::{self, STATUS_ONLY};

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
                let answer = admission::answer(self, &question.bytes).await;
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

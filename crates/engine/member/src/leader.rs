//! The leader, wherever it is: what only it can do is asked of it from here.

use std::sync::Arc;
use std::time::Duration;

use synod_base::{Backoff, LeaseId, MemberId};
use synod_net::{AskError, Handle};
use synod_store::{ChangeError, Error, LeaseStatus};
use synod_task::Tasks;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::core_thread::mailbox::{Answer, Mailbox, Message, Place};
use crate::divergence_state::DivergenceState;
use crate::error::store_error;
use crate::question::{Question, Reply, decode_answer, encode_answer};
use crate::topic;
use crate::view::View;
use crate::watchers::Watchers;

/// How long a leader is looked for: some elections, each of which takes a few seconds at worst.
const PATIENCE: Duration = Duration::from_secs(7);

/// The pause before asking again. Leadership moves within a round trip when it is handed over.
const BACKOFF: Backoff = Backoff::from_millis(10, 250);

/// Asks the leader, which may be this member. Clones are the same.
#[derive(Clone)]
pub(crate) struct Leader {
    pub(crate) mailbox: Mailbox,
    /// The way to the others; `None` for a member that nobody else can reach.
    peers: Option<Handle>,
    /// Where watches run.
    pub(crate) tasks: Tasks,
    pub(crate) watchers: Watchers,
    pub(crate) divergence: Arc<DivergenceState>,
    /// Held while this member, as the leader, changes who belongs to the cluster.
    pub(crate) changing: Arc<Mutex<()>>,
}

impl std::fmt::Debug for Leader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Leader").finish_non_exhaustive()
    }
}

impl Leader {
    pub(crate) fn new(mailbox: Mailbox, peers: Option<Handle>, tasks: Tasks) -> Self {
        Self {
            mailbox,
            peers,
            tasks,
            watchers: Watchers::default(),
            divergence: Arc::default(),
            changing: Arc::default(),
        }
    }

    /// The way to the others.
    pub(crate) fn peers(&self) -> Option<&Handle> {
        self.peers.as_ref()
    }

    /// How this member stands.
    pub(crate) async fn view(&self) -> Result<View, Error> {
        self.mailbox.ask(Message::View).await.map_err(store_error)
    }

    /// Has the leader do something. While there is none, or leadership moves, it is looked for
    /// anew, for a bounded time.
    pub(crate) async fn ask(&self, question: Question) -> Result<Reply, ChangeError> {
        let deadline = Instant::now() + PATIENCE;
        let mut pause = BACKOFF.min;
        loop {
            let answer = match self.serve(question.clone()).await {
                Err(ChangeError::NotLeader) => self.forward(&question, deadline).await,
                answer => answer,
            };
            let is_final = !matches!(answer, Err(ChangeError::NotLeader));
            if is_final || Instant::now() + pause >= deadline {
                return answer;
            }
            tokio::time::sleep(pause).await;
            pause = BACKOFF.after(pause);
        }
    }

    /// The same for a lease, with the store's errors.
    pub(crate) async fn ask_lease(&self, question: Question) -> Result<LeaseStatus, Error> {
        match self.ask(question).await {
            Ok(Reply::Lease(status)) => Ok(status),
            Ok(other) => Err(Error::Unknown { reason: format!("a lease answered by {other:?}") }),
            Err(ChangeError::Store(error)) => Err(error),
            // Nothing was done, and trying again is the remedy.
            Err(_) => Err(Error::Busy),
        }
    }

    async fn forward(&self, question: &Question, deadline: Instant) -> Result<Reply, ChangeError> {
        let leader = self.view().await?.other_leader().ok_or(ChangeError::NotLeader)?;
        let peers = self.peers.as_ref().ok_or(ChangeError::NotLeader)?;
        let patience = deadline.saturating_duration_since(Instant::now());
        match peers.ask(leader, topic::LEADER, &question.to_bytes(), patience).await {
            Ok(bytes) => decode_answer(&bytes).unwrap_or_else(|error| {
                let reason = format!("member {leader} answered what can't be read: {error}");
                Err(ChangeError::Store(Error::Unknown { reason }))
            }),
            // Someone else may lead by now.
            Err(AskError::Unsent) => Err(ChangeError::NotLeader),
            Err(_) if question.is_idempotent() => Err(ChangeError::NotLeader),
            Err(error) => {
                let reason = format!("member {leader} was asked: {error}");
                Err(ChangeError::Store(Error::Unknown { reason }))
            }
        }
    }

    /// Answers another member's question.
    pub(crate) async fn answer(&self, question: &[u8]) -> Vec<u8> {
        let answer = match Question::read(question) {
            Ok(question) => self.serve(question).await,
            Err(error) => {
                let reason = format!("the question can't be read: {error}");
                Err(ChangeError::Store(Error::Unknown { reason }))
            }
        };
        encode_answer(&answer)
    }

    /// Does it here, if this member leads.
    async fn serve(&self, question: Question) -> Result<Reply, ChangeError> {
        match question {
            Question::AddMember(member) => self.add_member(member).await.map(Reply::Member),
            Question::LeaseKeepAlive(lease) => self.lease(lease, Message::LeaseKeepAlive).await,
            Question::LeaseStatus(lease) => self.lease(lease, Message::LeaseStatus).await,
            Question::PromoteMember(id) => self.promote_member(id).await.map(|()| Reply::Done),
            Question::RemoveMember(id) => self.remove_member(id).await.map(|()| Reply::Done),
            Question::Transfer(to) => self.transfer(to).await.map(Reply::Transferred),
            Question::UpdateMember(id, urls) => {
                self.update_member(id, urls).await.map(|()| Reply::Done)
            }
        }
    }

    async fn lease(
        &self,
        lease: LeaseId,
        message: impl FnOnce(LeaseId, Answer<synod_replica::LeaseStatus>, Place) -> Message,
    ) -> Result<Reply, ChangeError> {
        let asked = self.mailbox.ask(|answer, place| message(lease, answer, place)).await;
        let status = asked.map_err(change_error)?;
        let synod_replica::LeaseStatus { lease: id, ttl, remaining } = status;
        Ok(Reply::Lease(LeaseStatus { id, ttl, remaining }))
    }

    pub(crate) async fn transfer(&self, to: Option<MemberId>) -> Result<MemberId, ChangeError> {
        let asked = self.mailbox.ask(|answer, place| Message::Transfer(to, answer, place)).await;
        asked.map_err(|error| match (error, to) {
            (synod_replica::Error::ChangeRejected(_), Some(to)) => ChangeError::MemberNotFound(to),
            (error, _) => change_error(error),
        })
    }
}

pub(crate) fn change_error(error: synod_replica::Error) -> ChangeError {
    use synod_replica::Error as Replied;
    match error {
        Replied::Busy | Replied::ChangeRejected(_) => ChangeError::Busy,
        Replied::NotLeader { .. } => ChangeError::NotLeader,
        Replied::TransferTimedOut => ChangeError::TransferTimedOut(TRANSFER_TIMEOUT),
        other => ChangeError::Store(store_error(other)),
    }
}

/// What the protocol waits for the new leader: an election timeout.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

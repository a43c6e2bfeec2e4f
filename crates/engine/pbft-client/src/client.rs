//! The client's handle.

use std::sync::Arc;
use std::time::Duration;

use synod_base::{Bytes, KeyspaceId, Revision, encode_to_vec};
use synod_byzantine::{CallResult, PbftCall, PbftResponse};
use synod_crypto::ed25519::is_weak;
use synod_pbft::{Epoch, EpochChain, PbftOperation, Roster};
use synod_store::{BoxFuture, Error};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::attested::Attested;
use crate::members::{MemberPool, RosterMemberHandle};
use crate::notifier::RevisionNotifier;
use crate::options::PbftClientOptions;
use crate::round::{DecidedRequest, LateReplyCheck};
use crate::session::{self, CALLS_MAX, CallJob, SessionJob, SigningSession, unexpected_response};

/// A caller waits so much longer than the session, which can say better what went wrong.
const TIMEOUT_SLACK: Duration = Duration::from_millis(100);

/// How long [`PbftClient::endorse`] waits for the handover that it has caused.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

const SESSION: TaskKind = TaskKind::transient("quorum-session").critical();

/// A PBFT store, through one session with all its members. Clones are the same client.
///
/// Cancel safety: a write whose future is dropped may still be executed.
#[derive(Clone, Debug)]
pub struct PbftClient(Arc<PbftClientInner>);

#[derive(Debug)]
struct PbftClientInner {
    members: Arc<MemberPool>,
    jobs: mpsc::Sender<SessionJob>,
    notifier: RevisionNotifier,
    timeout: Duration,
    tasks: Tasks,
}

/// How many members consent to a roster. It takes over when there are `needed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndorsementCount {
    pub count: u32,
    pub needed: u32,
}

impl PbftClient {
    /// Connects to all members, and learns the newest roster from a quorum of them.
    ///
    /// # Errors
    /// `Unreachable` when no quorum answers within the patience, `Denied` when the members have
    /// other founders, and `Unsupported` when they run Raft.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn connect(options: PbftClientOptions) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let PbftClientOptions { epochs, key, timeout, tasks } = options;
            let id = synod_crypto::random().map(u64::from_le_bytes);
            let id = id.map_err(|error| Error::Stopped { reason: error.to_string() })?;
            let tasks = tasks.child();
            let members = MemberPool::start(epochs, tasks.clone());
            let (jobs, receiver) = mpsc::channel(CALLS_MAX);
            let session =
                SigningSession::new(Arc::clone(&members), key, id, receiver, tasks.clone());
            tasks.spawn(SESSION, session.run());
            let notifier = RevisionNotifier::new(Arc::clone(&members), tasks.clone());
            let shared = PbftClientInner { members, jobs, notifier, timeout, tasks };
            shared.members.wait_for_quorum(timeout).await?;
            Ok(Self(Arc::new(shared)))
        })
    }

    /// The rosters that are known by now.
    #[must_use]
    pub fn epochs(&self) -> EpochChain {
        self.0.members.roster().epochs.clone()
    }

    /// The members that have signed another result than f + 1 others, by name.
    #[must_use]
    pub fn faulty_members(&self) -> Vec<String> {
        self.0.members.faulty().iter().cloned().collect()
    }

    /// Has a call ordered, together with those of other callers. The answer may be
    /// [`CallResult::Failed`], which [`to_store_error`](crate::to_store_error) translates.
    ///
    /// # Errors
    /// `Unknown` when f + 1 members do not agree within the patience. `Denied`, `TooLarge` and
    /// `Busy` say that nothing was done.
    pub async fn call(&self, call: PbftCall) -> Result<Attested<CallResult>, Error> {
        let (is_write, call) = (call.is_write(), encode(&call)?);
        self.submit(|deadline, sender| {
            SessionJob::Call(CallJob {
                call,
                is_write,
                is_batchable: true,
                deadline,
                result_tx: sender,
            })
        })
        .await
    }

    /// The same, but it then waits up to `linger` for the other members, so as to name them all.
    ///
    /// # Errors
    /// As [`call`](Self::call).
    pub async fn call_and_collect_all(
        &self,
        call: PbftCall,
        linger: Duration,
    ) -> Result<Attested<CallResult>, Error> {
        let mut decided = self.call_unbatched(&call).await?;
        decided.collect_late_replies(linger, LateReplyCheck::All).await;
        Ok(Attested::new(&decided, session::decode_results(&decided, 1)?.remove(0)))
    }

    /// Gives this member's consent that `next` follows the current roster. After the last consent
    /// that is needed, it waits a little for the new epoch.
    ///
    /// # Errors
    /// As [`call`](Self::call). `Denied` also when the key is no member's, or `next` cannot follow.
    pub async fn endorse(&self, next: Roster) -> Result<Attested<EndorsementCount>, Error> {
        let roster = self.0.members.roster();
        let epoch = roster.committee().epoch;
        check_next(&roster.committee().roster, &next).map_err(|reason| Error::Denied { reason })?;
        let decided =
            self.order_unbatched(PbftOperation::Endorse { epoch, roster: next }, true).await?;
        let PbftResponse::Endorsed { count, needed } = session::decode_response(&decided)? else {
            return Err(unexpected_response());
        };
        if count >= needed {
            let _ = tokio::time::timeout(HANDOVER_TIMEOUT, self.wait_for_handover(epoch)).await;
        }
        Ok(Attested::new(&decided, EndorsementCount { count, needed }))
    }

    /// Waits until f + 1 members hint that the keyspace has reached `revision`. Hints are not signed,
    /// and only tell when a read of events is worth its cost.
    pub async fn wait_for_revision(&self, keyspace: KeyspaceId, revision: Revision) {
        let _ = self.notifier().subscribe(keyspace).wait_for(|reached| *reached >= revision).await;
    }

    pub(crate) fn notifier(&self) -> &RevisionNotifier {
        &self.0.notifier
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.0.timeout
    }

    pub(crate) async fn call_unbatched(&self, call: &PbftCall) -> Result<DecidedRequest, Error> {
        self.order_unbatched(PbftOperation::Commands(vec![encode(call)?]), call.is_write()).await
    }

    /// Asks the members for handovers until one ends `epoch`.
    async fn wait_for_handover(&self, epoch: Epoch) {
        const POLL_INTERVAL: Duration = Duration::from_millis(50);
        let mut rosters = self.0.members.watch_roster();
        while rosters.borrow_and_update().committee().epoch <= epoch {
            self.0.members.roster().handles.iter().for_each(RosterMemberHandle::poll_now);
            let _ = tokio::time::timeout(POLL_INTERVAL, rosters.changed()).await;
        }
    }

    async fn order_unbatched(
        &self,
        operation: PbftOperation,
        is_write: bool,
    ) -> Result<DecidedRequest, Error> {
        self.submit(|deadline, decided| SessionJob::Unbatched {
            operation,
            is_write,
            deadline,
            decided,
        })
        .await
    }

    async fn submit<T>(
        &self,
        job: impl FnOnce(Instant, oneshot::Sender<Result<T, Error>>) -> SessionJob,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + self.0.timeout;
        let permit = tokio::time::timeout_at(deadline, self.0.jobs.reserve()).await;
        let permit = permit.map_err(|_| Error::Busy)?;
        let (sender, outcome) = oneshot::channel();
        let shut_down = || "the client was shut down".to_owned();
        permit.map_err(|_| Error::Stopped { reason: shut_down() })?.send(job(deadline, sender));
        match tokio::time::timeout_at(deadline + TIMEOUT_SLACK, outcome).await {
            Ok(outcome) => outcome.unwrap_or_else(|_| Err(Error::Unknown { reason: shut_down() })),
            Err(_) => {
                let details = self.0.members.roster().describe_members(|_| None);
                let reason = format!("no result within {:?} ({details})", self.0.timeout);
                Err(Error::Unknown { reason })
            }
        }
    }
}

impl Drop for PbftClientInner {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

fn encode(call: &PbftCall) -> Result<Bytes, Error> {
    let bytes = encode_to_vec(call);
    let (len, max) = (bytes.len(), session::call_bytes_max());
    if len > max { Err(Error::TooLarge { len, max }) } else { Ok(bytes.into()) }
}

fn check_next(current: &Roster, next: &Roster) -> Result<(), String> {
    current.check_successor(next).map_err(|error| error.to_string())?;
    if encode_to_vec(next).len() > session::call_bytes_max() {
        return Err("the new roster is longer than a request may be".into());
    }
    let members = next.members().iter().map(|member| (&member.name, member.key));
    let clients = next.clients().iter().map(|client| (&client.name, client.key));
    match members.chain(clients).find(|(_, key)| is_weak(&key.0)) {
        Some((name, _)) => Err(format!("the key of {name} is weak: make one with `synod keygen`")),
        None => Ok(()),
    }
}

//! The public client handle.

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

/// A caller waits this much longer than the session, whose timeout error is more detailed.
const TIMEOUT_SLACK: Duration = Duration::from_millis(100);

/// The time [`PbftClient::endorse`] waits for the resulting handover.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

const SESSION: TaskKind = TaskKind::transient("quorum-session").critical();

/// A client of a PBFT store, with one session across all members. Clones share the session.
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

/// The number of members that have endorsed a roster. The roster takes effect once `needed` members
/// have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndorsementCount {
    pub count: u32,
    pub needed: u32,
}

impl PbftClient {
    /// Connects to all members and learns the newest roster from a quorum of them.
    ///
    /// # Errors
    /// Fails with `Unreachable` if no quorum responds in time, `Denied` if the members have a
    /// different founding roster, and `Unsupported` if they run Raft.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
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
            let inner = PbftClientInner { members, jobs, notifier, timeout, tasks };
            inner.members.wait_for_quorum(timeout).await?;
            Ok(Self(Arc::new(inner)))
        })
    }

    /// Returns the rosters known so far.
    #[must_use]
    pub fn epochs(&self) -> EpochChain {
        self.0.members.roster().epochs.clone()
    }

    /// Returns the names of members that signed a result contradicted by f + 1 others.
    #[must_use]
    pub fn faulty_members(&self) -> Vec<String> {
        self.0.members.faulty().iter().cloned().collect()
    }

    /// Submits a call, batched with those of other callers. The result may be
    /// [`CallResult::Failed`], which [`to_store_error`](crate::to_store_error) converts.
    ///
    /// # Errors
    /// Fails with `Unknown` if f + 1 members do not agree in time. `Denied`, `TooLarge` and `Busy`
    /// mean that the call had no effect.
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

    /// Like [`call`](Self::call), but waits up to `linger` for the remaining members in order to
    /// list all signers.
    ///
    /// # Errors
    /// See [`call`](Self::call).
    pub async fn call_and_collect_all(
        &self,
        call: PbftCall,
        linger: Duration,
    ) -> Result<Attested<CallResult>, Error> {
        let mut decided = self.call_unbatched(&call).await?;
        decided.collect_late_replies(linger, LateReplyCheck::All).await;
        Ok(Attested::new(&decided, session::decode_results(&decided, 1)?.remove(0)))
    }

    /// Endorses `next` as the successor of the current roster. If that completes the quorum, waits
    /// briefly for the new epoch.
    ///
    /// # Errors
    /// See [`call`](Self::call). Also fails with `Denied` if the key is not a member's, or `next`
    /// is not a valid successor.
    pub async fn endorse(&self, next: Roster) -> Result<Attested<EndorsementCount>, Error> {
        let roster = self.0.members.roster();
        let epoch = roster.committee().epoch;
        validate_next_roster(&roster.committee().roster, &next)
            .map_err(|reason| Error::Denied { reason })?;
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

    /// Waits until f + 1 members hint that the keyspace has reached `revision`. Hints are not
    /// signed, and only indicate when a read of events is worth its cost.
    pub async fn wait_for_revision(&self, keyspace: KeyspaceId, revision: Revision) {
        let _ = self.notifier().subscribe(keyspace).wait_for(|hinted| *hinted >= revision).await;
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

    /// Polls the members for handovers until one ends `epoch`.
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
            result_tx: decided,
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

/// Checks that `next` may succeed `current`, fits in a request and has no weak keys.
fn validate_next_roster(current: &Roster, next: &Roster) -> Result<(), String> {
    current.check_successor(next).map_err(|error| error.to_string())?;
    if encode_to_vec(next).len() > session::call_bytes_max() {
        return Err("the new roster exceeds the maximum request size".into());
    }
    let members = next.members().iter().map(|member| (&member.name, member.key));
    let clients = next.clients().iter().map(|client| (&client.name, client.key));
    match members.chain(clients).find(|(_, key)| is_weak(&key.0)) {
        Some((name, _)) => Err(format!("the key of {name} is weak: make one with `synod keygen`")),
        None => Ok(()),
    }
}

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

use crate::ballot::{Check, Decided};
use crate::bells::Bells;
use crate::members::{Members, Seat};
use crate::options::Options;
use crate::session::{self, CALLS_MAX, CallJob, Job, Session, astray};
use crate::vouched::Vouched;

/// A caller waits so much longer than the session, which can say better what went wrong.
const SLACK: Duration = Duration::from_millis(100);

/// How long [`Quorum::endorse`] waits for the handover that it has caused.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(3);

const SESSION: TaskKind = TaskKind::errand("quorum-session").vital();

/// A PBFT store, through one session with all its members. Clones are the same client.
///
/// Cancel safety: a write whose future is dropped may still be executed.
#[derive(Clone, Debug)]
pub struct Quorum(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    members: Arc<Members>,
    jobs: mpsc::Sender<Job>,
    bells: Bells,
    patience: Duration,
    tasks: Tasks,
}

/// How many members consent to a roster. It takes over when there are `needed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endorsed {
    pub count: u32,
    pub needed: u32,
}

impl Quorum {
    /// Connects to all members, and learns the newest roster from a quorum of them.
    ///
    /// # Errors
    /// `Unreachable` when no quorum answers within the patience, `Denied` when the members have
    /// other founders, and `Unsupported` when they run Raft.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn connect(options: Options) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let Options { epochs, key, patience, tasks } = options;
            let id = synod_crypto::random().map(u64::from_le_bytes);
            let id = id.map_err(|error| Error::Stopped { reason: error.to_string() })?;
            let tasks = tasks.child();
            let members = Members::start(epochs, tasks.clone());
            let (jobs, taken) = mpsc::channel(CALLS_MAX);
            let session = Session::new(Arc::clone(&members), key, id, taken, tasks.clone());
            tasks.spawn(SESSION, session.run());
            let bells = Bells::new(Arc::clone(&members), tasks.clone());
            let shared = Shared { members, jobs, bells, patience, tasks };
            shared.members.meet(patience).await?;
            Ok(Self(Arc::new(shared)))
        })
    }

    /// The rosters that are known by now.
    #[must_use]
    pub fn epochs(&self) -> EpochChain {
        self.0.members.circle().epochs.clone()
    }

    /// The members that have signed another result than f + 1 others, by name.
    #[must_use]
    pub fn liars(&self) -> Vec<String> {
        self.0.members.liars().iter().cloned().collect()
    }

    /// Has a call ordered, together with those of other callers. The answer may be
    /// [`CallResult::Failed`], which [`error_of`](crate::error_of) translates.
    ///
    /// # Errors
    /// `Unknown` when f + 1 members do not agree within the patience. `Denied`, `TooLarge` and
    /// `Busy` say that nothing was done.
    pub async fn call(&self, call: PbftCall) -> Result<Vouched<CallResult>, Error> {
        let (is_write, call) = (call.is_write(), encode(&call)?);
        self.submit(|deadline, answer| {
            Job::Call(CallJob { call, is_write, is_sociable: true, deadline, answer })
        })
        .await
    }

    /// The same, but it then waits up to `linger` for the other members, so as to name them all.
    ///
    /// # Errors
    /// As [`call`](Self::call).
    pub async fn call_and_hear_all(
        &self,
        call: PbftCall,
        linger: Duration,
    ) -> Result<Vouched<CallResult>, Error> {
        let mut decided = self.call_alone(&call).await?;
        decided.hear(linger, Check::All).await;
        Ok(Vouched::of(&decided, session::answers(&decided, 1)?.remove(0)))
    }

    /// Gives this member's consent that `next` follows the current roster. After the last consent
    /// that is needed, it waits a little for the new epoch.
    ///
    /// # Errors
    /// As [`call`](Self::call). `Denied` also when the key is no member's, or `next` cannot follow.
    pub async fn endorse(&self, next: Roster) -> Result<Vouched<Endorsed>, Error> {
        let circle = self.0.members.circle();
        let epoch = circle.committee().epoch;
        check_next(&circle.committee().roster, &next).map_err(|reason| Error::Denied { reason })?;
        let decided =
            self.order_alone(PbftOperation::Endorse { epoch, roster: next }, true).await?;
        let PbftResponse::Endorsed { count, needed } = session::response(&decided)? else {
            return Err(astray());
        };
        if count >= needed {
            let _ = tokio::time::timeout(HANDOVER_TIME_MAX, self.outlive(epoch)).await;
        }
        Ok(Vouched::of(&decided, Endorsed { count, needed }))
    }

    /// Waits until f + 1 members hint that the keyspace has reached `revision`. Hints are not signed,
    /// and only tell when a read of events is worth its cost.
    pub async fn hinted(&self, keyspace: KeyspaceId, revision: Revision) {
        let _ = self.bells().listen(keyspace).wait_for(|reached| *reached >= revision).await;
    }

    pub(crate) fn bells(&self) -> &Bells {
        &self.0.bells
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.0.tasks
    }

    pub(crate) fn patience(&self) -> Duration {
        self.0.patience
    }

    pub(crate) async fn call_alone(&self, call: &PbftCall) -> Result<Decided, Error> {
        self.order_alone(PbftOperation::Commands(vec![encode(call)?]), call.is_write()).await
    }

    /// Asks the members for handovers until one ends `epoch`.
    async fn outlive(&self, epoch: Epoch) {
        const PAUSE: Duration = Duration::from_millis(50);
        let mut circles = self.0.members.circles();
        while circles.borrow_and_update().committee().epoch <= epoch {
            self.0.members.circle().seats.iter().for_each(Seat::nudge);
            let _ = tokio::time::timeout(PAUSE, circles.changed()).await;
        }
    }

    async fn order_alone(
        &self,
        operation: PbftOperation,
        is_write: bool,
    ) -> Result<Decided, Error> {
        self.submit(|deadline, decided| Job::Alone { operation, is_write, deadline, decided }).await
    }

    async fn submit<T>(
        &self,
        job: impl FnOnce(Instant, oneshot::Sender<Result<T, Error>>) -> Job,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + self.0.patience;
        let place = tokio::time::timeout_at(deadline, self.0.jobs.reserve()).await;
        let place = place.map_err(|_| Error::Busy)?;
        let (sender, outcome) = oneshot::channel();
        let gone = || "the client was shut down".to_owned();
        place.map_err(|_| Error::Stopped { reason: gone() })?.send(job(deadline, sender));
        match tokio::time::timeout_at(deadline + SLACK, outcome).await {
            Ok(outcome) => outcome.unwrap_or_else(|_| Err(Error::Unknown { reason: gone() })),
            Err(_) => {
                let troubles = self.0.members.circle().troubles(|_| None);
                let reason = format!("no result within {:?} ({troubles})", self.0.patience);
                Err(Error::Unknown { reason })
            }
        }
    }
}

impl Drop for Shared {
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

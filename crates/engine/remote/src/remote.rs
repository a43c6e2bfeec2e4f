//! The client's handle: both ports, spoken to members elsewhere.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_base::{ClusterId, MemberId, encode_to_vec};
use synod_dial::STEP_TIMEOUT;
use synod_keyspace::{Command, CommandOutcome, RequestOrigin};
use synod_store::{
    AttachedKey, BoxFuture, Capabilities, ChangeError, Cluster, Consistency, Error, KeyspaceId,
    KeyspaceStats, LeaseId, LeaseStatus, MemberInfo, MemberStatus, NewMember, RangeRequest,
    RangeResponse, RecordsRequest, RecordsResponse, Revision, SnapshotStream, Store, Txn,
    TxnResponse, Watch, WatchRequest, when_together,
};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use crate::Options;
use crate::dial::Peer;
use crate::exchange::{Answer, Ask, Body, FIRST_ID, Flow, ROOM};
use crate::link::{Link, Word};
use crate::pump;
use crate::wire::{Call, REQUEST_BYTES_MAX, Reply, SIGNED_ONLY};

/// Calls that may be under way. Who asks for more waits; a member takes twice as many.
const PLACES: u32 = 1024;
/// Readers that may wait for records. They have places of their own: whoever waits for long must not keep others
/// from asking.
const WAITS: usize = 1 << 15;
/// A long call takes a place for each so many bytes.
const PLACE_BYTES: usize = 64 << 10;
/// What a request has beside its command: id, tags and origin.
const HEAD_BYTES_MAX: usize = 64;

/// The feature level that brings streams.
const STREAMS_LEVEL: u32 = 4;

const LINK: TaskKind = TaskKind::errand("store-link").vital();
const PUMP: TaskKind = TaskKind::errand("store-flow");

/// A store elsewhere, over one connection to one of its members. Clones are the same client.
///
/// Cancel safety: as the ports say.
#[derive(Clone, Debug)]
pub struct Remote {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    words: mpsc::UnboundedSender<Word>,
    places: Arc<Semaphore>,
    waits: Arc<Semaphore>,
    next_id: AtomicU64,
    tasks: Tasks,
    peer: watch::Receiver<Result<Peer, String>>,
}

impl Remote {
    /// Connects to the first member that answers.
    ///
    /// # Errors
    /// [`Error::Unreachable`] when none does within the options' patience, and
    /// [`Error::Unsupported`] when the store runs PBFT.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn connect(options: Options) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let addresses = options.endpoints.addresses();
            if addresses.is_empty() {
                return Err(Error::Unreachable { reason: "no endpoint was given".into() });
            }
            let (words, taken) = mpsc::unbounded_channel();
            let (found, mut peer) = watch::channel(Err("no answer yet".into()));
            options.tasks.spawn(LINK, Link::new(&options, taken, found).run());
            let connected = async { peer.wait_for(Result::is_ok).await.is_ok() };
            // Machines that are gone must not use up the time of the members that replaced them.
            let has_learned = addresses.iter().any(|address| address.cluster.is_some());
            let round = addresses.iter().filter(|_| has_learned).map(|_| STEP_TIMEOUT).sum();
            let _ = tokio::time::timeout(options.patience.max(round), connected).await;
            let found = peer.borrow().clone().map_err(|reason| Error::Unreachable { reason })?;
            if found.capabilities == SIGNED_ONLY {
                return Err(Error::runs_pbft());
            }
            let shared = Shared {
                words,
                places: Arc::new(Semaphore::new(PLACES as usize)),
                waits: Arc::new(Semaphore::new(WAITS)),
                next_id: AtomicU64::new(FIRST_ID),
                tasks: options.tasks,
                peer,
            };
            Ok(Self { shared: Arc::new(shared) })
        })
    }

    /// The cluster that the store belongs to.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.peer().cluster
    }

    /// The member that is asked, or was last.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.peer().member
    }

    fn peer(&self) -> Peer {
        *self.shared.peer.borrow().as_ref().expect("it was connected once")
    }

    fn next_id(&self) -> u64 {
        self.shared.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Asks, once there is a place, and waits for the answer.
    async fn ask(&self, body: Body, len: usize) -> (u64, Answer) {
        let id = self.next_id();
        let max = REQUEST_BYTES_MAX - HEAD_BYTES_MAX;
        if len > max {
            return (id, Err(Error::TooLarge { len, max }.into()));
        }
        let places = u32::try_from(1 + len / PLACE_BYTES).expect("requests are bounded");
        let places = Arc::clone(&self.shared.places).acquire_many_owned(places).await;
        (id, self.ask_as(id, body, places.expect("it is never closed")).await)
    }

    async fn ask_as(&self, id: u64, body: Body, place: OwnedSemaphorePermit) -> Answer {
        let (answer, answered) = oneshot::channel();
        say(&self.shared.words, Word::Ask(Ask { id, body, answer, place }));
        let gone = |_| Err(Error::Stopped { reason: "the client was shut down".into() }.into());
        answered.await.unwrap_or_else(gone)
    }

    /// Asks for what may be long in coming. When nobody waits for it any more the member hears so.
    async fn await_reply(&self, call: Call, wait: Duration) -> Result<Reply, Error> {
        let place = Arc::clone(&self.shared.waits).acquire_owned().await;
        let id = self.next_id();
        let _waiting = Waiting { id, words: &self.shared.words };
        let body = Body::Await(encode_to_vec(&call), wait);
        self.ask_as(id, body, place.expect("it is never closed")).await.map_err(store_error)
    }

    async fn repeat(&self, call: Call) -> Answer {
        let call = encode_to_vec(&call);
        let len = call.len();
        self.ask(Body::Repeat(call), len).await.1
    }

    async fn read(&self, call: Call) -> Result<Reply, Error> {
        self.repeat(call).await.map_err(store_error)
    }

    async fn change(&self, call: Call) -> Answer {
        let call = encode_to_vec(&call);
        let len = call.len();
        self.ask(Body::Once(call), len).await.1
    }

    /// Keeps what a member of an earlier release can't read from it: it would close the connection, and nobody
    /// would know what became of all else that is under way.
    fn check_streams(&self) -> Result<(), Error> {
        if self.capabilities().streams {
            return Ok(());
        }
        let what =
            "streams yet: the member that answers is of an earlier release; upgrade every member";
        Err(Error::Unsupported { what: what.into() })
    }

    async fn write(
        &self,
        origin: Option<RequestOrigin>,
        command: Command,
    ) -> Result<CommandOutcome, Error> {
        if command.feature_level() >= STREAMS_LEVEL {
            self.check_streams()?;
        }
        let command = encode_to_vec(&command);
        let (len, is_own) = (command.len(), origin.is_none());
        let (_, answer) = self.ask(Body::Write { command, origin, is_own }, len).await;
        match answer.map_err(store_error)? {
            Reply::Applied(outcome) => Ok(outcome),
            other => Err(astray(&other)),
        }
    }

    /// Starts a flow, whose parts then go to the receiver.
    async fn start<T: Send + 'static>(
        &self,
        flow: impl FnOnce(mpsc::Sender<Result<T, Error>>) -> Flow,
    ) -> Result<(Reply, mpsc::Receiver<Result<T, Error>>), Error> {
        let (sender, parts) = mpsc::channel(ROOM);
        let (id, answer) = self.ask(Body::Start(flow(sender)), 0).await;
        let reply = answer.map_err(store_error)?;
        let (reader, taken) = mpsc::channel(1);
        let words = self.shared.words.clone();
        self.shared.tasks.spawn(PUMP, pump::run(id, parts, reader, words));
        Ok((reply, taken))
    }
}

/// Tells the link, with what else this thread brings. Without a link nobody hears it, and who asks learns so.
fn say(words: &mpsc::UnboundedSender<Word>, word: Word) {
    let words = words.clone();
    when_together(move || drop(words.send(word)));
}

/// Somebody who waits. Dropping it says that nobody does; if the answer has come, that is no news.
struct Waiting<'a> {
    id: u64,
    words: &'a mpsc::UnboundedSender<Word>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        say(self.words, Word::Dropped(self.id));
    }
}

/// The store's part of an error; it gives no other to the store's own calls.
fn store_error(error: ChangeError) -> Error {
    match error {
        ChangeError::Store(error) => error,
        other => Error::Unknown { reason: other.to_string() },
    }
}

/// The member answered something else than was asked.
fn astray(reply: &Reply) -> Error {
    Error::Unknown { reason: format!("the member answered what was not asked: {reply:?}") }
}

/// The value of a reply that must be of one kind.
macro_rules! expect {
    ($kind:ident, $reply:expr) => {
        match $reply? {
            Reply::$kind(value) => Ok(value),
            other => Err(astray(&other).into()),
        }
    };
}

impl Store for Remote {
    fn capabilities(&self) -> Capabilities {
        self.peer().capabilities
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        Box::pin(async move {
            let command = Command::CreateKeyspace { name: name.to_owned(), quota_bytes };
            match self.write(None, command).await? {
                CommandOutcome::Keyspace { id, .. } => Ok(id),
                other => Err(astray(&Reply::Applied(other))),
            }
        })
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        Box::pin(async move {
            match self.write(None, Command::Txn(txn)).await? {
                CommandOutcome::Txn(response) => Ok(response),
                other => Err(astray(&Reply::Applied(other))),
            }
        })
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        Box::pin(async move { expect!(Range, self.read(Call::Range(request, consistency)).await) })
    }

    fn records(
        &self,
        request: RecordsRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        let wait = request.wait;
        let call = Call::Records(request, consistency);
        Box::pin(async move {
            self.check_streams()?;
            match wait.is_zero() {
                true => expect!(Records, self.read(call).await),
                false => expect!(Records, self.await_reply(call, wait).await),
            }
        })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        Box::pin(async move {
            let (reply, batches) = self.start(|batches| Flow::watch(request, batches)).await?;
            match reply {
                Reply::Watching(start) => Ok(Watch::new(batches, start)),
                other => Err(astray(&other)),
            }
        })
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        Box::pin(async move { expect!(Stats, self.read(Call::Stats(keyspace)).await) })
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.write(None, Command::Compact { keyspace, revision }).await.map(drop)
        })
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move {
            let command = Command::LeaseGrant { id: id.unwrap_or_default(), ttl };
            match self.write(None, command).await? {
                CommandOutcome::LeaseGranted(lease) => {
                    Ok(LeaseStatus { id: lease.id, ttl: lease.ttl, remaining: lease.ttl })
                }
                other => Err(astray(&Reply::Applied(other))),
            }
        })
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move { expect!(Lease, self.read(Call::LeaseKeepAlive(id)).await) })
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        Box::pin(async move { expect!(LeaseKeys, self.read(Call::LeaseKeys(id)).await) })
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.write(None, Command::LeaseRevoke { id }).await.map(drop) })
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move { expect!(Lease, self.read(Call::LeaseStatus(id)).await) })
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        Box::pin(async move { expect!(Leases, self.read(Call::Leases).await) })
    }

    /// A command without a session of its own goes with this client's.
    fn apply_once(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        let origin = Some(origin).filter(|origin| *origin != RequestOrigin::default());
        Box::pin(self.write(origin, command))
    }
}

impl Cluster for Remote {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        Box::pin(async move { expect!(Status, self.read(Call::Status).await) })
    }

    fn members(&self, consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(async move { expect!(Members, self.read(Call::Members(consistency)).await) })
    }

    fn add_member(&self, member: NewMember) -> BoxFuture<'_, Result<MemberInfo, ChangeError>> {
        Box::pin(async move { expect!(Member, self.change(Call::AddMember(member)).await) })
    }

    fn remove_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move { self.change(Call::RemoveMember(id)).await.map(drop) })
    }

    fn promote_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move { self.change(Call::PromoteMember(id)).await.map(drop) })
    }

    fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move { self.change(Call::UpdateMember(id, peer_urls)).await.map(drop) })
    }

    fn transfer_leadership(
        &self,
        to: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ChangeError>> {
        Box::pin(
            async move { expect!(Transferred, self.change(Call::TransferLeadership(to)).await) },
        )
    }

    fn invite(&self, valid_for: Duration) -> BoxFuture<'_, Result<String, ChangeError>> {
        Box::pin(async move { expect!(Token, self.change(Call::Invite(valid_for)).await) })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        Box::pin(async move {
            match self.start(Flow::snapshot).await? {
                (Reply::Snapshot(len), parts) => Ok(SnapshotStream { len, parts }),
                (other, _) => Err(astray(&other)),
            }
        })
    }
}

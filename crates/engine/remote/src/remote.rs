//! The client handle, which implements [`Store`] and [`Cluster`] over the native protocol.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_base::{ClusterId, MemberId, encode_to_vec};
use synod_dial::STEP_TIMEOUT;
use synod_keyspace::{Command, CommandOutcome, RequestOrigin};
use synod_store::{
    AttachedKey, BoxFuture, Cluster, ClusterChangeError, Consistency, Error, KeyspaceId,
    KeyspaceStats, LeaseId, LeaseStatus, MemberInfo, MemberStatus, NewMember, RangeRequest,
    RangeResponse, RecordsRequest, RecordsResponse, Revision, SnapshotStream, Store,
    StoreCapabilities, Txn, TxnResponse, Watch, WatchRequest, run_or_defer,
};
use synod_task::{TaskKind, Tasks};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use crate::RemoteOptions;
use crate::dial::ConnectedMember;
use crate::link::{ClusterLink, LinkCommand};
use crate::multiplexer::{
    CallBody, FIRST_ID, IncomingStream, NativeResult, OutgoingCall, QUEUE_CAPACITY,
};
use crate::pump;
use crate::wire::{NativeCall, NativeReply, REQUEST_BYTES_MAX, SIGNED_ONLY};

/// Maximum number of in-flight calls; further callers wait. A member accepts twice as many.
const CALL_PERMITS: u32 = 1024;
/// Long polls for records have a separate limit, so that they cannot block other calls.
const LONG_POLLS_MAX: usize = 1 << 15;
/// A large call takes one extra permit per this many bytes.
const BYTES_PER_PERMIT: usize = 64 << 10;
/// The size of a request without its command: id, tags and origin.
const HEADER_BYTES_MAX: usize = 64;

/// The feature level that introduces streams.
const STREAMS_LEVEL: u32 = 4;

const LINK: TaskKind = TaskKind::transient("store-link").critical();
const PUMP: TaskKind = TaskKind::transient("store-flow");

/// A client of a remote store, connected to one member at a time. Clones share the connection.
///
/// Cancel safety: as documented on [`Store`] and [`Cluster`].
#[derive(Clone, Debug)]
pub struct RemoteStore {
    inner: Arc<RemoteStoreInner>,
}

#[derive(Debug)]
struct RemoteStoreInner {
    commands: mpsc::UnboundedSender<LinkCommand>,
    permits: Arc<Semaphore>,
    long_poll_permits: Arc<Semaphore>,
    next_id: AtomicU64,
    tasks: Tasks,
    peer: watch::Receiver<Result<ConnectedMember, String>>,
}

impl RemoteStore {
    /// Connects to the first member that responds.
    ///
    /// # Errors
    /// Fails with [`Error::Unreachable`] if none responds within the timeout, and with
    /// [`Error::Unsupported`] if the store runs PBFT.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn connect(options: RemoteOptions) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let addresses = options.endpoints.addresses();
            if addresses.is_empty() {
                return Err(Error::Unreachable { reason: "no endpoint was given".into() });
            }
            let (commands, receiver) = mpsc::unbounded_channel();
            let (member, mut peer) = watch::channel(Err("no response yet".into()));
            options.tasks.spawn(LINK, ClusterLink::new(&options, receiver, member).run());
            let connected = async { peer.wait_for(Result::is_ok).await.is_ok() };
            // If any address was learned from the cluster, allow enough time to try them all.
            // Otherwise dead machines could use up the timeout before their replacements are tried.
            let has_learned_address = addresses.iter().any(|address| address.cluster.is_some());
            let round_timeout =
                addresses.iter().filter(|_| has_learned_address).map(|_| STEP_TIMEOUT).sum();
            let _ = tokio::time::timeout(options.timeout.max(round_timeout), connected).await;
            let member = peer.borrow().clone().map_err(|reason| Error::Unreachable { reason })?;
            if member.capabilities == SIGNED_ONLY {
                return Err(Error::runs_pbft());
            }
            let inner = RemoteStoreInner {
                commands,
                permits: Arc::new(Semaphore::new(CALL_PERMITS as usize)),
                long_poll_permits: Arc::new(Semaphore::new(LONG_POLLS_MAX)),
                next_id: AtomicU64::new(FIRST_ID),
                tasks: options.tasks,
                peer,
            };
            Ok(Self { inner: Arc::new(inner) })
        })
    }

    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.peer().cluster
    }

    /// Returns the current or most recently connected member.
    #[must_use]
    pub fn member_id(&self) -> MemberId {
        self.peer().member
    }

    fn peer(&self) -> ConnectedMember {
        *self.inner.peer.borrow().as_ref().expect("the client has connected before")
    }

    fn next_id(&self) -> u64 {
        self.inner.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Acquires permits, submits the call and waits for its result.
    async fn submit(&self, body: CallBody, len: usize) -> (u64, NativeResult) {
        let id = self.next_id();
        let max = REQUEST_BYTES_MAX - HEADER_BYTES_MAX;
        if len > max {
            return (id, Err(Error::TooLarge { len, max }.into()));
        }
        let permits = u32::try_from(1 + len / BYTES_PER_PERMIT).expect("requests are bounded");
        let permits = Arc::clone(&self.inner.permits).acquire_many_owned(permits).await;
        (
            id,
            self.submit_with_permit(id, body, permits.expect("the semaphore is never closed"))
                .await,
        )
    }

    async fn submit_with_permit(
        &self,
        id: u64,
        body: CallBody,
        permit: OwnedSemaphorePermit,
    ) -> NativeResult {
        let (result_tx, result_rx) = oneshot::channel();
        send_command(
            &self.inner.commands,
            LinkCommand::Call(OutgoingCall { id, body, result_tx, permit }),
        );
        let shut_down =
            |_| Err(Error::Stopped { reason: "the client was shut down".into() }.into());
        result_rx.await.unwrap_or_else(shut_down)
    }

    /// Makes a call that the member may hold for up to `wait`. Dropping the future cancels the call
    /// on the member.
    async fn long_poll(&self, call: NativeCall, wait: Duration) -> Result<NativeReply, Error> {
        let permit = Arc::clone(&self.inner.long_poll_permits).acquire_owned().await;
        let id = self.next_id();
        let _guard = LongPollGuard { id, commands: &self.inner.commands };
        let body = CallBody::LongPoll(encode_to_vec(&call), wait);
        self.submit_with_permit(id, body, permit.expect("the semaphore is never closed"))
            .await
            .map_err(store_error)
    }

    async fn call_idempotent(&self, call: NativeCall) -> NativeResult {
        let call = encode_to_vec(&call);
        let len = call.len();
        self.submit(CallBody::Idempotent(call), len).await.1
    }

    async fn read(&self, call: NativeCall) -> Result<NativeReply, Error> {
        self.call_idempotent(call).await.map_err(store_error)
    }

    async fn call_at_most_once(&self, call: NativeCall) -> NativeResult {
        let call = encode_to_vec(&call);
        let len = call.len();
        self.submit(CallBody::AtMostOnce(call), len).await.1
    }

    /// Fails if the member's release does not support record streams. The member would close the
    /// connection on a call that it cannot decode, leaving the outcome of all in-flight calls
    /// unknown.
    fn ensure_streams_supported(&self) -> Result<(), Error> {
        if self.capabilities().streams {
            return Ok(());
        }
        let feature =
            "streams yet: the connected member runs an earlier release; upgrade every member";
        Err(Error::Unsupported { feature: feature.into() })
    }

    async fn write(
        &self,
        origin: Option<RequestOrigin>,
        command: Command,
    ) -> Result<CommandOutcome, Error> {
        if command.feature_level() >= STREAMS_LEVEL {
            self.ensure_streams_supported()?;
        }
        let command = encode_to_vec(&command);
        let (len, is_own_session) = (command.len(), origin.is_none());
        let (_, result) =
            self.submit(CallBody::Write { command, origin, is_own_session }, len).await;
        match result.map_err(store_error)? {
            NativeReply::Applied(outcome) => Ok(outcome),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Starts a watch or snapshot stream and returns the receiver of its parts.
    async fn start_stream<T: Send + 'static>(
        &self,
        new_stream: impl FnOnce(mpsc::Sender<Result<T, Error>>) -> IncomingStream,
    ) -> Result<(NativeReply, mpsc::Receiver<Result<T, Error>>), Error> {
        let (sender, parts) = mpsc::channel(QUEUE_CAPACITY);
        let (id, result) = self.submit(CallBody::Stream(new_stream(sender)), 0).await;
        let reply = result.map_err(store_error)?;
        let (reader, receiver) = mpsc::channel(1);
        let commands = self.inner.commands.clone();
        self.inner.tasks.spawn(PUMP, pump::run(id, parts, reader, commands));
        Ok((reply, receiver))
    }
}

/// Sends a command to the link, batched with this thread's other commands. If the link has stopped,
/// the command is dropped, which closes the caller's result channel.
fn send_command(commands: &mpsc::UnboundedSender<LinkCommand>, command: LinkCommand) {
    let commands = commands.clone();
    run_or_defer(move || drop(commands.send(command)));
}

/// Cancels a long poll on drop. Has no effect once the call has completed.
struct LongPollGuard<'a> {
    id: u64,
    commands: &'a mpsc::UnboundedSender<LinkCommand>,
}

impl Drop for LongPollGuard<'_> {
    fn drop(&mut self) {
        send_command(self.commands, LinkCommand::Dropped(self.id));
    }
}

/// Extracts the store error. Store calls never return another kind.
fn store_error(error: ClusterChangeError) -> Error {
    match error {
        ClusterChangeError::Store(error) => error,
        other => Error::Unknown { reason: other.to_string() },
    }
}

fn unexpected_reply(reply: &NativeReply) -> Error {
    Error::Unknown { reason: format!("unexpected response from the member: {reply:?}") }
}

/// Extracts the value of the expected reply variant.
macro_rules! expect {
    ($kind:ident, $reply:expr) => {
        match $reply? {
            NativeReply::$kind(value) => Ok(value),
            other => Err(unexpected_reply(&other).into()),
        }
    };
}

impl Store for RemoteStore {
    fn capabilities(&self) -> StoreCapabilities {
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
                other => Err(unexpected_reply(&NativeReply::Applied(other))),
            }
        })
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        Box::pin(async move {
            match self.write(None, Command::Txn(txn)).await? {
                CommandOutcome::Txn(response) => Ok(response),
                other => Err(unexpected_reply(&NativeReply::Applied(other))),
            }
        })
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        Box::pin(
            async move { expect!(Range, self.read(NativeCall::Range(request, consistency)).await) },
        )
    }

    fn records(
        &self,
        request: RecordsRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        let wait = request.wait;
        let call = NativeCall::Records(request, consistency);
        Box::pin(async move {
            self.ensure_streams_supported()?;
            match wait.is_zero() {
                true => expect!(Records, self.read(call).await),
                false => expect!(Records, self.long_poll(call, wait).await),
            }
        })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        Box::pin(async move {
            let (reply, batches) =
                self.start_stream(|batches| IncomingStream::watch(request, batches)).await?;
            match reply {
                NativeReply::Watching(start) => Ok(Watch::new(batches, start)),
                other => Err(unexpected_reply(&other)),
            }
        })
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        Box::pin(async move { expect!(Stats, self.read(NativeCall::Stats(keyspace)).await) })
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
                other => Err(unexpected_reply(&NativeReply::Applied(other))),
            }
        })
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move { expect!(Lease, self.read(NativeCall::LeaseKeepAlive(id)).await) })
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        Box::pin(async move { expect!(LeaseKeys, self.read(NativeCall::LeaseKeys(id)).await) })
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.write(None, Command::LeaseRevoke { id }).await.map(drop) })
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move { expect!(Lease, self.read(NativeCall::LeaseStatus(id)).await) })
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        Box::pin(async move { expect!(Leases, self.read(NativeCall::Leases).await) })
    }

    /// Applies a command, using this client's session if `origin` has none.
    fn apply_once(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        let origin = Some(origin).filter(|origin| *origin != RequestOrigin::default());
        Box::pin(self.write(origin, command))
    }
}

impl Cluster for RemoteStore {
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        Box::pin(async move { expect!(Status, self.read(NativeCall::Status).await) })
    }

    fn members(&self, consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        Box::pin(async move { expect!(Members, self.read(NativeCall::Members(consistency)).await) })
    }

    fn add_member(
        &self,
        member: NewMember,
    ) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>> {
        Box::pin(async move {
            expect!(Member, self.call_at_most_once(NativeCall::AddMember(member)).await)
        })
    }

    fn remove_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(
            async move { self.call_at_most_once(NativeCall::RemoveMember(id)).await.map(drop) },
        )
    }

    fn promote_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(
            async move { self.call_at_most_once(NativeCall::PromoteMember(id)).await.map(drop) },
        )
    }

    fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        Box::pin(async move {
            self.call_at_most_once(NativeCall::UpdateMember(id, peer_urls)).await.map(drop)
        })
    }

    fn transfer_leadership(
        &self,
        to: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>> {
        Box::pin(async move {
            expect!(Transferred, self.call_at_most_once(NativeCall::TransferLeadership(to)).await)
        })
    }

    fn invite(&self, valid_for: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>> {
        Box::pin(async move {
            expect!(Token, self.call_at_most_once(NativeCall::Invite(valid_for)).await)
        })
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        Box::pin(async move {
            match self.start_stream(IncomingStream::snapshot).await? {
                (NativeReply::Snapshot(len), parts) => Ok(SnapshotStream { len, parts }),
                (other, _) => Err(unexpected_reply(&other)),
            }
        })
    }
}

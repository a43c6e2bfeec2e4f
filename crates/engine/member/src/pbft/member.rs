//! Opens and shuts down a PBFT member.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use synod_byzantine::{PbftCredentials, PbftReplica};
use synod_crypto::MemberIdentity;
use synod_crypto::ed25519::SigningKey;
use synod_net::{PeerSecurity, PeerTransport};
use synod_pbft::EpochChain;
use synod_replica::{ReplicaOutputs, StoreIdentity};
use synod_sys::lock::LockFile;
use synod_task::Tasks;

use super::cluster::PbftCluster;
use super::inbound::PbftPeerHandler;
use crate::clock::{MonotonicClock, wall_clock};
use crate::core_thread::CoreThread;
use crate::core_thread::any_replica::AnyReplica;
use crate::core_thread::mailbox::Mailbox;
use crate::core_thread::pbft_driver::PbftDriver;
use crate::key_reuse::TrackingSigner;
use crate::leader::LeaderClient;
use crate::member::{OpenMemberError, lock_directory, log_recovery_warnings, random_seed};
use crate::outbox::RaftOutbox;
use crate::store::MemberStore;
use crate::threads::MemberThreads;

/// The configuration of a [`PbftMember`].
#[derive(Debug)]
#[must_use]
pub struct PbftMemberOptions {
    /// Created with owner-only access if it does not exist.
    pub data_dir: PathBuf,
    pub key: SigningKey,
    /// The first roster, and any certificates of later roster changes that the operator supplied.
    pub epochs: EpochChain,
    /// The address of the peer listener.
    pub listen_peer: SocketAddr,
    /// This member's etcd API URLs, for that API's member list.
    pub client_urls: Vec<String>,
    /// Limits and timeouts, which must be equal on all members.
    pub replica: synod_byzantine::PbftReplicaOptions,
    /// The parent of the member's tasks, such as watches.
    pub tasks: Tasks,
}

/// A running PBFT member. Dropping it shuts it down and waits for pending disk writes.
pub struct PbftMember {
    threads: MemberThreads,
    cluster: PbftCluster,
    transport: PeerTransport,
    tasks: Tasks,
    identity: StoreIdentity,
    /// Held until the threads have exited.
    _lock: LockFile,
}

impl PbftMemberOptions {
    /// Returns the default options, with a new task tree.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        key: SigningKey,
        epochs: EpochChain,
        listen_peer: SocketAddr,
    ) -> Self {
        let (replica, tasks) = (synod_byzantine::PbftReplicaOptions::default(), Tasks::new());
        let (data_dir, client_urls) = (data_dir.into(), Vec::new());
        Self { data_dir, key, epochs, listen_peer, client_urls, replica, tasks }
    }
}

impl fmt::Debug for PbftMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PbftMember").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl PbftMember {
    /// Opens the data directory and starts the member. Blocks during recovery.
    ///
    /// # Errors
    /// Fails if the directory is in use, corrupt or another member's, or if the roster does not
    /// list the key.
    pub fn open(options: PbftMemberOptions) -> Result<Self, OpenMemberError> {
        let PbftMemberOptions { data_dir, key, epochs, listen_peer, client_urls, replica, tasks } =
            options;
        let (lock, directory) = lock_directory(&data_dir, replica.machine.segment_bytes)?;
        let (clock, group) = (MonotonicClock::new(), replica.machine.group);
        let seed = random_seed().map_err(OpenMemberError::System)?;
        let signer = TrackingSigner::new(key.clone());
        let credentials = PbftCredentials { epochs, signer: Box::new(signer.clone()) };
        let replica =
            PbftReplica::open((clock.now(), wall_clock()), replica, credentials, seed, &directory)
                .map_err(|source| OpenMemberError::PbftData { path: data_dir.clone(), source })?;
        log_recovery_warnings(replica.recovery_report());
        if !replica.recovery_report().is_new {
            signer.stop_tracking();
        }

        let (identity, tasks) = (replica.identity(), tasks.child());
        let (mailbox, messages) = Mailbox::new();
        let local_identity = MemberIdentity { cluster: identity.cluster, member: identity.member };
        // Start without pinned keys: `PbftDriver::new` pins those of the newest recovered roster.
        let security = PeerSecurity::PinnedKeys { key: Arc::new(key), pins: Default::default() };
        let mut options = synod_net::TransportOptions::new(local_identity, listen_peer, security);
        options.tasks = tasks.clone();
        let transport = PeerTransport::bind(options, PbftPeerHandler::new(mailbox.clone()))?;
        let peers = transport.handle();
        let any_replica =
            AnyReplica::Pbft(Box::new(PbftDriver::new(replica, signer, peers.clone(), group)));
        let outbox = RaftOutbox::new(None, group);
        let build_core = |disk| {
            CoreThread::new(any_replica, None, clock, mailbox.clone(), messages, disk, outbox)
        };
        let (threads, metrics) = MemberThreads::start(
            &data_dir,
            &mailbox,
            Some(peers),
            ReplicaOutputs::new(),
            build_core,
        )
        .map_err(OpenMemberError::System)?;
        let leader = LeaderClient::new(mailbox, None, tasks.clone());
        let cluster = PbftCluster { leader, metrics, client_urls };
        Ok(Self { threads, cluster, transport, tasks, identity, _lock: lock })
    }

    /// Returns a store handle that trusts this member alone. Writes are signed with the member's
    /// key.
    #[must_use]
    pub fn store(&self) -> MemberStore {
        MemberStore::without_streams(self.cluster.leader.clone())
    }

    #[must_use]
    pub fn cluster(&self) -> PbftCluster {
        self.cluster.clone()
    }

    /// Returns the address of the peer listener.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.transport.address()
    }

    #[must_use]
    pub fn identity(&self) -> StoreIdentity {
        self.identity
    }

    /// Completes with the reason once the member halts or is shut down. Cancel safe.
    pub fn stopped(&self) -> impl Future<Output = String> + Send + use<> {
        self.threads.stopped()
    }

    /// Rejects new requests, finishes those from this member's fronts, and closes the directory.
    pub async fn shutdown(self) {
        self.threads.request_shutdown();
        self.threads.stopped().await;
    }
}

impl Drop for PbftMember {
    fn drop(&mut self) {
        self.threads.join();
        self.tasks.cancel();
    }
}

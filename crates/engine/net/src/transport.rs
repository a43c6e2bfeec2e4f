//! The transport: a thread, a listener, and a connection to each peer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, RwLock, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use synod_base::{GroupId, MemberId};
use synod_crypto::ed25519::{PublicKey, SigningKey};
use synod_crypto::{ClusterTrust, member_client_config, member_server_config};
use synod_peer_identity::LocalMembership;
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_task::{TaskKind, Tasks};
use tokio::runtime;
use tokio_rustls::rustls::ServerConfig;

use crate::dial::OutboundAuth;
use crate::foreign_members::ForeignMembers;
use crate::frame::{PeerFrame, PeerFrameKind};
use crate::handler::PeerHandler;
use crate::handshake::{JOIN_HINT, NO_INCARNATION, PeerHello};
use crate::incarnations::IncarnationStore;
use crate::keyring::Keyring;
use crate::listen::{ActiveConnections, CONNECTIONS_MAX, InboundAuth, PeerAcceptor, PeerFront};
use crate::peer::{OutboundPeer, PeerStatus};
use crate::pending_handshakes::PendingHandshakes;
use crate::reloadable_config::ReloadableConfig;
use crate::report_exchange::ReportExchange;
use crate::{PeerSecurity, TransportOptions, duplicate_check};

/// Cancelled tasks are dropped at once, so this only covers a task that is being polled.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// An error from starting a transport.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransportBindError {
    /// The certificate is invalid or belongs to another member.
    #[error("the member's certificate can't be used")]
    Certificate(#[source] synod_crypto::Error),
    /// Another process has a copy of the data directory, and runs as this member.
    #[error(
        "this member runs already at {0}: this data directory is a copy; to run a new member \
         here, empty the directory and start {JOIN_HINT}"
    )]
    AlreadyRunning(String),
    /// The incarnations file cannot be read or written, or marks this member as excluded.
    #[error("the member cannot connect to its peers")]
    Incarnations(#[source] io::Error),
    #[error("can't listen for peers on {address}")]
    Listen {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// Without certificates, any host that reaches the address could impersonate a member.
    #[error("peers on {0} need certificates: they are optional only on loopback addresses")]
    InsecureAddress(SocketAddr),
    /// The certificate is another member's.
    #[error("the certificate is not that of this member")]
    WrongCertificate,
}

/// The reason why a request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PeerRequestError {
    /// The member received the request and declined it.
    #[error("the member declined the request")]
    Declined,
    /// The connection failed or closed. The request may have been delivered.
    #[error("the connection to the member was lost")]
    ConnectionLost,
    /// The request may have been delivered.
    #[error("the member did not respond in time")]
    TimedOut,
    /// The member is not a known peer, or its send queue is full.
    #[error("the request could not be sent")]
    NotSent,
}

/// The connections to and from all peers. Dropping it closes them and joins the transport's thread,
/// so it must not be dropped on that thread.
#[derive(Debug)]
pub struct PeerTransport {
    handle: TransportHandle,
    address: SocketAddr,
    thread: Option<JoinHandle<()>>,
}

/// A cloneable handle that sends to peers.
#[derive(Clone)]
pub struct TransportHandle(Arc<TransportState>);

struct TransportState {
    options: TransportOptions,
    /// `None` under pinned keys, where a peer's claim about an incarnation cannot be trusted.
    incarnations: Option<Arc<IncarnationStore>>,
    /// Weak, because the handler may own a handle, which would form a cycle.
    handler: Weak<dyn PeerHandler>,
    report_exchange: Option<ReportExchange>,
    connections: ActiveConnections,
    foreign_members: Arc<ForeignMembers>,
    outbound_auth: OutboundAuth,
    /// The listener's TLS configuration, if members use certificates.
    server_tls: Option<ReloadableConfig<ServerConfig>>,
    runtime: runtime::Handle,
    tasks: Tasks,
    peers: RwLock<BTreeMap<MemberId, PeerTask>>,
}

/// A peer and the task that keeps its connection.
struct PeerTask {
    peer: Arc<OutboundPeer>,
    tasks: Tasks,
}

impl Drop for PeerTask {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

impl PeerTransport {
    /// Binds the listener, and starts the thread that passes inbound traffic to `handler`.
    ///
    /// One dedicated thread serves all connections. They are cheap, and no unrelated task can delay
    /// a heartbeat there.
    ///
    /// # Errors
    /// Fails if the address is in use, or is not allowed with the configured security.
    pub fn bind(
        options: TransportOptions,
        handler: impl PeerHandler,
    ) -> Result<Self, TransportBindError> {
        Self::bind_erased(options, Arc::new(handler))
    }

    fn bind_erased(
        options: TransportOptions,
        handler: Arc<dyn PeerHandler>,
    ) -> Result<Self, TransportBindError> {
        let address = options.listen;
        let (inbound_auth, outbound_auth) = build_auth(&options)?;
        let server_tls = inbound_auth.tls_config();
        let listen_error = |source| TransportBindError::Listen { address, source };
        let member = options.identity.member;
        let trusts_peers = !matches!(outbound_auth, OutboundAuth::PinnedKeys(_));
        if trusts_peers && !options.own_addresses.is_empty() {
            let own_incarnation = IncarnationStore::open(member, options.data_dir.as_deref());
            let own_incarnation =
                own_incarnation.map_err(TransportBindError::Incarnations)?.own_incarnation();
            let duplicate_address = duplicate_check::find_running(
                &options.own_addresses,
                &outbound_auth,
                options.identity,
                own_incarnation,
            );
            duplicate_address
                .map_or(Ok(()), |address| Err(TransportBindError::AlreadyRunning(address)))?;
        }
        let listener = TcpListener::bind(address).map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;
        let open = || IncarnationStore::open(member, options.data_dir.as_deref()).map(Arc::new);
        let incarnations =
            trusts_peers.then(open).transpose().map_err(TransportBindError::Incarnations)?;
        let connections = ActiveConnections::default();
        let weak_handler = Arc::downgrade(&handler);
        let report_exchange = options.progress_store.clone().zip(incarnations.clone()).map(
            |(progress_store, incarnations)| ReportExchange {
                progress_store,
                incarnations,
                handler: weak_handler.clone(),
            },
        );
        let foreign_members = Arc::default();
        let acceptor = Arc::new(PeerAcceptor {
            identity: options.identity,
            incarnations: incarnations.clone(),
            report_exchange: report_exchange.clone(),
            payload_bytes_max: options.security.payload_bytes_max(),
            feature_level: options.feature_level,
            auth: inbound_auth,
            handler,
            connections: Arc::clone(&connections),
            foreign_members: Arc::clone(&foreign_members),
            warnings: Default::default(),
            data_loss_warnings: Default::default(),
            clone_warnings: Default::default(),
            exclusion_warnings: Default::default(),
        });
        let tasks = options.tasks.child();
        let (startup_sender, startup_receiver) = channel();
        let run = {
            let tasks = tasks.clone();
            move || serve(listener, acceptor, &tasks, &startup_sender)
        };
        let thread = std::thread::Builder::new().name("synod-net".into()).spawn(run);
        let thread = thread.map_err(listen_error)?;
        let runtime = startup_receiver
            .recv()
            .expect("the transport thread reports its startup result")
            .map_err(listen_error)?;
        let peers = RwLock::default();
        let handler = weak_handler;
        let state = TransportState {
            options,
            incarnations,
            handler,
            report_exchange,
            connections,
            foreign_members,
            outbound_auth,
            server_tls,
            runtime,
            tasks,
            peers,
        };
        state.start_progress_tracking();
        let handle = TransportHandle(Arc::new(state));
        Ok(Self { handle, address, thread: Some(thread) })
    }

    /// Returns the listener's address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    #[must_use]
    pub fn handle(&self) -> TransportHandle {
        self.handle.clone()
    }
}

impl Drop for PeerTransport {
    fn drop(&mut self) {
        self.handle.0.tasks.cancel();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been reported.
            let _ = thread.join();
        }
        if let Some(report_exchange) = &self.handle.0.report_exchange {
            report_exchange.progress_store.close();
        }
    }
}

/// Runs the transport's thread. The runtime is created and dropped here, because the transport's
/// owner may be inside another runtime.
fn serve(
    listener: TcpListener,
    acceptor: Arc<PeerAcceptor>,
    tasks: &Tasks,
    startup_sender: &Sender<io::Result<runtime::Handle>>,
) {
    let start = || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        let entered = runtime.enter();
        let listener = FrontListener::inherited(listener.into())?;
        let front = PeerFront { acceptor, tasks: tasks.clone() };
        let server =
            FrontServer::new("peers", [listener], &ConnectionLimit::new(CONNECTIONS_MAX), front);
        // These metrics are discarded, because the member reports its peer connections itself.
        server.start(&ConnectionMetrics::default(), tasks);
        drop(entered);
        Ok(runtime)
    };
    let runtime: runtime::Runtime = match start() {
        Ok(runtime) => runtime,
        Err(error) => return startup_sender.send(Err(error)).unwrap_or_default(),
    };
    let _ = startup_sender.send(Ok(runtime.handle().clone()));
    synod_task::block_on(&runtime, async {
        tasks.cancelled().await;
        // Tasks that miss the timeout are logged, and dropped with the runtime.
        let _ = tasks.shutdown(SHUTDOWN_TIMEOUT).await;
    });
    // Do not wait for a DNS lookup, which can take minutes.
    runtime.shutdown_background();
}

fn build_auth(
    options: &TransportOptions,
) -> Result<(InboundAuth, OutboundAuth), TransportBindError> {
    match &options.security {
        PeerSecurity::MemberCertificates(credentials) => {
            if credentials.identity() != options.identity {
                return Err(TransportBindError::WrongCertificate);
            }
            let server =
                member_server_config(credentials).map_err(TransportBindError::Certificate)?;
            let trust = ClusterTrust::Authority(credentials.authority_certificate().clone());
            let client = member_client_config(trust, Some(credentials))
                .map_err(TransportBindError::Certificate)?;
            Ok((
                InboundAuth::MemberCertificates(server.into()),
                OutboundAuth::MemberCertificates(client.into()),
            ))
        }
        PeerSecurity::HostCertificates(credentials) => Ok((
            InboundAuth::HostCertificates(credentials.server().into()),
            OutboundAuth::HostCertificates(credentials.client().into()),
        )),
        PeerSecurity::PinnedKeys { key, pins } => {
            let keyring = Arc::new(Keyring::new(key, pins));
            Ok((
                InboundAuth::PinnedKeys(keyring.clone(), PendingHandshakes::default()),
                OutboundAuth::PinnedKeys(keyring),
            ))
        }
        PeerSecurity::LoopbackOnly if options.listen.ip().is_loopback() => {
            Ok((InboundAuth::None, OutboundAuth::LoopbackOnly))
        }
        PeerSecurity::LoopbackOnly => Err(TransportBindError::InsecureAddress(options.listen)),
        PeerSecurity::None => Ok((InboundAuth::None, OutboundAuth::None)),
    }
}

impl TransportHandle {
    /// Sets the peers, each with the addresses (`host:port`) to try in turn. Unchanged peers keep
    /// their connections.
    pub fn set_peers(&self, peers: impl IntoIterator<Item = (MemberId, Vec<String>)>) {
        let state = &self.0;
        let mut old = self.0.peers.write().expect("lock poisoned");
        let mut new = BTreeMap::new();
        for (member, addresses) in peers {
            if member == state.options.identity.member || addresses.is_empty() {
                continue;
            }
            let existing =
                old.remove(&member).filter(|existing| existing.peer.addresses == addresses);
            new.insert(member, existing.unwrap_or_else(|| state.connect(member, addresses)));
        }
        *old = new;
    }

    /// Replaces the certificates for new handshakes. Open connections are unaffected. Does nothing
    /// if `security` is of another kind than the current one.
    ///
    /// # Errors
    /// Fails if the certificate is invalid or belongs to another member. The old one then stays in
    /// use.
    pub fn renew_certificates(&self, security: PeerSecurity) -> Result<(), TransportBindError> {
        let (inbound_auth, outbound_auth) =
            build_auth(&TransportOptions { security, ..self.0.options.clone() })?;
        if let (OutboundAuth::HostCertificates(old), OutboundAuth::HostCertificates(new))
        | (OutboundAuth::MemberCertificates(old), OutboundAuth::MemberCertificates(new)) =
            (&self.0.outbound_auth, &outbound_auth)
            && let (Some(server_tls), Some(renewed)) =
                (&self.0.server_tls, inbound_auth.tls_config())
        {
            old.replace(new);
            server_tls.replace(&renewed);
        }
        Ok(())
    }

    /// Replaces all pins under [`PeerSecurity::PinnedKeys`], and does nothing otherwise.
    ///
    /// A member whose pin is changed or removed loses its connections in both directions, and its
    /// send queue. Messages that are being read from it may still be delivered. Other connections
    /// are unaffected.
    pub fn set_pins(&self, pins: impl IntoIterator<Item = (MemberId, PublicKey)>) {
        let pins: BTreeMap<_, _> = pins.into_iter().collect();
        self.0.change_pins(|old| *old = pins);
    }

    /// Replaces this member's key under [`PeerSecurity::PinnedKeys`], and does nothing otherwise.
    ///
    /// New connections use the new key. Open ones continue until the peer changes its pin.
    pub fn set_key(&self, key: &SigningKey) {
        if let OutboundAuth::PinnedKeys(keyring) = &self.0.outbound_auth {
            keyring.set_key(key);
        }
    }

    /// Disconnects removed members and rejects them from now on, also after a restart. Under
    /// [`PeerSecurity::PinnedKeys`], only removes their pins.
    pub fn remove_members(&self, members: &BTreeSet<MemberId>) {
        let Some(incarnations) = &self.0.incarnations else {
            return self.0.change_pins(|pins| pins.retain(|member, _| !members.contains(member)));
        };
        incarnations.mark_removed(members);
        if let Some(report_exchange) = &self.0.report_exchange {
            report_exchange.progress_store.with_detector(|detector| detector.remove(members));
        }
        // A removed member then reconnects, and learns the reason from the rejection.
        let mut connections = self.0.connections.lock().expect("lock poisoned");
        connections.retain(|member, _| !members.contains(member));
    }

    /// Returns a message for the operator if the peers' reports prove that this member is excluded.
    /// Its data directory then never opens again. Always returns `None` under
    /// [`PeerSecurity::PinnedKeys`].
    #[must_use]
    pub fn check_exclusion(&self, local: &LocalMembership<'_>) -> Option<String> {
        self.0.incarnations.as_ref()?.check_exclusion(local).map(|rejection| rejection.to_string())
    }

    /// Sends `frame` to the group's replica on `to`, without blocking. Drops the frame and returns
    /// `false` if `to` is unknown or its queue is full.
    ///
    /// A queued frame can still be lost with its connection. Frames arrive in order and at most
    /// once.
    pub fn send(&self, to: MemberId, group: GroupId, mut frame: PeerFrame) -> bool {
        frame.seal(PeerFrameKind::Message, 0, group);
        self.0.peer(to).is_some_and(|peer| peer.send(frame))
    }

    /// Sends a small request to `to`, and waits up to `timeout` for the response. Works on any
    /// tokio runtime. Cancel safe.
    ///
    /// # Errors
    /// Fails if there is no response. The variant indicates whether the request may have been
    /// delivered.
    pub async fn request(
        &self,
        to: MemberId,
        topic: u16,
        request: &[u8],
        timeout: Duration,
    ) -> Result<Vec<u8>, PeerRequestError> {
        let peer = self.0.peer(to).ok_or(PeerRequestError::NotSent)?;
        let mut pending = peer.request(topic, request).ok_or(PeerRequestError::NotSent)?;
        match tokio::time::timeout(timeout, &mut pending.response).await {
            Err(_) => Err(PeerRequestError::TimedOut),
            Ok(Err(_)) => Err(PeerRequestError::ConnectionLost),
            Ok(Ok(response)) => response.ok_or(PeerRequestError::Declined),
        }
    }

    /// Returns the voters that this member waits for, because its directory is a copy.
    #[must_use]
    pub fn pending_voters(&self) -> Vec<MemberId> {
        let progress_store =
            self.0.report_exchange.as_ref().map(|report_exchange| &report_exchange.progress_store);
        let pending = progress_store.map(|progress_store| {
            progress_store.with_detector(|detector| detector.pending_voters().clone())
        });
        pending.into_iter().flatten().collect()
    }

    /// Returns the peers that were rejected because their directories are old copies or were
    /// emptied.
    #[must_use]
    pub fn rejected_peers(&self) -> Vec<MemberId> {
        self.0.incarnations.iter().flat_map(|store| store.rejected_peers().clone()).collect()
    }

    /// Returns the hosts from which members of other clusters have recently connected.
    #[must_use]
    pub fn foreign_hosts(&self) -> Vec<IpAddr> {
        self.0.foreign_members.hosts()
    }

    /// Returns the status of each peer, sorted by id.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerStatus> {
        let peers = self.0.peers.read().expect("lock poisoned");
        peers.values().map(|entry| entry.peer.status()).collect()
    }
}

impl std::fmt::Debug for TransportHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TransportHandle")
            .field("identity", &self.0.options.identity)
            .finish_non_exhaustive()
    }
}

impl TransportState {
    /// Writes the directory's fingerprint if it is missing, and starts the progress store's tasks.
    fn start_progress_tracking(&self) {
        let Some(ReportExchange { progress_store, incarnations, .. }) = &self.report_exchange
        else {
            return;
        };
        progress_store.with_detector(|detector| detector.remove(&incarnations.removed()));
        progress_store.save();
        let _runtime = self.runtime.enter();
        self.tasks.spawn(TaskKind::long_running("notes"), Arc::clone(progress_store).publish());
        self.tasks
            .spawn(TaskKind::transient("probation"), Arc::clone(progress_store).log_probation());
    }

    fn peer(&self, member: MemberId) -> Option<Arc<OutboundPeer>> {
        let peers = self.peers.read().expect("lock poisoned");
        peers.get(&member).map(|entry| entry.peer.clone())
    }

    /// Applies `change`, and reconnects to each peer whose pin has changed.
    fn change_pins(&self, change: impl FnOnce(&mut BTreeMap<MemberId, PublicKey>)) {
        let OutboundAuth::PinnedKeys(keyring) = &self.outbound_auth else { return };
        // Hold the lock throughout, so that no new frame is sent on a connection with an old key.
        let mut peers = self.peers.write().expect("lock poisoned");
        for member in keyring.change_pins(change) {
            if let Some(entry) = peers.get_mut(&member) {
                *entry = self.connect(member, entry.peer.addresses.clone());
            }
        }
    }

    fn connect(&self, member: MemberId, addresses: Vec<String>) -> PeerTask {
        let peer =
            OutboundPeer::new(member, addresses, &self.options, self.report_exchange.clone());
        let incarnation =
            self.incarnations.as_ref().map_or(NO_INCARNATION, |store| store.own_incarnation());
        let hello = PeerHello {
            from: Some((self.options.identity, incarnation)),
            to: Some((member, None)),
            feature_level: self.options.feature_level,
        };
        let run = peer.clone().run(
            self.outbound_auth.clone(),
            hello,
            self.incarnations.clone(),
            self.handler.clone(),
        );
        let tasks = self.tasks.child();
        let _runtime = self.runtime.enter();
        tasks.spawn(TaskKind::long_running("peer"), run);
        PeerTask { peer, tasks }
    }
}

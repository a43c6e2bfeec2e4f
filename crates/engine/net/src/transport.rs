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
use synod_crypto::{ClusterTrust, member_client, member_server};
use synod_peer_identity::LocalMembership;
use synod_serve::{Entry, Listener, Metrics, Room};
use synod_task::{TaskKind, Tasks};
use tokio::runtime;
use tokio_rustls::rustls::ServerConfig;

use crate::dial::Guard;
use crate::frame::{Frame, Kind};
use crate::handler::Handler;
use crate::hello::{Hello, JOINING, NO_INCARNATION};
use crate::incarnations::Incarnations;
use crate::keyring::Keyring;
use crate::listen::{CONNECTIONS_MAX, Door, Entrance, Listen, Newest};
use crate::lobby::Lobby;
use crate::outsiders::Outsiders;
use crate::peer::{Peer, PeerStatus};
use crate::renewable::Renewable;
use crate::report::Reporter;
use crate::{Options, Security, copy};

/// Tasks are dropped where they stand, so this is only for one that is just running.
const STOP_TIME_MAX: Duration = Duration::from_secs(1);

/// Why a transport could not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// The certificate is not usable, or another member's.
    #[error("the member's certificate can't be used")]
    Certificate(#[source] synod_crypto::Error),
    /// Another process has a copy of the data directory, and runs as this member.
    #[error(
        "this member runs already and answers at {0}: the data directory is a copy of its; to run a new member \
         here, empty the directory and start {JOINING}"
    )]
    Copied(String),
    /// Whom the member has met can't be read or written in its data directory.
    #[error("the member can't meet the others")]
    Incarnations(#[source] io::Error),
    /// The address can't be listened on.
    #[error("can't listen for peers on {address}")]
    Listen {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// Anyone who reaches the address could speak for a member.
    #[error("peers on {0} need certificates: only loopback addresses go without")]
    Unsafe(SocketAddr),
    /// The certificate is another member's.
    #[error("the certificate is not that of this member")]
    WrongCertificate,
}

/// Why a question has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// The member was asked and has none.
    #[error("the member does not answer this now")]
    Declined,
    /// There was or is no connection. Whether the question arrived is unknown.
    #[error("the connection to the member was lost")]
    Lost,
    /// Nothing came in time. Whether the question arrived is unknown.
    #[error("the member did not answer in time")]
    TimedOut,
    /// It was not sent: the member is no peer, or too much waits for it.
    #[error("the question could not be sent")]
    Unsent,
}

/// Connections to and from all peers. Dropping it ends them and waits for its thread, which must
/// not be the one that drops it.
#[derive(Debug)]
pub struct Transport {
    handle: Handle,
    address: SocketAddr,
    thread: Option<JoinHandle<()>>,
}

/// Sends to peers. Clones are the same transport.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

struct Shared {
    options: Options,
    /// Members with pinned keys have none: what a peer says of one could be a lie.
    incarnations: Option<Arc<Incarnations>>,
    /// It may hold a handle, and so this.
    handler: Weak<dyn Handler>,
    reporter: Option<Reporter>,
    newest: Newest,
    outsiders: Arc<Outsiders>,
    guard: Guard,
    /// What the listener shows and trusts, where members have certificates.
    shown: Option<Renewable<ServerConfig>>,
    runtime: runtime::Handle,
    tasks: Tasks,
    peers: RwLock<BTreeMap<MemberId, Connected>>,
}

/// A peer and the task that keeps its connection.
struct Connected {
    peer: Arc<Peer>,
    tasks: Tasks,
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

impl Transport {
    /// Listens, and starts the thread on which everything that arrives is handed to `handler`.
    ///
    /// One thread serves all connections: they cost it little, and it shares no queue with tasks
    /// that may keep a heartbeat waiting.
    ///
    /// # Errors
    /// When the address is taken, or too open for the security asked for.
    pub fn bind(options: Options, handler: impl Handler) -> Result<Self, BindError> {
        Self::bind_erased(options, Arc::new(handler))
    }

    fn bind_erased(options: Options, handler: Arc<dyn Handler>) -> Result<Self, BindError> {
        let address = options.listen;
        let (door, guard) = secure(&options)?;
        let shown = door.certificates();
        let failed = |source| BindError::Listen { address, source };
        let member = options.identity.member;
        let trusts_peers = !matches!(guard, Guard::Keys(_));
        if trusts_peers && !options.own_addresses.is_empty() {
            let own = Incarnations::open(member, options.data_dir.as_deref());
            let own = own.map_err(BindError::Incarnations)?.own();
            let found = copy::find(&options.own_addresses, &guard, options.identity, own);
            found.map_or(Ok(()), |address| Err(BindError::Copied(address)))?;
        }
        let listener = TcpListener::bind(address).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let open = || Incarnations::open(member, options.data_dir.as_deref()).map(Arc::new);
        let incarnations = trusts_peers.then(open).transpose().map_err(BindError::Incarnations)?;
        let newest = Newest::default();
        let weak = Arc::downgrade(&handler);
        let reporter =
            options.notebook.clone().zip(incarnations.clone()).map(|(notebook, incarnations)| {
                Reporter { notebook, incarnations, handler: weak.clone() }
            });
        let outsiders = Arc::default();
        let listen = Arc::new(Listen {
            identity: options.identity,
            incarnations: incarnations.clone(),
            reporter: reporter.clone(),
            payload_bytes_max: options.security.payload_bytes_max(),
            feature_level: options.feature_level,
            door,
            handler,
            newest: Arc::clone(&newest),
            outsiders: Arc::clone(&outsiders),
            warnings: Default::default(),
            replacements: Default::default(),
            twins: Default::default(),
            doubts: Default::default(),
        });
        let tasks = options.tasks.child();
        let (started, start) = channel();
        let run = {
            let tasks = tasks.clone();
            move || serve(listener, listen, &tasks, &started)
        };
        let thread = std::thread::Builder::new().name("synod-net".into()).spawn(run);
        let thread = thread.map_err(failed)?;
        let runtime = start.recv().expect("the thread says how it started").map_err(failed)?;
        let peers = RwLock::default();
        let handler = weak;
        let shared = Shared {
            options,
            incarnations,
            handler,
            reporter,
            newest,
            outsiders,
            guard,
            shown,
            runtime,
            tasks,
            peers,
        };
        shared.keep_notes();
        let handle = Handle(Arc::new(shared));
        Ok(Self { handle, address, thread: Some(thread) })
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The way to send.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.handle.0.tasks.cancel();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been reported.
            let _ = thread.join();
        }
        if let Some(reporter) = &self.handle.0.reporter {
            reporter.notebook.close();
        }
    }
}

/// The transport's thread. The runtime lives and ends here, since the one who binds or drops the
/// transport may be a task of another.
fn serve(
    listener: TcpListener,
    listen: Arc<Listen>,
    tasks: &Tasks,
    started: &Sender<io::Result<runtime::Handle>>,
) {
    let start = || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        let entered = runtime.enter();
        let listener = Listener::inherited(listener.into())?;
        let entrance = Entrance { listen, tasks: tasks.clone() };
        let entry = Entry::new("peers", [listener], &Room::new(CONNECTIONS_MAX), entrance);
        // The member tells itself who is connected.
        entry.open(&Metrics::default(), tasks);
        drop(entered);
        Ok(runtime)
    };
    let runtime: runtime::Runtime = match start() {
        Ok(runtime) => runtime,
        Err(error) => return started.send(Err(error)).unwrap_or_default(),
    };
    let _ = started.send(Ok(runtime.handle().clone()));
    synod_task::block_on(&runtime, async {
        tasks.cancelled().await;
        // Those that outlive it are logged, and end with the runtime.
        let _ = tasks.shutdown(STOP_TIME_MAX).await;
    });
    // Where a peer's name is being looked up, the system may take minutes.
    runtime.shutdown_background();
}

fn secure(options: &Options) -> Result<(Door, Guard), BindError> {
    match &options.security {
        Security::Certificates(credentials) => {
            if credentials.identity() != options.identity {
                return Err(BindError::WrongCertificate);
            }
            let server = member_server(credentials).map_err(BindError::Certificate)?;
            let trust = ClusterTrust::Authority(credentials.authority_certificate().clone());
            let client = member_client(trust, Some(credentials)).map_err(BindError::Certificate)?;
            Ok((Door::Members(server.into()), Guard::Members(client.into())))
        }
        Security::Hosts(credentials) => Ok((
            Door::Hosts(credentials.server().into()),
            Guard::Hosts(credentials.client().into()),
        )),
        Security::Keys { key, pins } => {
            let keyring = Arc::new(Keyring::new(key, pins));
            Ok((Door::Keys(keyring.clone(), Lobby::default()), Guard::Keys(keyring)))
        }
        Security::LoopbackOnly if options.listen.ip().is_loopback() => {
            Ok((Door::Open, Guard::LoopbackOnly))
        }
        Security::LoopbackOnly => Err(BindError::Unsafe(options.listen)),
        Security::None => Ok((Door::Open, Guard::Nothing)),
    }
}

impl Handle {
    /// Who the peers are, with the addresses to try in turn (`host:port`). Connections to peers
    /// that stay as they were go on.
    pub fn set_peers(&self, peers: impl IntoIterator<Item = (MemberId, Vec<String>)>) {
        let shared = &self.0;
        let mut old = self.0.peers.write().expect("nobody panics with it");
        let mut new = BTreeMap::new();
        for (member, addresses) in peers {
            if member == shared.options.identity.member || addresses.is_empty() {
                continue;
            }
            let kept = old.remove(&member).filter(|kept| kept.peer.addresses == addresses);
            new.insert(member, kept.unwrap_or_else(|| shared.connect(member, addresses)));
        }
        *old = new;
    }

    /// Shows and trusts other certificates from the next handshake on. Open connections go on. Security of another
    /// kind than the transport's changes nothing.
    ///
    /// # Errors
    /// When the certificate is not usable, or another member's. The old one stays then.
    pub fn renew(&self, security: Security) -> Result<(), BindError> {
        let (door, guard) = secure(&Options { security, ..self.0.options.clone() })?;
        if let (Guard::Hosts(old), Guard::Hosts(new)) | (Guard::Members(old), Guard::Members(new)) =
            (&self.0.guard, &guard)
            && let (Some(shown), Some(renewed)) = (&self.0.shown, door.certificates())
        {
            old.replace(new);
            shown.replace(&renewed);
        }
        Ok(())
    }

    /// Replaces all pins of [`Security::Keys`]; under any other security it does nothing.
    ///
    /// A member whose pin changes or goes loses its connections in both directions, and what waits for it is
    /// dropped. Messages that are being read from it at this moment may still be handed over. Other
    /// connections go on.
    pub fn set_pins(&self, pins: impl IntoIterator<Item = (MemberId, PublicKey)>) {
        let pins: BTreeMap<_, _> = pins.into_iter().collect();
        self.0.change_pins(|old| *old = pins);
    }

    /// Replaces this member's own key of [`Security::Keys`]; under any other security it does nothing.
    ///
    /// New connections show the new key. The open ones go on until each peer changes its pin.
    pub fn set_key(&self, key: &SigningKey) {
        if let Guard::Keys(keyring) = &self.0.guard {
            keyring.set_key(key);
        }
    }

    /// Talks no more to these members, who were removed. Each that asks why is told so. That is remembered in
    /// the data directory. Under [`Security::Keys`] they only lose their pins.
    pub fn remove(&self, members: &BTreeSet<MemberId>) {
        let Some(incarnations) = &self.0.incarnations else {
            return self.0.change_pins(|pins| pins.retain(|member, _| !members.contains(member)));
        };
        incarnations.remove(members);
        if let Some(reporter) = &self.0.reporter {
            reporter.notebook.with(|memory| memory.remove(members));
        }
        // It connects again, and then it hears why.
        let mut newest = self.0.newest.lock().expect("nobody panics with it");
        newest.retain(|member, _| !members.contains(member));
    }

    /// Whether this member has to believe those who say that it is none any more, standing so: then why, in
    /// words that say what to do. Its data directory can't be opened again. Under [`Security::Keys`] it
    /// believes nobody.
    #[must_use]
    pub fn conclude(&self, standing: &LocalMembership<'_>) -> Option<String> {
        self.0.incarnations.as_ref()?.conclude(standing).map(|refusal| refusal.to_string())
    }

    /// Sends `frame` to the group's replica on `to`. Never waits: when too much waits for `to`, or
    /// it is no peer, the frame is dropped, and this says so. A frame that was taken may still be
    /// lost with the connection; what arrives, arrives once and in order.
    pub fn send(&self, to: MemberId, group: GroupId, mut frame: Frame) -> bool {
        frame.seal(Kind::Message, 0, group);
        self.0.peer(to).is_some_and(|peer| peer.send(frame))
    }

    /// Asks `to` something small and waits for the answer until `deadline` has passed. Needs a
    /// tokio runtime, any. Cancel safe: the question is forgotten.
    ///
    /// # Errors
    /// When there is no answer; each says whether the question may have arrived.
    pub async fn ask(
        &self,
        to: MemberId,
        topic: u16,
        question: &[u8],
        deadline: Duration,
    ) -> Result<Vec<u8>, AskError> {
        let peer = self.0.peer(to).ok_or(AskError::Unsent)?;
        let mut asked = peer.ask(topic, question).ok_or(AskError::Unsent)?;
        match tokio::time::timeout(deadline, &mut asked.answer).await {
            Err(_) => Err(AskError::TimedOut),
            Ok(Err(_)) => Err(AskError::Lost),
            Ok(Ok(answer)) => answer.ok_or(AskError::Declined),
        }
    }

    /// The voters that this member waits for, because its directory is a copy.
    #[must_use]
    pub fn awaited(&self) -> Vec<MemberId> {
        let notebook = self.0.reporter.as_ref().map(|reporter| &reporter.notebook);
        let awaited =
            notebook.map(|notebook| notebook.with(|memory| memory.pending_voters().clone()));
        awaited.into_iter().flatten().collect()
    }

    /// Returns the peers that were refused because their directories are old copies or were emptied.
    #[must_use]
    pub fn refused(&self) -> Vec<MemberId> {
        self.0.incarnations.iter().flat_map(|known| known.refused().clone()).collect()
    }

    /// The hosts from which members of other clusters have called lately.
    #[must_use]
    pub fn outsiders(&self) -> Vec<IpAddr> {
        self.0.outsiders.hosts()
    }

    /// How each peer stands, by id.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerStatus> {
        let peers = self.0.peers.read().expect("nobody panics with it");
        peers.values().map(|connected| connected.peer.status()).collect()
    }
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").field("identity", &self.0.options.identity).finish_non_exhaustive()
    }
}

impl Shared {
    /// Marks a directory that has no mark yet, and starts what looks after the notebook.
    fn keep_notes(&self) {
        let Some(Reporter { notebook, incarnations, .. }) = &self.reporter else { return };
        notebook.with(|memory| memory.remove(&incarnations.removed()));
        notebook.save();
        let _runtime = self.runtime.enter();
        self.tasks.spawn(TaskKind::lasting("notes"), Arc::clone(notebook).publish());
        self.tasks.spawn(TaskKind::errand("probation"), Arc::clone(notebook).remind());
    }

    fn peer(&self, member: MemberId) -> Option<Arc<Peer>> {
        let peers = self.peers.read().expect("nobody panics with it");
        peers.get(&member).map(|connected| connected.peer.clone())
    }

    /// Starts anew with each peer whose pin is another after `change`.
    fn change_pins(&self, change: impl FnOnce(&mut BTreeMap<MemberId, PublicKey>)) {
        let Guard::Keys(keyring) = &self.guard else { return };
        // Held throughout, so that nothing sent from here on leaves by a connection to an old key.
        let mut peers = self.peers.write().expect("nobody panics with it");
        for member in keyring.change_pins(change) {
            if let Some(connected) = peers.get_mut(&member) {
                *connected = self.connect(member, connected.peer.addresses.clone());
            }
        }
    }

    fn connect(&self, member: MemberId, addresses: Vec<String>) -> Connected {
        let peer = Peer::new(member, addresses, &self.options, self.reporter.clone());
        let incarnation = self.incarnations.as_ref().map_or(NO_INCARNATION, |known| known.own());
        let hello = Hello {
            from: Some((self.options.identity, incarnation)),
            to: Some((member, None)),
            feature_level: self.options.feature_level,
        };
        let run = peer.clone().run(
            self.guard.clone(),
            hello,
            self.incarnations.clone(),
            self.handler.clone(),
        );
        let tasks = self.tasks.child();
        let _runtime = self.runtime.enter();
        tasks.spawn(TaskKind::lasting("peer"), run);
        Connected { peer, tasks }
    }
}

//! Opening and shutting down a member.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use synod_base::MemberId;
use synod_crypto::{ClusterCa, MemberIdentity};
use synod_net::{BindError, Notebook, Security, Transport};
use synod_peer_identity::{MemberProgress, RollbackDetector};
use synod_raft::RaftRole;
use synod_replica::{FlightRecorder, RecoveryReport, Replica, StoreIdentity};
use synod_store::CertificateEnd;
use synod_sys::lock::{self, LockFile};
use synod_task::{TaskKind, Tasks};
use thiserror::Error as ThisError;
use tokio::sync::watch;

use crate::addresses::{self, AddressFile, Peers};
use crate::beginning::Beginning;
use crate::clock::Clock;
use crate::cluster::MemberCluster;
use crate::core_thread::CoreThread;
use crate::core_thread::mailbox::{Mailbox, Message};
use crate::core_thread::protocol::Protocol;
use crate::desk::Desk;
use crate::desk::authority::{Custody, signer};
use crate::desk::checkup::Surroundings;
use crate::desk::doubt::Start;
use crate::directory::{Directory, make_directory};
use crate::divergence::{Monitor, marker};
use crate::error::store_error;
use crate::flight::{self, Flight};
use crate::gauges::Gauges;
use crate::inbound::Inbound;
use crate::leader::Leader;
use crate::outbox::Outbox;
use crate::presence::{Announcement, Presence, reach};
use crate::store::MemberStore;
use crate::threads::Threads;
use crate::url::{host_and_port, is_same_place};
use crate::view::voters;

/// Where and how a member runs.
#[derive(Clone)]
#[must_use]
pub struct Options {
    /// The directory with its data. It is made unless it exists, for this user only.
    pub data_dir: PathBuf,
    pub replica: synod_replica::ReplicaOptions,
    /// Bytes of what the member is told that are kept for later inspection; none unless set. A
    /// member that stops by itself leaves them in `flight.recording` in its data directory.
    pub flight_recorder_bytes: Option<usize>,
    /// What the member begins with if its directory is empty; a cluster of its own unless set.
    pub beginning: Option<Beginning>,
    /// How others reach the member, unless it is to be alone.
    pub network: Option<Network>,
    /// The operator vouches that the directory, if it is a copy, holds all that the member ever had.
    pub is_moved: bool,
    /// Where the authority is written if another member hands it over; it is not taken unless set.
    pub authority_file: Option<PathBuf>,
    /// Where watches run as tasks.
    pub tasks: Tasks,
}

/// How other members reach this one.
#[derive(Clone, Debug)]
pub struct Network {
    /// Where it listens; port 0 takes a free one.
    pub listen: SocketAddr,
    /// How members make sure of each other.
    pub security: Security,
    /// Signs the certificates of members that join here.
    pub authority: Option<Arc<ClusterCa>>,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("data_dir", &self.data_dir).finish_non_exhaustive()
    }
}

impl Options {
    /// The usual bounds, and a task tree of the member's own.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            replica: synod_replica::ReplicaOptions::default(),
            flight_recorder_bytes: None,
            beginning: None,
            network: None,
            authority_file: None,
            is_moved: false,
            tasks: Tasks::new(),
        }
    }
}

/// Why a member can't be opened. Nothing was changed in its data.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum OpenError {
    /// The directory can't be made or read.
    #[error("the data directory {path} can't be opened", path = .path.display())]
    Directory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The data is damaged, or of a newer release.
    #[error("the data directory {path} can't be opened", path = .path.display())]
    Data {
        path: PathBuf,
        /// Which file, where, and what to do.
        #[source]
        source: synod_replica::MachineOpenError,
    },
    /// The member stopped earlier because its log differs from the majority's.
    #[error("{0}")]
    Diverged(String),
    /// The disk has no room for the log that a new member begins with.
    #[error("the disk of {path} is full: the store needs {} MiB there", .needed >> 20, path = .path.display())]
    Full {
        path: PathBuf,
        /// What it takes, in bytes.
        needed: u64,
    },
    /// Another process has the directory open, or the lock can't be taken.
    #[error(transparent)]
    Lock(#[from] lock::Error),
    /// Others could not reach the member.
    #[error(transparent)]
    Network(#[from] BindError),
    /// The data of a PBFT member is damaged, or does not go with the roster and the key.
    #[error("the data directory {path} can't be opened", path = .path.display())]
    Party {
        path: PathBuf,
        #[source]
        source: synod_byzantine::PbftOpenError,
    },
    /// The system has no randomness or no thread to give.
    #[error("a member can't be started")]
    System(#[source] io::Error),
}

/// A running member. Dropping it shuts it down and waits for what is on its way to disk.
pub struct Member {
    mailbox: Mailbox,
    leader: Leader,
    transport: Option<Transport>,
    desk: Desk,
    gauges: Gauges,
    data_dir: PathBuf,
    /// Where the others were at the start.
    known: Peers,
    tasks: Tasks,
    feature_level: u32,
    threads: Threads,
    report: RecoveryReport,
    identity: StoreIdentity,
    /// Held until the threads have ended.
    _lock: LockFile,
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl Member {
    /// Opens the data directory and starts the member. Blocks while the state is read back.
    ///
    /// # Errors
    /// When the directory is in use, damaged, of a newer release, or can't be read or written.
    pub fn open(options: Options) -> Result<Self, OpenError> {
        let Options {
            data_dir,
            replica,
            flight_recorder_bytes,
            beginning,
            network,
            is_moved,
            authority_file,
            tasks,
        } = options;
        let in_directory = |source| OpenError::Directory { path: data_dir.clone(), source };
        let (lock, directory) = claim_directory(&data_dir, replica.segment_bytes)?;
        let surroundings = Surroundings::new(&data_dir, replica.segment_bytes);
        let clock = Clock::new();
        let beginning = beginning.map_or_else(Beginning::alone, Ok).map_err(OpenError::System)?;
        let Beginning { fresh, addresses } = beginning;
        let seed = random_seed().map_err(OpenError::System)?;
        // What the directory says is newer than what the member was once told.
        let file = AddressFile::new(&data_dir);
        let noted = file.read_peers().map_err(in_directory)?;
        let is_noted = noted.is_some();
        let noted = noted.unwrap_or_else(|| addresses::peers(addresses));
        let known = addresses::addresses(&noted);
        let (group, feature_level) = (replica.group, replica.feature_level);
        let now = clock.now();
        let mut flight = flight_recorder_bytes.map(|bytes| Flight {
            recorder: FlightRecorder::new(bytes, now, &replica, &fresh, seed, &directory),
            file: data_dir.join(flight::FILE_NAME),
        });
        let (mut replica, outputs) = Replica::open(now, replica, fresh, seed, &directory)
            .map_err(|source| OpenError::Data { path: data_dir.clone(), source })?;
        if let Some(flight) = &mut flight {
            flight.recorder.record_open(now, &replica, &outputs);
        }
        let (report, identity) = (replica.recovery_report().clone(), replica.identity());
        if let Some(reason) = marker::read(&data_dir, identity.member).map_err(in_directory)? {
            return Err(OpenError::Diverged(reason));
        }
        warn_of(&report);

        let (mailbox, messages) = Mailbox::new();
        let tasks = tasks.child();
        let desk = Arc::new(OnceLock::new());
        let inbound = Inbound::new(mailbox.clone(), group, Arc::clone(&desk));
        let (authority, is_guarded) = guard(network.as_ref());
        let custody =
            Custody::new(network.as_ref().map(|network| &network.security), authority_file);
        let told: Vec<MemberId> = known.iter().map(|(member, _)| *member).collect();
        let notebook =
            network.as_ref().map(|_| open_notebook(&data_dir, &mut replica, &told, is_moved));
        let notebook = notebook.transpose().map_err(in_directory)?;
        // Nothing was written yet: a member that nobody could reach leaves its directory as it was.
        let transport = network
            .map(|network| {
                let own = known.iter().filter(|(id, _)| is_noted && *id == identity.member);
                let own = own.flat_map(|(_, urls)| urls).filter_map(|url| host_and_port(url));
                let mut options = transport_options(network, &data_dir, identity, own.collect());
                options.feature_level = feature_level;
                options.notebook.clone_from(&notebook);
                options.tasks = tasks.clone();
                Transport::bind(options, inbound)
            })
            .transpose()?;
        if !is_noted {
            file.write(&known).map_err(in_directory)?;
        }
        let peers = transport.as_ref().map(Transport::handle);
        peers.iter().for_each(|peers| reach(peers, &known));
        let leader = Leader::new(mailbox.clone(), peers.clone(), tasks.clone());
        let own_desk = Desk {
            cluster: identity.cluster,
            leader: leader.clone(),
            is_guarded,
            authority: watch::Sender::new(authority),
            start: Start { is_new: report.is_new, told },
            custody,
            surroundings,
            letting_in: Arc::default(),
        };
        let desk = desk.get_or_init(|| own_desk).clone();
        let outbox = Outbox::new(peers.clone(), group);
        let protocol = Protocol::Raft(Box::new(replica));
        let core = |disk| {
            CoreThread::new(protocol, flight, clock, mailbox.clone(), messages, disk, outbox)
                .with_notebook(notebook)
        };
        let (threads, gauges) =
            Threads::start(&data_dir, &mailbox, peers, outputs, core).map_err(OpenError::System)?;
        let _lock = lock;
        Ok(Self {
            mailbox,
            leader,
            transport,
            desk,
            gauges,
            data_dir,
            known: noted,
            tasks,
            feature_level,
            threads,
            report,
            identity,
            _lock,
        })
    }

    /// The port to this member.
    #[must_use]
    pub fn store(&self) -> MemberStore {
        MemberStore::for_clients(self.leader.clone())
    }

    /// The port to the cluster that the member belongs to.
    #[must_use]
    pub fn cluster(&self) -> MemberCluster {
        let (data_dir, known) = (self.data_dir.clone(), self.known.clone());
        MemberCluster::new(data_dir, known, self.desk.clone(), self.gauges.clone())
    }

    /// Where other members connect.
    #[must_use]
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.transport.as_ref().map(Transport::address)
    }

    /// Tells the other members who this one is, as soon as there is a leader, and follows where
    /// they are. Also starts comparing checksums with them. Needs a tokio runtime.
    pub fn announce(&self, announcement: Announcement) {
        let file = AddressFile::new(&self.data_dir);
        let noted = file.read_peers().ok().flatten();
        let presence = Presence {
            id: self.identity.member,
            announcement,
            feature_level: self.feature_level,
            store: MemberStore::new(self.leader.clone()),
            leader: self.leader.clone(),
            peers: self.transport.as_ref().map(Transport::handle),
            file,
            known: noted.unwrap_or_else(|| self.known.clone()),
        };
        self.tasks.spawn(TaskKind::lasting("presence"), presence.run());
        let monitor =
            Monitor::new(self.identity.member, self.leader.clone(), self.data_dir.clone());
        self.tasks.spawn(TaskKind::lasting("checksums"), monitor.run());
    }

    /// Completes once a comparison of checksums with the reachable voters allows this member to serve clients. That
    /// requires a quorum and a call of [`announce`](Self::announce). Cancel safe.
    pub async fn verified(&self) {
        self.leader.divergence.verified().await;
    }

    /// Where the others looked for this member when it last heard from them.
    #[must_use]
    pub fn known_at(&self) -> &[String] {
        self.known.get(&self.identity.member).map_or(&[], |own| &own.peer_urls)
    }

    /// The name of another member that was last known at one of these URLs.
    #[must_use]
    pub fn other_known_at(&self, urls: &[String]) -> Option<&str> {
        let is_there = |known: &String| urls.iter().any(|url| is_same_place(url, known));
        let mut others = self.known.iter().filter(|(id, _)| **id != self.identity.member);
        others.find(|(_, peer)| peer.peer_urls.iter().any(is_there)).map(|(_, peer)| &*peer.name)
    }

    /// Has each checkup name the certificates that `ends` tells of. It may block. Only the first call counts.
    pub fn tell_certificates(
        &self,
        ends: impl Fn() -> Vec<CertificateEnd> + Send + Sync + 'static,
    ) {
        self.desk.surroundings.certificates.get_or_init(|| Box::new(ends));
    }

    /// Shows peers other certificates from the next connection on, and trusts other authorities.
    ///
    /// # Errors
    /// When the certificate is not usable, or another member's. The old one stays then.
    pub fn renew(&self, security: Security) -> Result<(), BindError> {
        if let Some(transport) = &self.transport {
            let signer = signer(&security);
            transport.handle().renew(security)?;
            self.desk.custody.trust(signer);
        }
        Ok(())
    }

    /// Signs the certificates of members that join here with `authority` from now on.
    pub fn sign_with(&self, authority: ClusterCa) {
        self.desk.authority.send_replace(Some(Arc::new(authority)));
    }

    /// What was found when the directory was opened.
    #[must_use]
    pub fn recovery_report(&self) -> &RecoveryReport {
        &self.report
    }

    /// Whose data the directory holds.
    #[must_use]
    pub fn identity(&self) -> StoreIdentity {
        self.identity
    }

    /// What the member was told lately, to be read with [`synod_replica::Recording`]; `None` unless
    /// [`flight_recorder_bytes`](Options::flight_recorder_bytes) is set.
    ///
    /// # Errors
    /// When the member has stopped, or is busy.
    pub async fn flight_recording(&self) -> Result<Option<Vec<u8>>, synod_store::Error> {
        self.mailbox.ask(Message::FlightRecording).await.map_err(store_error)
    }

    /// Completes with the reason once the member stops by itself, as it does when its disk fails,
    /// or is shut down. Cancel safe.
    pub fn stopped(&self) -> impl Future<Output = String> + Send + use<> {
        self.threads.ended()
    }

    /// Hands leadership over if it can, stops taking requests, finishes those taken, ends the
    /// watches, and closes the directory.
    pub async fn shutdown(self) {
        self.hand_over().await;
        self.threads.ask_to_end();
        self.threads.ended().await;
    }

    /// Hands leadership over if this member has it: otherwise the others would first have to miss
    /// their leader.
    pub async fn hand_over(&self) {
        let Ok(view) = self.leader.view().await else { return };
        if view.status.role == RaftRole::Leader
            && !view.membership.is_only_voter(view.status.id)
            && let Err(error) = self.leader.transfer(None).await
        {
            tracing::warn!(%error, "leadership could not be handed over");
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.threads.join();
        self.tasks.cancel();
    }
}

/// Makes the directory if need be, and takes it for this process.
pub(crate) fn claim_directory(
    path: &Path,
    segment_bytes: u32,
) -> Result<(LockFile, Directory<'_>), OpenError> {
    let in_directory = |source| OpenError::Directory { path: path.to_owned(), source };
    make_directory(path).map_err(in_directory)?;
    let lock = LockFile::acquire(&path.join("lock"))?;
    let directory = Directory::new(path).map_err(in_directory)?;
    // It would be waited for, while nobody can use the store.
    let needed = segment_bytes.into();
    if !directory.has_log() && !synod_sys::file::has_room(path, needed) {
        return Err(OpenError::Full { path: path.to_owned(), needed });
    }
    Ok((lock, directory))
}

fn open_notebook(
    data_dir: &Path,
    replica: &mut Replica,
    told: &[MemberId],
    is_moved: bool,
) -> io::Result<Arc<Notebook>> {
    let voters = voters(replica.identity().member, replica.raft().membership(), told);
    let remember = |notes: &[(MemberId, MemberProgress)]| {
        notes.iter().for_each(|(_, note)| replica.restore_commit(note.position));
        RollbackDetector::new(replica.raft(), notes)
    };
    Notebook::open(data_dir, voters, is_moved, remember).map(Arc::new)
}

/// Tells the operator what a start had to do without.
pub(crate) fn warn_of(report: &RecoveryReport) {
    for file in &report.corrupt_snapshots {
        tracing::warn!(%file, "a damaged snapshot was done without");
    }
    if let Some(file) = report.missing {
        tracing::warn!(%file, "a lost snapshot was done without");
    }
    if let Some(damage) = &report.log_damage {
        tracing::warn!(%damage, "the member goes on without a part of its log");
    }
}

/// Who signs certificates here, and whether members need such.
fn guard(network: Option<&Network>) -> (Option<Arc<ClusterCa>>, bool) {
    let authority = network.and_then(|network| network.authority.clone());
    let is_guarded =
        network.is_some_and(|network| matches!(network.security, Security::Certificates(_)));
    (authority, is_guarded)
}

fn transport_options(
    network: Network,
    data_dir: &Path,
    identity: StoreIdentity,
    own_addresses: Vec<String>,
) -> synod_net::Options {
    let StoreIdentity { cluster, member } = identity;
    let identity = MemberIdentity { cluster, member };
    let mut options = synod_net::Options::new(identity, network.listen, network.security);
    options.data_dir = Some(data_dir.to_owned());
    options.own_addresses = own_addresses;
    options
}

pub(crate) fn random_seed() -> io::Result<u64> {
    synod_sys::random::bytes().map(u64::from_le_bytes)
}

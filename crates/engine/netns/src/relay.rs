//! Makes a container's outgoing connections on its behalf.
//!
//! The kernel holds each SYN while the relay connects to the real target. On success the SYN is
//! redirected to the relay's listener, and otherwise it is refused. A `connect` in the container
//! therefore succeeds only if the target accepted it. In the mesh, the data plane connects instead.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::rc::Rc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use crate::decision::{self, Resolution, Target};
use crate::mesh::DataPlaneConnection;
use crate::namespace::RelaySockets;
use crate::syn_queue::{Syn, SynQueue, Verdict};
use crate::table::TableReader;
use crate::{MeshDestination, MeshRequest, MeshResponse, NetworkSpec, dial, dns, splice, uplink};

/// The most connections that wait for their target. The kernel's queue holds 1,024 packets.
const CONNECTING_MAX: usize = 1000;
/// Keeps a request to the data plane within its length limit.
const CANDIDATES_MAX: usize = 64;
const CONNECTIONS_MAX: usize = 16_384;
/// Two sockets, and a pipe for each direction.
const DESCRIPTORS_PER_CONNECTION: usize = 6;
const DESCRIPTORS_RESERVED: usize = dns::FORWARDED_MAX + 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// A client that has not completed its handshake after this time has given up.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Relay {
    spec: NetworkSpec,
    table: RefCell<TableReader>,
    queue: SynQueue,
    /// The source and destination of each held SYN.
    connecting: RefCell<BTreeSet<(SocketAddrV4, SocketAddrV4)>>,
    /// Connections that wait for their client, by destination and serial number. The source is no
    /// part of the key, because the redirection may change its port.
    redirected: RefCell<BTreeMap<(SocketAddrV4, u64), oneshot::Sender<Client>>>,
    /// Rotates each service's connections over its instances.
    turns: RefCell<BTreeMap<Ipv4Addr, usize>>,
    names: Rc<RefCell<dns::ResolvedNames>>,
    serial: Cell<u64>,
    connections_left: Cell<usize>,
    /// Has one more reference for each client whose data is not yet all passed on.
    sending: Rc<()>,
}

/// The other side of a container's connection.
enum Upstream {
    DataPlane(DataPlaneConnection),
    Resolver,
    Stream(TcpStream),
}

struct Client {
    stream: TcpStream,
    sending: Rc<()>,
}

impl Relay {
    /// Spawns the relay's tasks on the current `LocalSet`.
    pub(crate) fn spawn(spec: NetworkSpec, sockets: RelaySockets) -> io::Result<Rc<Self>> {
        let limit = usize::try_from(synod_sys::limit::raise_open_files()?).unwrap_or(usize::MAX);
        let connections = limit.saturating_sub(DESCRIPTORS_RESERVED) / DESCRIPTORS_PER_CONNECTION;
        let relay = Rc::new(Self {
            table: TableReader::new(&spec.data_dir, &spec.app).into(),
            spec,
            queue: SynQueue::new(sockets.queue)?,
            connecting: RefCell::default(),
            redirected: RefCell::default(),
            turns: RefCell::default(),
            names: Rc::default(),
            serial: Cell::new(0),
            connections_left: Cell::new(connections.clamp(16, CONNECTIONS_MAX)),
            sending: Rc::default(),
        });
        let (names, dns) = (relay.clone(), UdpSocket::from_std(sockets.dns)?);
        spawn_local(dns::serve_udp(dns, relay.names.clone(), move |name| names.resolve(name)));
        spawn_local(relay.clone().accept(TcpListener::from_std(sockets.listener)?));
        spawn_local(relay.clone().read_queue());
        Ok(relay)
    }

    /// Passes on what the container sent before it exited.
    pub(crate) async fn flush(&self) {
        let flushed = async {
            while Rc::strong_count(&self.sending) > 1 || !self.redirected.borrow().is_empty() {
                // This runs only at exit, so connections need not signal their end.
                sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = timeout(FLUSH_TIMEOUT, flushed).await;
    }

    fn resolve(&self, name: &str) -> Resolution {
        decision::resolve(self.table.borrow_mut().current(), &self.spec, name)
    }

    async fn read_queue(self: Rc<Self>) {
        loop {
            let syn = self.queue.next().await;
            if let Some(verdict) = self.on_syn(syn) {
                self.queue.release(syn, verdict);
            }
        }
    }

    /// Returns `None` if a new task decides.
    fn on_syn(self: &Rc<Self>, syn: Syn) -> Option<Verdict> {
        let (target, destination) = {
            let mut table = self.table.borrow_mut();
            let table = table.current();
            let target = decision::target(table, &self.spec, syn.destination);
            let mesh = self.spec.mesh.as_ref();
            let destination = mesh
                .and_then(|mesh| decision::mesh_destination(table, mesh, &target, syn.destination));
            (target, destination)
        };
        let (mut connecting, flow) = (self.connecting.borrow_mut(), (syn.source, syn.destination));
        if target == Target::Local && destination.is_none() {
            return Some(Verdict::Pass);
        }
        if connecting.contains(&flow) {
            // This is a retransmission.
            return Some(Verdict::Discard);
        }
        if connecting.len() >= CONNECTING_MAX || self.connections_left.get() == 0 {
            return Some(Verdict::Refuse);
        }
        connecting.insert(flow);
        self.connections_left.update(|left| left - 1);
        let relay = self.clone();
        spawn_local(async move {
            relay.serve(syn, target, destination).await;
            relay.connections_left.update(|left| left + 1);
        });
        None
    }

    async fn serve(&self, syn: Syn, target: Target, destination: Option<MeshDestination>) {
        let connected = async {
            match self.connect_in_mesh(&target, destination, syn.destination).await? {
                Some(data_plane) => Ok(Upstream::DataPlane(data_plane)),
                None => self.connect(target, syn.destination).await,
            }
        };
        let result = timeout(CONNECT_TIMEOUT, connected).await;
        self.connecting.borrow_mut().remove(&(syn.source, syn.destination));
        let upstream = match result.unwrap_or(Err(Verdict::Refuse)) {
            Ok(upstream) => upstream,
            Err(verdict) => return self.queue.release(syn, verdict),
        };
        let Some(Client { stream, sending }) = self.redirect(syn).await else { return };
        match upstream {
            Upstream::DataPlane(data_plane) => data_plane.pass(&stream),
            Upstream::Resolver => {
                drop(
                    Box::pin(dns::serve_tcp(stream, &self.names, |name| self.resolve(name))).await,
                );
            }
            Upstream::Stream(upstream) => splice::join(stream, upstream, sending).await,
        }
    }

    /// Returns `None` if the connection does not concern the mesh.
    async fn connect_in_mesh(
        &self,
        target: &Target,
        destination: Option<MeshDestination>,
        to: SocketAddrV4,
    ) -> Result<Option<DataPlaneConnection>, Verdict> {
        let Some((mut destination, mesh)) = destination.zip(self.spec.mesh.as_ref()) else {
            return Ok(None);
        };
        if to.ip().is_loopback() && !self.is_unused(to).await {
            return Err(Verdict::Pass);
        }
        match &mut destination {
            MeshDestination::Instances { candidates, .. } => {
                self.rotate(candidates, to);
                candidates.truncate(CANDIDATES_MAX);
            }
            MeshDestination::Loopback { .. } => {}
            MeshDestination::Outside { names, .. } => {
                *names = self.names.borrow_mut().lookup(*to.ip());
                let hosts = self.spec.hosts.iter().filter(|(_, it)| it.parse() == Ok(*to.ip()));
                names.extend(hosts.map(|(name, _)| name.to_ascii_lowercase()));
            }
        }
        let request = MeshRequest {
            app: self.spec.app.clone(),
            service: mesh.service.clone(),
            caller: self.spec.address,
            is_open_without_mesh: mesh.listens_on_loopback || *target != Target::Local,
            destination,
        };
        match DataPlaneConnection::open(&self.spec.data_dir, &request).await {
            Ok(data_plane) => Ok(Some(data_plane)),
            Err(MeshResponse::Unmeshed) => Ok(None),
            Err(_) => Err(Verdict::Refuse),
        }
    }

    /// Returns a verdict if there is nothing to relay.
    async fn connect(&self, target: Target, to: SocketAddrV4) -> Result<Upstream, Verdict> {
        let is_process = self.spec.mesh.as_ref().is_some_and(|mesh| mesh.listens_on_loopback);
        let stream = match target {
            Target::Closed => None,
            Target::Daemon(listener) if !to.ip().is_loopback() || self.is_unused(to).await => {
                dial::connect_discovery(listener).await.ok()
            }
            Target::Containers(instances) => self.connect_any(instances, to).await,
            Target::Forwarded if self.is_unused(to).await => TcpStream::connect(to).await.ok(),
            // A process's app has left the mesh, and its replacement will share the host's ports.
            Target::Local if is_process && to.ip().is_loopback() => {
                TcpStream::connect(to).await.ok()
            }
            Target::Daemon(_) | Target::Forwarded | Target::Local => return Err(Verdict::Pass),
            Target::Host(address) => TcpStream::connect(address).await.ok(),
            Target::Resolver => return Ok(Upstream::Resolver),
        };
        stream.map(Upstream::Stream).ok_or(Verdict::Refuse)
    }

    fn rotate(&self, instances: &mut [Ipv4Addr], to: SocketAddrV4) {
        if let count @ 2.. = instances.len() {
            let mut turns = self.turns.borrow_mut();
            // Callers start at different instances, since many make only one connection.
            let turn = turns.entry(*to.ip()).or_insert(self.spec.address.octets()[3].into());
            *turn = (*turn + 1) % count;
            instances.rotate_left(*turn);
        }
    }

    async fn connect_any(
        &self,
        mut instances: Vec<Ipv4Addr>,
        to: SocketAddrV4,
    ) -> Option<TcpStream> {
        self.rotate(&mut instances, to);
        let (remote, local): (Vec<_>, Vec<_>) = {
            let mut table = self.table.borrow_mut();
            let remote = &table.current().remote;
            instances.iter().partition(|instance| remote.contains(instance))
        };
        if remote.is_empty() {
            return self.connect_local(local, to.port()).await;
        }
        // Only the data plane knows whether a remote instance should give its turn to a local one.
        if local.first().is_some_and(|first| *first != instances[0])
            && let Ok(stream) = uplink::connect(&self.spec, &instances, to.port()).await
        {
            return Some(stream);
        }
        match self.connect_local(local, to.port()).await {
            None => uplink::connect(&self.spec, &remote, to.port()).await.ok(),
            stream => stream,
        }
    }

    async fn connect_local(&self, instances: Vec<Ipv4Addr>, port: u16) -> Option<TcpStream> {
        for instance in instances {
            let target = SocketAddrV4::new(instance, port);
            if let Ok(socket) = dial::socket_in(&self.spec.data_dir, instance).await
                && let Ok(stream) = dial::connect_from(socket, self.spec.address, target).await
            {
                return Some(stream);
            }
        }
        None
    }

    /// Returns whether the container has no listener at `address`.
    async fn is_unused(&self, address: SocketAddrV4) -> bool {
        let socket = dial::socket_in(&self.spec.data_dir, self.spec.address).await;
        socket.and_then(|it| it.set_reuseaddr(true).and_then(|()| it.bind(address.into()))).is_ok()
    }

    /// Lets `syn` through to the listener, and waits for its connection.
    async fn redirect(&self, syn: Syn) -> Option<Client> {
        let key = (syn.destination, self.serial.replace(self.serial.get() + 1));
        let (sender, receiver) = oneshot::channel();
        self.redirected.borrow_mut().insert(key, sender);
        self.queue.release(syn, Verdict::Redirect);
        let client = timeout(HANDSHAKE_TIMEOUT, receiver).await;
        self.redirected.borrow_mut().remove(&key);
        client.ok()?.ok()
    }

    async fn accept(self: Rc<Self>, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => match self.take_redirected(&stream) {
                    Some(task) => drop(task.send(Client { stream, sending: self.sending.clone() })),
                    None => splice::reset(&stream),
                },
                // Without free descriptors, an immediate retry would spin.
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        }
    }

    /// Takes the newest connection to the client's destination, so that abandoned ones expire.
    fn take_redirected(&self, client: &TcpStream) -> Option<oneshot::Sender<Client>> {
        let to = rustix::net::sockopt::ip_original_dst(client).ok()?;
        let mut redirected = self.redirected.borrow_mut();
        let key = *redirected.range((to, 0)..=(to, u64::MAX)).next_back()?.0;
        redirected.remove(&key)
    }
}

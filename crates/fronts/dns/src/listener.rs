//! Serves queries over UDP and TCP.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use simple_dns::{QTYPE, RCODE};
use synod_catalog::{Caller, CallerLocation};
use synod_serve::{
    ConnectionIo, ConnectionLimit, ConnectionMetrics, Front, FrontConnection, FrontListener,
    FrontServer,
};
use synod_task::{BoxFuture, TaskKind, Tasks};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::DnsOptions;
use crate::lookup::Lookup;
use crate::query::{DnsQuery, is_query};
use crate::response::{DATAGRAM_SIZE_MAX, DnsResponse, write_head};

const CONNECTIONS_MAX: usize = 1024;
/// The time that a TCP client has to send a query and read its response, including idle time.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit of UDP without EDNS.
const PLAIN_SIZE_MAX: u16 = 512;
/// The largest datagram that crosses any IPv6 network without fragmentation.
const REMOTE_SIZE_MAX: u16 = 1232;
const UDP_TASKS_MAX: usize = 4;
/// The attempts to find a port that is free for both protocols.
const BIND_ATTEMPTS: usize = 32;

/// A UDP socket and a TCP listener at one address.
pub struct DnsListener {
    udp: UdpSocket,
    tcp: FrontListener,
    address: SocketAddr,
}

impl DnsListener {
    /// Port 0 picks a free port.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let retries = if address.port() == 0 { 1..BIND_ATTEMPTS } else { 0..0 };
        for _ in retries {
            if let Ok(listener) = Self::bind_once(address).await {
                return Ok(listener);
            }
        }
        Self::bind_once(address).await
    }

    async fn bind_once(address: SocketAddr) -> io::Result<Self> {
        let tcp = TcpListener::bind(address).await?.into_std()?;
        let address = tcp.local_addr()?;
        let udp = UdpSocket::bind(address).await?;
        Ok(Self { udp, tcp: FrontListener::inherited(tcp.into())?, address })
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves queries until `tasks` is cancelled.
    pub fn start(self, options: DnsOptions, metrics: &ConnectionMetrics, tasks: &Tasks) {
        let node = options.node.as_str().into();
        let front = DnsFront {
            options: Arc::new(options),
            node,
            address: self.address,
            tasks: tasks.clone(),
        };
        let udp = Arc::new(self.udp);
        for _ in 0..Handle::current().metrics().num_workers().min(UDP_TASKS_MAX) {
            tasks.spawn(TaskKind::long_running("dns-udp"), front.clone().serve_udp(udp.clone()));
        }
        let limit = ConnectionLimit::new(CONNECTIONS_MAX);
        FrontServer::new("dns", [self.tcp], &limit, front).start(metrics, tasks);
    }
}

#[derive(Clone, Copy)]
enum Transport {
    Tcp,
    Udp,
}

#[derive(Clone)]
struct DnsFront {
    options: Arc<DnsOptions>,
    node: Arc<str>,
    address: SocketAddr,
    tasks: Tasks,
}

impl Front for DnsFront {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let front = self.clone();
        Box::pin(async move {
            let ConnectionIo::Tcp(mut stream) = connection.io else { return };
            let serve = async {
                while let Ok(Ok(())) = timeout(EXCHANGE_TIMEOUT, front.exchange(&mut stream)).await
                {
                }
            };
            tokio::select! {
                () = serve => {}
                () = front.tasks.cancelled() => {}
            }
        })
    }
}

impl DnsFront {
    async fn serve_udp(self, socket: Arc<UdpSocket>) {
        let (mut buffer, mut response) = (vec![0; DATAGRAM_SIZE_MAX.into()], Vec::new());
        loop {
            // An error affects only one datagram, and its client retries.
            if let Ok((size, client)) = socket.recv_from(&mut buffer).await
                && is_query(&buffer[..size])
            {
                self.respond(&buffer[..size], client, Transport::Udp, &mut response);
                let _ = socket.send_to(&response, client).await;
            }
        }
    }

    async fn exchange(&self, stream: &mut TcpStream) -> io::Result<()> {
        let size @ ..=DATAGRAM_SIZE_MAX = stream.read_u16().await? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let (mut message, mut response) = (vec![0; size.into()], Vec::new());
        stream.read_exact(&mut message).await?;
        if !is_query(&message) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.respond(&message, stream.peer_addr()?, Transport::Tcp, &mut response);
        stream.write_all(&[&(response.len() as u16).to_be_bytes(), &response[..]].concat()).await
    }

    fn respond(&self, message: &[u8], client: SocketAddr, transport: Transport, out: &mut Vec<u8>) {
        let query = match DnsQuery::parse(message) {
            Ok(query) => query,
            Err(code) => return write_head(message, code, out),
        };
        let location = CallerLocation::of(client.ip(), self.address.ip());
        let offered = query.edns.map_or(0, |edns| edns.udp_size).max(PLAIN_SIZE_MAX);
        let size_max = match (transport, location) {
            (Transport::Tcp, _) => u16::MAX,
            (Transport::Udp, CallerLocation::OtherMachine) => offered.min(REMOTE_SIZE_MAX),
            (Transport::Udp, _) => offered.min(DATAGRAM_SIZE_MAX),
        };
        self.look_up(&query, location).write(&query, size_max, out);
    }

    fn look_up(&self, query: &DnsQuery<'_>, location: CallerLocation) -> DnsResponse {
        let DnsOptions { catalog, datacenter, anonymous, .. } = &*self.options;
        if query.edns.is_some_and(|edns| edns.version > 0) {
            return DnsResponse::error(RCODE::BADVERS);
        }
        if !query.is_internet_class || matches!(query.kind, QTYPE::AXFR | QTYPE::IXFR) {
            return DnsResponse::error(RCODE::Refused);
        }
        if !catalog.is_loaded() {
            return DnsResponse::error(RCODE::ServerFailure);
        }
        let lookup = Lookup {
            authorizer: anonymous(),
            view: &catalog.view(),
            datacenter,
            caller: Caller { node: self.node.clone(), location },
            kind: query.kind,
            seed: RandomState::new().hash_one(()),
        };
        lookup.respond(&query.name)
    }
}

//! The container's DNS server. It answers for the app's names, and forwards other queries.

mod host;
mod message;
mod names;

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::spawn_local;
use tokio::time::timeout;

pub use self::host::resolv_conf;
use self::message::{DnsQuery, NAME_ERROR, NO_ERROR, SERVER_FAILURE};
pub(crate) use self::names::ResolvedNames;
use crate::address::DISCOVERY_SOURCE;
use crate::decision::Resolution;
use crate::dial::connect_discovery;

/// The most UDP queries that wait for the host's resolvers. Further ones fail.
pub(crate) const FORWARDED_MAX: usize = 256;
/// Shared among the host's resolvers. Clients give up after five seconds.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(4500);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const DATAGRAM_SIZE_MAX: usize = 4096;

pub(crate) async fn serve_udp(
    socket: UdpSocket,
    names: Rc<RefCell<ResolvedNames>>,
    resolve: impl Fn(&str) -> Resolution,
) {
    let (socket, mut buffer) = (Rc::new(socket), vec![0; DATAGRAM_SIZE_MAX]);
    loop {
        let Ok((size, client)) = socket.recv_from(&mut buffer).await else { continue };
        let Some(query) = DnsQuery::parse(&buffer[..size]) else { continue };
        // Each forwarding task holds one reference.
        let is_full = Rc::strong_count(&socket) > FORWARDED_MAX;
        let resolution = resolve(&query.name);
        let response = answer(&query, resolution)
            .or_else(|| is_full.then(|| query.respond(SERVER_FAILURE, None)));
        if let Some(response) = response {
            let _ = socket.send_to(&response, client).await;
            continue;
        }
        let (socket, names, message) = (socket.clone(), names.clone(), buffer[..size].to_vec());
        spawn_local(async move {
            let query = DnsQuery::parse(&message)?;
            let ask = async |server| ask_udp(server, resolution, &message).await;
            let response = forward(&query, resolution, &names, ask).await;
            socket.send_to(&response, client).await.ok()
        });
    }
}

pub(crate) async fn serve_tcp(
    mut client: TcpStream,
    names: &RefCell<ResolvedNames>,
    resolve: impl Fn(&str) -> Resolution,
) -> io::Result<()> {
    loop {
        let message = timeout(IDLE_TIMEOUT, read_frame(&mut client)).await??;
        let query = DnsQuery::parse(&message).ok_or(io::ErrorKind::InvalidData)?;
        let resolution = resolve(&query.name);
        let ask = async |server| ask_tcp(server, resolution, &message).await;
        let response = match answer(&query, resolution) {
            Some(response) => response,
            None => forward(&query, resolution, names, ask).await,
        };
        write_frame(&mut client, &response).await?;
    }
}

fn answer(query: &DnsQuery<'_>, resolution: Resolution) -> Option<Vec<u8>> {
    match resolution {
        Resolution::Address(address) => Some(query.respond(NO_ERROR, Some(address))),
        Resolution::Catalog(_) | Resolution::External => None,
        Resolution::NotFound => Some(query.respond(NAME_ERROR, None)),
    }
}

async fn forward(
    query: &DnsQuery<'_>,
    resolution: Resolution,
    names: &RefCell<ResolvedNames>,
    ask: impl AsyncFn(SocketAddr) -> io::Result<Vec<u8>>,
) -> Vec<u8> {
    let servers = match resolution {
        Resolution::Catalog(server) => vec![server.into()],
        _ => host::servers(),
    };
    for server in &servers {
        if let Ok(Ok(response)) =
            timeout(FORWARD_TIMEOUT / servers.len() as u32, ask(*server)).await
            && query.is_answered_by(&response)
        {
            for address in query.addresses_in(&response) {
                names.borrow_mut().insert(&query.name, address);
            }
            return response;
        }
    }
    // systemd-resolved refuses names without a dot. The client should go on to its search domains.
    query.respond(if query.name.contains('.') { SERVER_FAILURE } else { NAME_ERROR }, None)
}

async fn ask_udp(
    server: SocketAddr,
    resolution: Resolution,
    message: &[u8],
) -> io::Result<Vec<u8>> {
    let socket = match resolution {
        Resolution::Catalog(_) => UdpSocket::bind((DISCOVERY_SOURCE, 0)).await?,
        _ => UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?,
    };
    socket.connect(server).await?;
    socket.send(message).await?;
    // A closed port makes the socket report an error without becoming readable.
    socket.ready(Interest::READABLE | Interest::ERROR).await?;
    let mut response = Vec::with_capacity(DATAGRAM_SIZE_MAX);
    socket.try_recv_buf(&mut response)?;
    Ok(response)
}

async fn ask_tcp(
    server: SocketAddr,
    resolution: Resolution,
    message: &[u8],
) -> io::Result<Vec<u8>> {
    let mut stream = match resolution {
        Resolution::Catalog(server) => connect_discovery(server).await?,
        _ => TcpStream::connect(server).await?,
    };
    write_frame(&mut stream, message).await?;
    read_frame(&mut stream).await
}

async fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_frame(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let size = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&size.to_be_bytes(), message].concat()).await
}

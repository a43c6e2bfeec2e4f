//! Connecting to a member.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use synod_base::{ClusterId, MemberId, decode_all};
use synod_store::Capabilities;
use synod_sys::socket::ShortPath;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::Security;
use crate::wire::{
    ANSWER_BYTES_MAX, HELLO_BYTES_MAX, Hello, Inbox, PREFACE, VERSION, Welcome, push_frame,
};

/// For TLS and hello together.
const TIME_MAX: Duration = Duration::from_secs(5);

/// Before the path of a unix socket, which needs no encryption.
const UNIX: &str = "unix:";

/// What bytes travel on.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection on which both sides know each other.
pub struct Connection {
    pub stream: Box<dyn Stream>,
    pub inbox: Inbox,
    pub(crate) peer: Peer,
    /// Where it leads, unless it is a unix socket.
    pub(crate) address: Option<SocketAddr>,
}

/// Who is at the other end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
    pub(crate) capabilities: Capabilities,
}

/// Connects to the member at `endpoint`, which must belong to `cluster` if that is known.
///
/// # Errors
/// When it cannot be reached in time, refuses, or is no Synod.
pub async fn dial(
    endpoint: &str,
    security: &Security,
    cluster: Option<ClusterId>,
) -> io::Result<Connection> {
    if let Some(path) = endpoint.strip_prefix(UNIX) {
        let path = ShortPath::new(Path::new(path))?;
        let connected =
            async { greet(Box::new(UnixStream::connect(path.path()).await?), None, cluster).await };
        return within(connected).await;
    }
    let stream = synod_dial::connect(endpoint).await?;
    // Calls are small and somebody waits for each.
    stream.set_nodelay(true)?;
    let address = Some(stream.peer_addr()?);
    within(async { greet(protect(stream, endpoint, security).await?, address, cluster).await })
        .await
}

async fn within(step: impl Future<Output = io::Result<Connection>>) -> io::Result<Connection> {
    tokio::time::timeout(TIME_MAX, step).await.unwrap_or_else(|_| {
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {TIME_MAX:?}")))
    })
}

async fn protect(
    stream: TcpStream,
    endpoint: &str,
    security: &Security,
) -> io::Result<Box<dyn Stream>> {
    let Security::Tls(config) = security else { return Ok(Box::new(stream)) };
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = ServerName::try_from(host).map_err(invalid)?;
    Ok(Box::new(TlsConnector::from(config.clone()).connect(name, stream).await?))
}

async fn greet(
    mut stream: Box<dyn Stream>,
    address: Option<SocketAddr>,
    cluster: Option<ClusterId>,
) -> io::Result<Connection> {
    let mut out = PREFACE.to_vec();
    let hello = Hello { version: VERSION, cluster };
    push_frame(&mut out, HELLO_BYTES_MAX, &hello).expect("a hello is short");
    stream.write_all(&out).await?;
    stream.flush().await?;
    let mut inbox = Inbox::new(HELLO_BYTES_MAX);
    let welcome = inbox.receive(&mut stream).await.map_err(invalid)?;
    match decode_all(&welcome).map_err(|error| invalid(format!("it is no Synod: {error}")))? {
        Welcome::Refused { reason } => Err(invalid(format!("it refused: {reason}"))),
        Welcome::Accepted { cluster: found, .. } if cluster.is_some_and(|known| known != found) => {
            Err(invalid(format!("it belongs to another cluster, {found}")))
        }
        Welcome::Accepted { cluster, member, capabilities } => {
            inbox.allow(ANSWER_BYTES_MAX);
            Ok(Connection { stream, inbox, address, peer: Peer { cluster, member, capabilities } })
        }
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

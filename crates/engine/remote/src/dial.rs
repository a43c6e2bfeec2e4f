//! Connecting to a member.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use synod_base::{ClusterId, MemberId, decode_all};
use synod_store::StoreCapabilities;
use synod_sys::broker::Broker;
use synod_sys::socket::ShortPath;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::RemoteSecurity;
use crate::wire::{
    FrameBuffer, HELLO_BYTES_MAX, HelloResponse, NativeHello, PREFACE, RESPONSE_BYTES_MAX, VERSION,
    push_frame,
};

/// Covers both the TLS handshake and the hello.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Marks an endpoint as the path of a unix socket, which needs no encryption.
const UNIX_PREFIX: &str = "unix:";

/// A TCP, TLS or unix stream.
pub trait NativeTransport: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> NativeTransport for T {}

/// A connection that has completed the handshake.
pub struct NativeConnection {
    pub stream: Box<dyn NativeTransport>,
    pub inbox: FrameBuffer,
    pub(crate) peer: ConnectedMember,
    /// The remote address; `None` for a unix socket.
    pub(crate) address: Option<SocketAddr>,
}

/// The identity and capabilities of the connected member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectedMember {
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
    pub(crate) capabilities: StoreCapabilities,
}

/// Connects to the member at `endpoint`, which must belong to `cluster` if that is known.
///
/// # Errors
/// Fails if the endpoint is unreachable, rejects the client, or is not a Synod member.
pub async fn dial(
    endpoint: &str,
    security: &RemoteSecurity,
    cluster: Option<ClusterId>,
) -> io::Result<NativeConnection> {
    if let Some(path) = endpoint.strip_prefix(UNIX_PREFIX) {
        let connected =
            async { handshake(Box::new(connect_unix(path).await?), None, cluster).await };
        return with_timeout(connected).await;
    }
    let stream = synod_dial::connect(endpoint).await?;
    // Calls are small and latency-sensitive.
    stream.set_nodelay(true)?;
    let address = Some(stream.peer_addr()?);
    with_timeout(async {
        handshake(maybe_tls(stream, endpoint, security).await?, address, cluster).await
    })
    .await
}

async fn connect_unix(path: &str) -> io::Result<UnixStream> {
    let Some(broker) = Broker::current() else {
        return UnixStream::connect(ShortPath::new(Path::new(path))?.path()).await;
    };
    let path = path.to_owned();
    UnixStream::from_std(tokio::task::spawn_blocking(move || broker.connect(&path)).await??)
}

async fn with_timeout(
    step: impl Future<Output = io::Result<NativeConnection>>,
) -> io::Result<NativeConnection> {
    tokio::time::timeout(HANDSHAKE_TIMEOUT, step).await.unwrap_or_else(|_| {
        Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no response within {HANDSHAKE_TIMEOUT:?}"),
        ))
    })
}

async fn maybe_tls(
    stream: TcpStream,
    endpoint: &str,
    security: &RemoteSecurity,
) -> io::Result<Box<dyn NativeTransport>> {
    let RemoteSecurity::Tls(config) = security else { return Ok(Box::new(stream)) };
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = ServerName::try_from(host).map_err(invalid_data)?;
    Ok(Box::new(TlsConnector::from(config.clone()).connect(name, stream).await?))
}

async fn handshake(
    mut stream: Box<dyn NativeTransport>,
    address: Option<SocketAddr>,
    cluster: Option<ClusterId>,
) -> io::Result<NativeConnection> {
    let mut out = PREFACE.to_vec();
    let hello = NativeHello { version: VERSION, cluster };
    push_frame(&mut out, HELLO_BYTES_MAX, &hello).expect("a hello is short");
    stream.write_all(&out).await?;
    stream.flush().await?;
    let mut inbox = FrameBuffer::new(HELLO_BYTES_MAX);
    let response = inbox.receive(&mut stream).await.map_err(invalid_data)?;
    match decode_all(&response)
        .map_err(|error| invalid_data(format!("not a Synod member: {error}")))?
    {
        HelloResponse::Rejected { reason } => {
            Err(invalid_data(format!("the member rejected the connection: {reason}")))
        }
        HelloResponse::Accepted { cluster: found, .. }
            if cluster.is_some_and(|expected| expected != found) =>
        {
            Err(invalid_data(format!("it belongs to another cluster, {found}")))
        }
        HelloResponse::Accepted { cluster, member, capabilities } => {
            inbox.set_limit(RESPONSE_BYTES_MAX);
            Ok(NativeConnection {
                stream,
                inbox,
                address,
                peer: ConnectedMember { cluster, member, capabilities },
            })
        }
    }
}

fn invalid_data(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

//! Opens and authenticates outbound peer connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_base::{GroupId, decode_all};
use synod_crypto::{MemberIdentity, peer_key};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, ClientConfig};

use crate::frame::{
    PAYLOAD_BYTES_MAX, PeerFrame, PeerFrameKind, UNTRUSTED_PAYLOAD_BYTES_MAX, WrongProtocolError,
};
use crate::frame_reader::PeerFrameReader;
use crate::handshake::{
    HELLO_BYTES_MAX, HandshakeRejection, PeerHello, PeerWelcome, REPORTS_TOPIC, decode_response,
};
use crate::keyring::{Keyring, WrongKeyError};
use crate::reloadable_config::ReloadableConfig;
use crate::send_queue::BoxedWriter;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection without TCP acknowledgements for this long is dead. Under packet loss, reconnecting
/// is faster than TCP's growing retransmission backoff.
pub(crate) const ACK_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type BoxedReader = Box<dyn AsyncRead + Send + Unpin>;

/// The way a dialed peer is authenticated.
#[derive(Clone)]
pub(crate) enum OutboundAuth {
    HostCertificates(ReloadableConfig<ClientConfig>),
    PinnedKeys(Arc<Keyring>),
    LoopbackOnly,
    /// Certificates that contain the member id.
    MemberCertificates(ReloadableConfig<ClientConfig>),
    None,
}

/// An outbound connection that has completed its handshake.
pub(crate) struct OutboundConnection {
    pub(crate) reader: PeerFrameReader<BoxedReader>,
    pub(crate) writer: BoxedWriter,
    pub(crate) welcome: PeerWelcome,
    /// Whether the peer continues with the [report exchange](crate::report_exchange).
    pub(crate) exchanges_reports: bool,
}

/// An error from connecting to a peer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("the server at this address uses another protocol")]
    WrongProtocol,
    #[error(transparent)]
    Io(io::Error),
    #[error("{0} is not on this machine; without certificates, members connect only over loopback")]
    NotLoopback(SocketAddr),
    #[error(
        "a member of another cluster is at this address. If one cluster was restored or forced \
         from the other, stop the members of the old one: the new one never sees their writes \
         [SYN-0019]"
    )]
    OtherCluster,
    #[error("refused: {0}")]
    Rejected(#[from] HandshakeRejection),
    #[error("timed out")]
    TimedOut,
    #[error(transparent)]
    WrongKey(#[from] WrongKeyError),
    #[error("the address leads to another member: correct it, or the directories were swapped")]
    WrongMember,
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        let is_wrong_protocol = error.get_ref().is_some_and(|error| {
            let tls = error.downcast_ref();
            error.is::<WrongProtocolError>()
                || matches!(tls, Some(rustls::Error::InvalidMessage(_)))
        });
        if is_wrong_protocol { Self::WrongProtocol } else { Self::Io(error) }
    }
}

/// Connects to `address`, a host name or IP address with a port, and sends `hello`.
pub(crate) async fn dial(
    address: &str,
    auth: &OutboundAuth,
    hello: &PeerHello,
) -> Result<OutboundConnection, DialError> {
    dial_with_topic(address, auth, hello, 0).await
}

/// Like [`dial`], but sets the hello frame's `topic`, by which the dialer offers the report
/// exchange.
pub(crate) async fn dial_with_topic(
    address: &str,
    auth: &OutboundAuth,
    hello: &PeerHello,
    topic: u16,
) -> Result<OutboundConnection, DialError> {
    let stream = connect(address, auth).await?;
    synod_sys::socket::set_nodelay_and_timeout(&stream, ACK_TIMEOUT)?;
    with_handshake_timeout(handshake(stream, address, auth, hello, topic)).await
}

pub(crate) async fn with_handshake_timeout<T>(
    step: impl Future<Output = Result<T, DialError>>,
) -> Result<T, DialError> {
    timeout(HANDSHAKE_TIMEOUT, step).await.unwrap_or(Err(DialError::TimedOut))
}

async fn connect(address: &str, auth: &OutboundAuth) -> Result<TcpStream, DialError> {
    let is_allowed = |address: &SocketAddr| {
        address.ip().is_loopback() || !matches!(auth, OutboundAuth::LoopbackOnly)
    };
    let (allowed, forbidden): (Vec<_>, Vec<_>) =
        synod_dial::resolve(address).await?.into_iter().partition(is_allowed);
    match forbidden.first() {
        Some(forbidden) if allowed.is_empty() => Err(DialError::NotLoopback(*forbidden)),
        _ => Ok(synod_dial::connect_any(allowed).await?),
    }
}

async fn handshake(
    stream: TcpStream,
    address: &str,
    auth: &OutboundAuth,
    hello: &PeerHello,
    topic: u16,
) -> Result<OutboundConnection, DialError> {
    let (reader, mut writer): (BoxedReader, BoxedWriter) = match auth {
        OutboundAuth::LoopbackOnly | OutboundAuth::None => {
            let (reader, writer) = stream.into_split();
            (Box::new(reader), Box::new(writer))
        }
        OutboundAuth::HostCertificates(config) => {
            let stream = config.connector().connect(server_name(address)?, stream).await?;
            let (reader, writer) = tokio::io::split(stream);
            (Box::new(reader), Box::new(writer))
        }
        OutboundAuth::PinnedKeys(keyring) => {
            let stream = keyring.connector().connect(placeholder_name(), stream).await?;
            let presented = peer_key(stream.get_ref().1);
            let ((member, _), presented) = hello.to.zip(presented).ok_or(DialError::WrongMember)?;
            // Check before the hello: a Byzantine member's address may point to a third member, and
            // the hello would close this member's real connection to it.
            keyring.check(member, presented)?;
            let (reader, writer) = tokio::io::split(stream);
            (Box::new(reader), Box::new(writer))
        }
        OutboundAuth::MemberCertificates(config) => {
            let stream = config.connector().connect(placeholder_name(), stream).await?;
            let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            let presented =
                presented.and_then(|presented| MemberIdentity::from_certificate(presented).ok());
            check_identity(hello, presented.ok_or(DialError::WrongMember)?)?;
            let (reader, writer) = tokio::io::split(stream);
            (Box::new(reader), Box::new(writer))
        }
    };
    let mut frame = PeerFrame::from_value(hello);
    frame.seal(PeerFrameKind::Hello, topic, GroupId::default());
    writer.write_all(&frame.into_vec()).await?;
    writer.flush().await?;
    let mut frame_reader = PeerFrameReader::new(reader, HELLO_BYTES_MAX);
    let (header, payload) = frame_reader.next().await?;
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    if header.kind != PeerFrameKind::Welcome {
        return Err(invalid("expected a welcome frame".to_owned()).into());
    }
    let response = decode_response(&frame_reader.bytes()[payload]);
    let response = response.map_err(|error| invalid(error.to_string()))?;
    let (welcome, payload_bytes_max) = match auth {
        OutboundAuth::PinnedKeys(_) => {
            (response.map_err(HandshakeRejection::into_untrusted)?, UNTRUSTED_PAYLOAD_BYTES_MAX)
        }
        _ if response.as_ref().is_err_and(HandshakeRejection::is_other_cluster) => {
            return Err(DialError::OtherCluster);
        }
        _ => (response?, PAYLOAD_BYTES_MAX),
    };
    frame_reader.set_payload_limit(payload_bytes_max);
    Ok(OutboundConnection {
        reader: frame_reader,
        writer,
        welcome,
        exchanges_reports: header.topic == REPORTS_TOPIC,
    })
}

/// Returns a TLS server name for peers that are verified by member id or key. The name is never
/// checked.
fn placeholder_name() -> ServerName<'static> {
    ServerName::try_from("member.synod").expect("valid server name")
}

/// Returns the TLS server name for `host:port`.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    host.try_into().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

/// Checks that the `presented` certificate belongs to the member that `hello` addresses.
fn check_identity(hello: &PeerHello, presented: MemberIdentity) -> Result<(), DialError> {
    if hello.from.is_some_and(|(from, _)| from.cluster != presented.cluster) {
        return Err(DialError::OtherCluster);
    }
    match hello.to.is_none_or(|(to, _)| to == presented.member) {
        true => Ok(()),
        false => Err(DialError::WrongMember),
    }
}

/// Parses a response frame into the request id and the body, which is `None` if the request was
/// declined.
pub(crate) fn parse_response(payload: &[u8]) -> io::Result<(u64, Option<&[u8]>)> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "malformed response frame");
    let (head, bytes) = payload.split_at_checked(9).ok_or_else(invalid)?;
    let (id, has_body): (u64, bool) = decode_all(head).map_err(|_| invalid())?;
    Ok((id, has_body.then_some(bytes)))
}

//! Connecting to a member.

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

use crate::frame::{Foreign, Frame, KEYED_PAYLOAD_BYTES_MAX, Kind, PAYLOAD_BYTES_MAX};
use crate::hello::{HELLO_BYTES_MAX, Hello, REPORTS, Refusal, Welcome, decode_answer};
use crate::inbox::Inbox;
use crate::keyring::{Keyring, WrongKey};
use crate::outbox::Writer;
use crate::renewable::Renewable;

/// For shaking hands.
const STEP_TIME_MAX: Duration = Duration::from_secs(3);

/// A connection whose other side acknowledges nothing for so long is dead. While packets are lost,
/// TCP tries again after ever longer pauses; a new connection starts with short ones.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(crate) type Reader = Box<dyn AsyncRead + Send + Unpin>;

/// How to make sure of whoever answers.
#[derive(Clone)]
pub(crate) enum Guard {
    /// By a certificate for the host.
    Hosts(Renewable<ClientConfig>),
    /// By the key that is pinned for the member.
    Keys(Arc<Keyring>),
    LoopbackOnly,
    /// By a certificate that names the member.
    Members(Renewable<ClientConfig>),
    Nothing,
}

/// A connection on which both sides want to talk.
pub(crate) struct Link {
    pub(crate) inbox: Inbox<Reader>,
    pub(crate) writer: Writer,
    /// What the other side said.
    pub(crate) welcome: Welcome,
    /// The other side goes on with [reports](crate::report).
    pub(crate) reports: bool,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("what answers there speaks another protocol")]
    Foreign,
    #[error(transparent)]
    Io(io::Error),
    #[error("{0} is not on this machine, and without certificates members talk only within one")]
    NotLoopback(SocketAddr),
    #[error(
        "a member of another cluster answers there. If one cluster was restored or forced from the \
         other, stop the members of the old one: the new one never sees their writes [SYN-0019]"
    )]
    OtherCluster,
    #[error("refused: {0}")]
    Refused(#[from] Refusal),
    #[error("no answer in time")]
    TimedOut,
    #[error(transparent)]
    WrongKey(#[from] WrongKey),
    #[error("the address leads to another member: correct it, or the directories were exchanged")]
    WrongMember,
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        let is_foreign = error.get_ref().is_some_and(|error| {
            let tls = error.downcast_ref();
            error.is::<Foreign>() || matches!(tls, Some(rustls::Error::InvalidMessage(_)))
        });
        if is_foreign { Self::Foreign } else { Self::Io(error) }
    }
}

/// Connects to `address`, a host name or IP address with a port, and says `hello`.
pub(crate) async fn dial(address: &str, guard: &Guard, hello: &Hello) -> Result<Link, DialError> {
    dial_about(address, guard, hello, 0).await
}

/// The same, with a `topic` in the hello's frame.
pub(crate) async fn dial_about(
    address: &str,
    guard: &Guard,
    hello: &Hello,
    topic: u16,
) -> Result<Link, DialError> {
    let stream = connect(address, guard).await?;
    synod_sys::socket::make_prompt(&stream, SILENCE_MAX)?;
    within(greet(stream, address, guard, hello, topic)).await
}

pub(crate) async fn within<T>(
    step: impl Future<Output = Result<T, DialError>>,
) -> Result<T, DialError> {
    timeout(STEP_TIME_MAX, step).await.unwrap_or(Err(DialError::TimedOut))
}

async fn connect(address: &str, guard: &Guard) -> Result<TcpStream, DialError> {
    let is_allowed =
        |address: &SocketAddr| address.ip().is_loopback() || !matches!(guard, Guard::LoopbackOnly);
    let (allowed, barred): (Vec<_>, Vec<_>) =
        synod_dial::resolve(address).await?.into_iter().partition(is_allowed);
    match barred.first() {
        Some(barred) if allowed.is_empty() => Err(DialError::NotLoopback(*barred)),
        _ => Ok(synod_dial::connect_any(allowed).await?),
    }
}

async fn greet(
    stream: TcpStream,
    address: &str,
    guard: &Guard,
    hello: &Hello,
    topic: u16,
) -> Result<Link, DialError> {
    let (reader, mut writer): (Reader, Writer) = match guard {
        Guard::LoopbackOnly | Guard::Nothing => {
            let (reader, writer) = stream.into_split();
            (Box::new(reader), Box::new(writer))
        }
        Guard::Hosts(config) => {
            let stream = config.connector().connect(host(address)?, stream).await?;
            let (reader, writer) = tokio::io::split(stream);
            (Box::new(reader), Box::new(writer))
        }
        Guard::Keys(keyring) => {
            let stream = keyring.connector().connect(any_name(), stream).await?;
            let shown = peer_key(stream.get_ref().1);
            let ((member, _), shown) = hello.to.zip(shown).ok_or(DialError::WrongMember)?;
            // Before the hello: a liar's address may lead to a third member, whose connection it would end.
            keyring.check(member, shown)?;
            let (reader, writer) = tokio::io::split(stream);
            (Box::new(reader), Box::new(writer))
        }
        Guard::Members(config) => {
            let stream = config.connector().connect(any_name(), stream).await?;
            let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            let shown = shown.and_then(|shown| MemberIdentity::from_certificate(shown).ok());
            check_shown(hello, shown.ok_or(DialError::WrongMember)?)?;
            let (reader, writer) = tokio::io::split(stream);
            (Box::new(reader), Box::new(writer))
        }
    };
    let mut frame = Frame::of(hello);
    frame.seal(Kind::Hello, topic, GroupId::default());
    writer.write_all(&frame.into_vec()).await?;
    writer.flush().await?;
    let mut inbox = Inbox::new(reader, HELLO_BYTES_MAX);
    let (header, payload) = inbox.next().await?;
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    if header.kind != Kind::Welcome {
        return Err(invalid("it answered with something else than a welcome".to_owned()).into());
    }
    let answer = decode_answer(&inbox.bytes()[payload]);
    let answer = answer.map_err(|error| invalid(error.to_string()))?;
    let (welcome, len_max) = match guard {
        Guard::Keys(_) => (answer.map_err(Refusal::into_hearsay)?, KEYED_PAYLOAD_BYTES_MAX),
        _ if answer.as_ref().is_err_and(Refusal::is_of_other_cluster) => {
            return Err(DialError::OtherCluster);
        }
        _ => (answer?, PAYLOAD_BYTES_MAX),
    };
    inbox.allow(len_max);
    Ok(Link { inbox, writer, welcome, reports: header.topic == REPORTS })
}

/// The server name where members are known by their identity or their key. Nobody looks at it.
fn any_name() -> ServerName<'static> {
    ServerName::try_from("member.synod").expect("it is a name")
}

/// The host in `host:port`, as a certificate names it.
fn host(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    host.try_into().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

/// Whether who has `shown` a certificate is the one that `hello` is for.
fn check_shown(hello: &Hello, shown: MemberIdentity) -> Result<(), DialError> {
    if hello.from.is_some_and(|(from, _)| from.cluster != shown.cluster) {
        return Err(DialError::OtherCluster);
    }
    match hello.to.is_none_or(|(to, _)| to == shown.member) {
        true => Ok(()),
        false => Err(DialError::WrongMember),
    }
}

/// The answer in a frame: the question's number, and the bytes if there are some.
pub(crate) fn parse_answer(payload: &[u8]) -> io::Result<(u64, Option<&[u8]>)> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "an answer that is none");
    let (head, bytes) = payload.split_at_checked(9).ok_or_else(invalid)?;
    let (id, is_answered): (u64, bool) = decode_all(head).map_err(|_| invalid())?;
    Ok((id, is_answered.then_some(bytes)))
}

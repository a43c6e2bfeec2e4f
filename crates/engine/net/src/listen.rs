//! Accepts, authenticates and serves inbound peer connections.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_base::{GroupId, MemberId, Reader as ByteReader, decode_all};
use synod_crypto::ed25519::PublicKey;
use synod_crypto::{MemberIdentity, peer_key};
use synod_serve::{ConnectionIo, FrontConnection, LogThrottle};
use synod_task::{BoxFuture, Tasks};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_rustls::rustls::ServerConfig;

use crate::dial::{ACK_TIMEOUT, BoxedReader};
use crate::foreign_members::ForeignMembers;
use crate::frame::{PeerFrame, PeerFrameKind};
use crate::frame_reader::PeerFrameReader;
use crate::handler::{
    MessageBatch, PENDING_REQUESTS_MAX, PeerHandler, PeerRequest, response_frame,
};
use crate::handshake::{
    HELLO_BYTES_MAX, HandshakeRejection, NO_INCARNATION, PeerHello, PeerWelcome, REPORTS_TOPIC,
    encode_response,
};
use crate::incarnations::IncarnationStore;
use crate::keyring::{Keyring, PinnedKey, WrongKeyError};
use crate::pending_handshakes::{self, PendingHandshakes};
use crate::progress_store::PeerProgressStore;
use crate::reloadable_config::ReloadableConfig;
use crate::report_exchange::ReportExchange;
use crate::send_queue::BoxedWriter;

/// Far more than a cluster has members, but few enough that other clients cannot exhaust the file
/// descriptors.
pub(crate) const CONNECTIONS_MAX: usize = 256;

// Pending handshakes must leave enough connections for the members.
const _: () = assert!(pending_handshakes::SLOTS_MAX <= CONNECTIONS_MAX / 2);

/// Covers the TLS handshake and the hello.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The first byte of a TLS connection. A plaintext hello starts with its length, which is never 22.
const TLS_FIRST_BYTE: u8 = 22;

/// The payload limit for non-members. A join token and a certificate request fit.
const NON_MEMBER_BYTES_MAX: usize = 64 << 10;

/// The lifetime of a non-member's connection, so that idle ones cannot use up the connection limit.
const NON_MEMBER_TIMEOUT: Duration = Duration::from_secs(30);

/// The rejection of non-members under pinned keys.
const KEY_REQUIRED: &str = "only members with a pinned key may connect";

/// The way an inbound peer is authenticated.
pub(crate) enum InboundAuth {
    /// Any certificate from the trusted authority.
    HostCertificates(ReloadableConfig<ServerConfig>),
    PinnedKeys(Arc<Keyring>, PendingHandshakes),
    /// Certificates that contain the member id.
    MemberCertificates(ReloadableConfig<ServerConfig>),
    None,
}

/// The newest connection of each member; dropping the sender closes it.
pub(crate) type ActiveConnections = Arc<Mutex<HashMap<MemberId, oneshot::Sender<()>>>>;

impl InboundAuth {
    /// Returns the TLS configuration, if peers authenticate with certificates.
    pub(crate) fn tls_config(&self) -> Option<ReloadableConfig<ServerConfig>> {
        match self {
            Self::HostCertificates(tls) | Self::MemberCertificates(tls) => Some(tls.clone()),
            Self::PinnedKeys(..) | Self::None => None,
        }
    }

    /// Returns the rejection message for a `hello` that was sent without the required TLS.
    fn plaintext_rejection(&self, hello: &PeerHello) -> &'static str {
        match (self, hello.from) {
            (Self::MemberCertificates(_), None) => {
                "a join token is needed, in SYNOD_JOIN_TOKEN or the file that --token-file \
                 names: run `synod member invite` on the member that was started with --init"
            }
            (Self::PinnedKeys(..), _) => KEY_REQUIRED,
            _ => "a member must present its certificate",
        }
    }
}

/// The state shared by all inbound connections.
pub(crate) struct PeerAcceptor {
    pub(crate) identity: MemberIdentity,
    /// `None` under pinned keys.
    pub(crate) incarnations: Option<Arc<IncarnationStore>>,
    pub(crate) report_exchange: Option<ReportExchange>,
    pub(crate) payload_bytes_max: usize,
    pub(crate) feature_level: u32,
    pub(crate) auth: InboundAuth,
    pub(crate) handler: Arc<dyn PeerHandler>,
    pub(crate) connections: ActiveConnections,
    pub(crate) foreign_members: Arc<ForeignMembers>,
    pub(crate) warnings: LogThrottle,
    /// Rate-limits logs about members that returned without their data.
    pub(crate) data_loss_warnings: LogThrottle,
    /// Rate-limits logs about cloned members.
    pub(crate) clone_warnings: LogThrottle,
    /// Rate-limits logs about peers that consider this member excluded.
    pub(crate) exclusion_warnings: LogThrottle,
}

/// The identity that the TLS handshake established.
#[derive(Clone, Copy)]
enum TlsIdentity {
    /// The member in the client certificate, if one was presented.
    Certificate(Option<MemberIdentity>),
    Key(PublicKey),
    None,
}

/// An inbound connection that has completed its handshake.
struct InboundSession {
    from: Option<MemberId>,
    /// The key that authenticated the peer, under pinned keys.
    pin: Option<Arc<PinnedKey>>,
    reader: PeerFrameReader<BoxedReader>,
    writer: BoxedWriter,
    /// Set if the peer accepts progress reports.
    subscription: Option<ReportSubscription>,
}

struct ReportSubscription {
    progress_store: Arc<PeerProgressStore>,
    updates: watch::Receiver<()>,
}

/// Serves peer connections for `synod_serve`.
pub(crate) struct PeerFront {
    pub(crate) acceptor: Arc<PeerAcceptor>,
    pub(crate) tasks: Tasks,
}

impl synod_serve::Front for PeerFront {
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()> {
        let (acceptor, tasks) = (Arc::clone(&self.acceptor), self.tasks.clone());
        Box::pin(async move {
            // TLS is negotiated here instead of in the listener, because the first byte decides
            // whether it is used.
            let ConnectionIo::Tcp(stream) = connection.io else { return };
            let Ok(address) = stream.peer_addr() else { return };
            tokio::select! {
                biased;
                () = tasks.cancelled() => {}
                result = acceptor.serve(stream) => {
                    if let Err(error) = result {
                        acceptor.log_disconnect(address, &error);
                    }
                }
            }
        })
    }
}

impl PeerAcceptor {
    async fn serve(&self, stream: TcpStream) -> io::Result<()> {
        synod_sys::socket::set_nodelay_and_timeout(&stream, ACK_TIMEOUT)?;
        let mut session = self.admit(stream).await?;
        let pin = session.pin.clone();
        let (close_guard, superseded) = oneshot::channel();
        let _close_guard = match session.from {
            // Close the member's previous connection, which may still hold older messages.
            Some(from) => {
                self.connections.lock().expect("lock poisoned").insert(from, close_guard);
                None
            }
            None => Some(close_guard),
        };
        tokio::select! {
            biased;
            // All tasks share one thread, so this connection delivers nothing after a newer one is
            // accepted.
            _ = superseded => Ok(()),
            () = revoked(pin.as_deref()) => Ok(()),
            () = tokio::time::sleep(NON_MEMBER_TIMEOUT), if session.from.is_none() => Ok(()),
            result = self.run_session(&mut session) => result,
        }
    }

    /// Runs the handshake, unless it times out or the connection is evicted.
    async fn admit(&self, stream: TcpStream) -> io::Result<InboundSession> {
        let address = stream.peer_addr()?;
        let handshake = async {
            let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.handshake(stream));
            handshake.await.map_err(|_| invalid_data("handshake timed out"))?
        };
        let InboundAuth::PinnedKeys(_, pending) = &self.auth else { return handshake.await };
        let mut slot = pending.register(address.ip());
        tokio::select! {
            biased;
            // A connection that is evicted gets no more work.
            () = slot.evicted() => Err(invalid_data("too many pending handshakes")),
            session = handshake => session,
        }
    }

    /// Negotiates TLS, reads the hello, and responds to it.
    async fn handshake(&self, stream: TcpStream) -> io::Result<InboundSession> {
        let (mut first_byte, address) = ([0], stream.peer_addr()?);
        let is_plaintext = matches!(self.auth, InboundAuth::None);
        // A peer that omits the required TLS is rejected in plaintext, so that it can read the
        // reason.
        let lacks_tls = !is_plaintext
            && stream.peek(&mut first_byte).await? == 1
            && first_byte != [TLS_FIRST_BYTE];
        let (reader, writer, tls_identity): (BoxedReader, BoxedWriter, _) = match &self.auth {
            InboundAuth::HostCertificates(tls) if !lacks_tls => {
                let (reader, writer) = tokio::io::split(tls.accept(stream).await?);
                (Box::new(reader), Box::new(writer), TlsIdentity::None)
            }
            InboundAuth::PinnedKeys(keyring, _) if !lacks_tls => {
                let stream = keyring.acceptor().accept(stream).await?;
                let presented =
                    peer_key(stream.get_ref().1).ok_or_else(|| invalid_data(KEY_REQUIRED))?;
                let (reader, writer) = tokio::io::split(stream);
                (Box::new(reader), Box::new(writer), TlsIdentity::Key(presented))
            }
            InboundAuth::MemberCertificates(tls) if !lacks_tls => {
                let stream = tls.accept(stream).await?;
                let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                let presented = presented.map(MemberIdentity::from_certificate).transpose();
                let presented = presented.map_err(|error| invalid_data(error.to_string()))?;
                // Record it now: a member of another cluster disconnects once it sees this member's
                // certificate.
                self.record_if_foreign(presented, address);
                let (reader, writer) = tokio::io::split(stream);
                (Box::new(reader), Box::new(writer), TlsIdentity::Certificate(presented))
            }
            _ => {
                let (reader, writer) = stream.into_split();
                (Box::new(reader), Box::new(writer), TlsIdentity::None)
            }
        };
        let (mut reader, mut writer) = (PeerFrameReader::new(reader, HELLO_BYTES_MAX), writer);
        let (header, payload) = reader.next().await?;
        if header.kind != PeerFrameKind::Hello {
            return Err(invalid_data("expected a hello frame"));
        }
        let hello: PeerHello =
            decode_all(&reader.bytes()[payload]).map_err(|e| invalid_data(e.to_string()))?;
        if !lacks_tls && matches!(tls_identity, TlsIdentity::None) {
            self.record_if_foreign(hello.from.map(|(from, _)| from), address);
        }
        let result = match lacks_tls {
            true => Err(PeerAuthError::Rejected(HandshakeRejection::Other(
                self.auth.plaintext_rejection(&hello).to_owned(),
            ))),
            false => self.authenticate(&hello, tls_identity),
        };
        let incarnation =
            self.incarnations.as_ref().map_or(NO_INCARNATION, |store| store.own_incarnation());
        let welcome = PeerWelcome { incarnation, feature_level: self.feature_level };
        let response = result.as_ref().map(|_| welcome).map_err(PeerAuthError::to_rejection);
        let from = hello.from.map(|(from, _)| from.member);
        let reporting =
            self.report_exchange.as_ref().zip(from).filter(|_| header.topic == REPORTS_TOPIC);
        let topic = if reporting.is_some() { REPORTS_TOPIC } else { 0 };
        write_frame(&mut writer, welcome_frame(&response, topic)).await?;
        let pin = result?;
        reader.set_payload_limit(if from.is_some() {
            self.payload_bytes_max
        } else {
            NON_MEMBER_BYTES_MAX
        });
        let mut session = InboundSession { from, pin, reader, writer, subscription: None };
        if let Some((exchange, from)) = reporting {
            self.exchange_reports(exchange, (from, address), welcome, &mut session).await?;
        }
        Ok(session)
    }

    fn record_if_foreign(&self, peer: Option<MemberIdentity>, address: SocketAddr) {
        if let Some(peer) = peer {
            self.foreign_members.on_connect(self.identity.cluster, peer, address.ip());
        }
    }

    /// Exchanges reports with an accepted member, and rejects it if they show a rollback or a
    /// clone.
    async fn exchange_reports(
        &self,
        exchange: &ReportExchange,
        (member, address): (MemberId, SocketAddr),
        welcome: PeerWelcome,
        session: &mut InboundSession,
    ) -> io::Result<()> {
        let progress_store = Arc::clone(&exchange.progress_store);
        session.subscription =
            Some(ReportSubscription { updates: progress_store.subscribe(), progress_store });
        let result = exchange.run_inbound(member, &mut session.reader, &mut session.writer).await?;
        let response = result.clone().map(|_| welcome);
        write_frame(&mut session.writer, welcome_frame(&response, 0)).await?;
        let has_clone = result.map_err(PeerAuthError::Rejected)?;
        if has_clone && let Some(more) = self.clone_warnings.allow(Instant::now()) {
            tracing::error!(%member, %address, more, "a member runs twice [SYN-0017]");
        }
        Ok(())
    }

    /// Decides whether to accept the sender of `hello`. A new member's incarnation is recorded.
    fn authenticate(
        &self,
        hello: &PeerHello,
        tls_identity: TlsIdentity,
    ) -> Result<Option<Arc<PinnedKey>>, PeerAuthError> {
        let certificate_identity = if let TlsIdentity::Certificate(presented) = tls_identity {
            Some(presented)
        } else {
            None
        };
        hello.check(self.identity, certificate_identity)?;
        let InboundAuth::PinnedKeys(keyring, _) = &self.auth else {
            self.check_incarnations(hello)?;
            return Ok(None);
        };
        match (hello.from, tls_identity) {
            (Some((from, _)), TlsIdentity::Key(presented)) => {
                Ok(Some(keyring.check(from.member, presented)?))
            }
            _ => Err(HandshakeRejection::Other(KEY_REQUIRED.to_owned()).into()),
        }
    }

    /// Checks that each side has the incarnation that the other has recorded.
    fn check_incarnations(&self, hello: &PeerHello) -> Result<(), HandshakeRejection> {
        if let (Some((from, incarnation)), Some(incarnations)) = (hello.from, &self.incarnations) {
            let expected = hello.to.and_then(|(_, expected)| expected);
            let result = incarnations.check_peer(from.member, incarnation, expected);
            if let Err(rejection) = result {
                if rejection.exclusion_of(self.identity.member).is_some() {
                    self.handler.on_exclusion_report();
                }
                return Err(rejection);
            }
        }
        Ok(())
    }

    /// Dispatches inbound frames, and sends responses and reports, until the connection closes.
    async fn run_session(&self, session: &mut InboundSession) -> io::Result<()> {
        let (responses, mut response_queue) = mpsc::channel(PENDING_REQUESTS_MAX);
        let mut messages = Vec::new();
        loop {
            self.dispatch_frames(session, &responses, &mut messages).await?;
            tokio::select! {
                biased;
                Some(response) = response_queue.recv() => write_frame(&mut session.writer, response).await?,
                progress_store = next_update(session.subscription.as_mut()) => {
                    progress_store.report_message().send(&mut session.writer).await?;
                }
                filled = session.reader.fill() => filled?,
            }
        }
    }

    /// Passes all buffered frames to the handler.
    async fn dispatch_frames(
        &self,
        session: &mut InboundSession,
        responses: &mpsc::Sender<PeerFrame>,
        messages: &mut Vec<(GroupId, Range<usize>)>,
    ) -> io::Result<()> {
        messages.clear();
        let mut result = Ok(());
        loop {
            let (header, payload) = match session.reader.try_next() {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                // Still deliver the valid frames before the error.
                Err(error) => {
                    result = Err(error);
                    break;
                }
            };
            match (header.kind, session.from) {
                (PeerFrameKind::Message, Some(_)) => messages.push((header.group, payload)),
                (PeerFrameKind::Request, from) => {
                    let mut reader = ByteReader::new(&session.reader.bytes()[payload]);
                    let id = reader.array().map(u64::from_le_bytes);
                    let id = id.map_err(|error| invalid_data(error.to_string()))?;
                    let body =
                        reader.take(reader.remaining()).expect("length is in bounds").to_vec();
                    let quota_permit =
                        session.pin.as_ref().map(|pin| pin.reserve(body.len())).transpose();
                    let (Ok(slot), Ok(quota_permit)) =
                        (responses.clone().try_reserve_owned(), quota_permit)
                    else {
                        write_frame(&mut session.writer, response_frame(id, None)).await?;
                        continue;
                    };
                    let slot = Some(slot);
                    self.handler.on_request(PeerRequest {
                        from,
                        topic: header.topic,
                        body,
                        id,
                        response_slot: slot,
                        _quota_permit: quota_permit,
                    });
                }
                (kind, _) => {
                    result = Err(invalid_data(format!("unexpected {kind:?} frame")));
                    break;
                }
            }
        }
        if let Some(from) = session.from.filter(|_| !messages.is_empty()) {
            let buffer = session.reader.bytes();
            self.handler.on_messages(from, MessageBatch { buffer, messages: messages.iter() });
        }
        result
    }

    fn log_disconnect(&self, address: SocketAddr, error: &io::Error) {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return tracing::debug!(%address, %error, "a peer's connection ended");
        }
        if let InboundAuth::PinnedKeys(keyring, _) = &self.auth
            && let Some(wrong_key) =
                error.get_ref().and_then(|error| error.downcast_ref::<WrongKeyError>())
        {
            return keyring.log_wrong_key(address, wrong_key);
        }
        let message =
            match error.get_ref().and_then(|error| error.downcast_ref::<HandshakeRejection>()) {
                Some(rejection) if rejection.exclusion_of(self.identity.member).is_some() => {
                    if let Some(more) = self.exclusion_warnings.allow(Instant::now()) {
                        tracing::warn!(%address, %rejection, more, "a peer rejects this member");
                    }
                    return;
                }
                // These need an operator, so they have their own rate limit.
                Some(
                    HandshakeRejection::RolledBack(_)
                    | HandshakeRejection::Replaced(_)
                    | HandshakeRejection::Cloned(_),
                ) => {
                    if let Some(more) = self.data_loss_warnings.allow(Instant::now()) {
                        tracing::error!(%address, %error, more, "a peer was refused");
                    }
                    return;
                }
                Some(HandshakeRejection::Removed(_) | HandshakeRejection::Other(_)) => {
                    "a peer was refused"
                }
                None => "a peer's connection failed",
            };
        self.warn(&format!("{address}: {error}"), message);
    }

    fn warn(&self, error: &dyn std::fmt::Display, message: &'static str) {
        if let Some(more) = self.warnings.allow(Instant::now()) {
            tracing::warn!(%error, more, "{message}");
        }
    }
}

/// The reason why an inbound hello is rejected.
#[derive(Debug, thiserror::Error)]
enum PeerAuthError {
    #[error(transparent)]
    Rejected(#[from] HandshakeRejection),
    #[error(transparent)]
    WrongKey(#[from] WrongKeyError),
}

impl PeerAuthError {
    /// Returns the rejection to send to the peer.
    fn to_rejection(&self) -> HandshakeRejection {
        match self {
            Self::Rejected(rejection) => rejection.clone(),
            Self::WrongKey(wrong_key) => HandshakeRejection::Other(wrong_key.to_string()),
        }
    }
}

impl From<PeerAuthError> for io::Error {
    fn from(error: PeerAuthError) -> Self {
        match error {
            PeerAuthError::Rejected(rejection) => Self::new(io::ErrorKind::InvalidData, rejection),
            PeerAuthError::WrongKey(wrong_key) => Self::new(io::ErrorKind::InvalidData, wrong_key),
        }
    }
}

/// Waits until `pin` is revoked. Never completes for `None`.
async fn revoked(pin: Option<&PinnedKey>) {
    match pin {
        Some(pin) => pin.revoked().await,
        None => std::future::pending().await,
    }
}

/// Waits until a new report is due. Never completes for `None`. Cancel safe.
async fn next_update(subscription: Option<&mut ReportSubscription>) -> Arc<PeerProgressStore> {
    let Some(ReportSubscription { progress_store, updates }) = subscription else {
        return std::future::pending().await;
    };
    updates.changed().await.expect("the progress store holds the sender");
    Arc::clone(progress_store)
}

fn welcome_frame(response: &Result<PeerWelcome, HandshakeRejection>, topic: u16) -> PeerFrame {
    let mut frame = PeerFrame::new();
    frame.extend_from_slice(&encode_response(response));
    frame.seal(PeerFrameKind::Welcome, topic, GroupId::default());
    frame
}

async fn write_frame(writer: &mut BoxedWriter, frame: PeerFrame) -> io::Result<()> {
    writer.write_all(&frame.into_vec()).await?;
    writer.flush().await
}

fn invalid_data(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

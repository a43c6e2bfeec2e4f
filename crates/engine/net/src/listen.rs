//! Connections that others make.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_base::{GroupId, MemberId, Reader as ByteReader, decode_all};
use synod_crypto::ed25519::PublicKey;
use synod_crypto::{MemberIdentity, peer_key};
use synod_serve::{Connection, Io, Limit};
use synod_task::{BoxFuture, Tasks};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_rustls::rustls::ServerConfig;

use crate::dial::{Reader, SILENCE_MAX};
use crate::frame::{Frame, Kind};
use crate::handler::{Handler, Messages, QUESTIONS_MAX, Question, answer_frame};
use crate::hello::{
    HELLO_BYTES_MAX, Hello, NO_INCARNATION, REPORTS, Refusal, Welcome, encode_answer,
};
use crate::inbox::Inbox;
use crate::incarnations::Incarnations;
use crate::keyring::{Keyring, Pin, WrongKey};
use crate::lobby::{self, Lobby};
use crate::notebook::Notebook;
use crate::outbox::Writer;
use crate::outsiders::Outsiders;
use crate::renewable::Renewable;
use crate::report::Reporter;

/// Far more than a cluster has members. Others may knock, but not use up the descriptors.
pub(crate) const CONNECTIONS_MAX: usize = 256;

// A full lobby leaves a place for each member.
const _: () = assert!(lobby::SEATS <= CONNECTIONS_MAX / 2);

/// For TLS and hello together.
const HELLO_TIME_MAX: Duration = Duration::from_secs(5);

/// The first byte of TLS. A hello begins with its length, which is never this.
const TLS_FIRST: u8 = 22;

/// What one that is no member may ask with: a token and a certificate request.
const STRANGER_BYTES_MAX: usize = 64 << 10;

/// For all that it asks. Otherwise idle strangers could take every place.
const STRANGER_TIME_MAX: Duration = Duration::from_secs(30);

/// What members with pinned keys tell everybody else.
const KEY_DEMAND: &str = "only members are admitted here, each by the key that is pinned for it";

/// How to make sure of whoever connects.
pub(crate) enum Door {
    /// By any certificate of the right authority.
    Hosts(Renewable<ServerConfig>),
    /// By the key that is pinned for the member.
    Keys(Arc<Keyring>, Lobby),
    /// By a certificate that names the member.
    Members(Renewable<ServerConfig>),
    Open,
}

/// The newest connection of each member; dropping the sender ends it.
pub(crate) type Newest = Arc<Mutex<HashMap<MemberId, oneshot::Sender<()>>>>;

impl Door {
    /// The configuration that checks certificates, if that is how this door works.
    pub(crate) fn certificates(&self) -> Option<Renewable<ServerConfig>> {
        match self {
            Self::Hosts(tls) | Self::Members(tls) => Some(tls.clone()),
            Self::Keys(..) | Self::Open => None,
        }
    }

    /// What whoever says `hello` in the clear lacks.
    fn demand(&self, hello: &Hello) -> &'static str {
        match (self, hello.from) {
            (Self::Members(_), None) => {
                "a join token is needed, in SYNOD_JOIN_TOKEN or the file that --token-file names: `synod member \
                 invite` makes one, asked of the member that was started with --init"
            }
            (Self::Keys(..), _) => KEY_DEMAND,
            _ => "a member has to show its certificate",
        }
    }
}

/// What all connections share.
pub(crate) struct Listen {
    pub(crate) identity: MemberIdentity,
    /// Members with pinned keys have none.
    pub(crate) incarnations: Option<Arc<Incarnations>>,
    pub(crate) reporter: Option<Reporter>,
    pub(crate) payload_bytes_max: usize,
    pub(crate) feature_level: u32,
    pub(crate) door: Door,
    pub(crate) handler: Arc<dyn Handler>,
    pub(crate) newest: Newest,
    pub(crate) outsiders: Arc<Outsiders>,
    pub(crate) warnings: Limit,
    /// Of members that came back without their data.
    pub(crate) replacements: Limit,
    /// Of members that run twice.
    pub(crate) twins: Limit,
    /// Of members that take this one for another.
    pub(crate) doubts: Limit,
}

/// What TLS has proved of the other side.
#[derive(Clone, Copy)]
enum Proof {
    /// The member that its certificate names, if it showed one.
    Certificate(Option<MemberIdentity>),
    Key(PublicKey),
    Nothing,
}

/// A connection whose other side has said who it is.
struct Session {
    from: Option<MemberId>,
    /// What admitted it, where keys are pinned.
    pin: Option<Arc<Pin>>,
    inbox: Inbox<Reader>,
    writer: Writer,
    /// Set if the other side takes statements.
    subscription: Option<Subscription>,
}

struct Subscription {
    notebook: Arc<Notebook>,
    editions: watch::Receiver<()>,
}

/// Serves whoever connects.
pub(crate) struct Entrance {
    pub(crate) listen: Arc<Listen>,
    pub(crate) tasks: Tasks,
}

impl synod_serve::Front for Entrance {
    fn serve(&self, connection: Connection) -> BoxFuture<'static, ()> {
        let (listen, tasks) = (Arc::clone(&self.listen), self.tasks.clone());
        Box::pin(async move {
            // What is spoken is seen by the first byte, so keys are agreed on here.
            let Io::Tcp(stream) = connection.io else { return };
            let Ok(address) = stream.peer_addr() else { return };
            tokio::select! {
                biased;
                () = tasks.cancelled() => {}
                ended = listen.serve(stream) => {
                    if let Err(error) = ended {
                        listen.on_end(address, &error);
                    }
                }
            }
        })
    }
}

impl Listen {
    async fn serve(&self, stream: TcpStream) -> io::Result<()> {
        synod_sys::socket::make_prompt(&stream, SILENCE_MAX)?;
        let mut session = self.admit(stream).await?;
        let pin = session.pin.clone();
        let (keep, superseded) = oneshot::channel();
        let _keep = match session.from {
            // The last connection may still hold messages that are older than those of this one.
            Some(from) => {
                self.newest.lock().expect("nobody panics with it").insert(from, keep);
                None
            }
            None => Some(keep),
        };
        tokio::select! {
            biased;
            // All tasks share one thread: between a newer connection's welcome and the end of this
            // one nothing is handed over.
            _ = superseded => Ok(()),
            () = revoked(pin.as_deref()) => Ok(()),
            () = tokio::time::sleep(STRANGER_TIME_MAX), if session.from.is_none() => Ok(()),
            ended = self.deliver(&mut session) => ended,
        }
    }

    /// Welcomes the other side, unless it takes too long or has to make room in the lobby.
    async fn admit(&self, stream: TcpStream) -> io::Result<Session> {
        let address = stream.peer_addr()?;
        let welcomed = async {
            let welcomed = tokio::time::timeout(HELLO_TIME_MAX, self.welcome(stream));
            welcomed.await.map_err(|_| invalid("it did not say hello"))?
        };
        let Door::Keys(_, lobby) = &self.door else { return welcomed.await };
        let mut seat = lobby.enter(address.ip());
        tokio::select! {
            biased;
            // A connection that is evicted gets no more work.
            () = seat.evicted() => Err(invalid("too many connections have not said hello yet")),
            session = welcomed => session,
        }
    }

    /// TLS and hello.
    async fn welcome(&self, stream: TcpStream) -> io::Result<Session> {
        let (mut first, address) = ([0], stream.peer_addr()?);
        let is_open = matches!(self.door, Door::Open);
        // One that does not speak TLS where it must would not understand a refusal in it.
        let is_unfit = !is_open && stream.peek(&mut first).await? == 1 && first != [TLS_FIRST];
        let (reader, writer, proof): (Reader, Writer, _) = match &self.door {
            Door::Hosts(tls) if !is_unfit => {
                let (reader, writer) = tokio::io::split(tls.accept(stream).await?);
                (Box::new(reader), Box::new(writer), Proof::Nothing)
            }
            Door::Keys(keyring, _) if !is_unfit => {
                let stream = keyring.acceptor().accept(stream).await?;
                let shown = peer_key(stream.get_ref().1).ok_or_else(|| invalid(KEY_DEMAND))?;
                let (reader, writer) = tokio::io::split(stream);
                (Box::new(reader), Box::new(writer), Proof::Key(shown))
            }
            Door::Members(tls) if !is_unfit => {
                let stream = tls.accept(stream).await?;
                let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                let shown = shown.map(MemberIdentity::from_certificate).transpose();
                let shown = shown.map_err(|error| invalid(error.to_string()))?;
                // One of another cluster hangs up when it has seen this member's certificate.
                self.note_outsider(shown, address);
                let (reader, writer) = tokio::io::split(stream);
                (Box::new(reader), Box::new(writer), Proof::Certificate(shown))
            }
            _ => {
                let (reader, writer) = stream.into_split();
                (Box::new(reader), Box::new(writer), Proof::Nothing)
            }
        };
        let (mut inbox, mut writer) = (Inbox::new(reader, HELLO_BYTES_MAX), writer);
        let (header, payload) = inbox.next().await?;
        if header.kind != Kind::Hello {
            return Err(invalid("it did not begin with hello"));
        }
        let hello: Hello =
            decode_all(&inbox.bytes()[payload]).map_err(|e| invalid(e.to_string()))?;
        if !is_unfit && matches!(proof, Proof::Nothing) {
            self.note_outsider(hello.from.map(|(from, _)| from), address);
        }
        let judged = match is_unfit {
            true => Err(Denial::Refused(Refusal::Unfit(self.door.demand(&hello).to_owned()))),
            false => self.judge(&hello, proof),
        };
        let incarnation = self.incarnations.as_ref().map_or(NO_INCARNATION, |known| known.own());
        let welcome = Welcome { incarnation, feature_level: self.feature_level };
        let answer = judged.as_ref().map(|_| welcome).map_err(Denial::refusal);
        let from = hello.from.map(|(from, _)| from.member);
        let reporting = self.reporter.as_ref().zip(from).filter(|_| header.topic == REPORTS);
        let topic = if reporting.is_some() { REPORTS } else { 0 };
        write(&mut writer, welcome_frame(&answer, topic)).await?;
        let pin = judged?;
        inbox.allow(if from.is_some() { self.payload_bytes_max } else { STRANGER_BYTES_MAX });
        let mut session = Session { from, pin, inbox, writer, subscription: None };
        if let Some((reporter, from)) = reporting {
            self.examine(reporter, (from, address), welcome, &mut session).await?;
        }
        Ok(session)
    }

    fn note_outsider(&self, caller: Option<MemberIdentity>, address: SocketAddr) {
        if let Some(caller) = caller {
            self.outsiders.on_call(self.identity.cluster, caller, address.ip());
        }
    }

    /// Exchanges reports with a member that was welcomed, and refuses it if they speak against it.
    async fn examine(
        &self,
        reporter: &Reporter,
        (member, address): (MemberId, SocketAddr),
        welcome: Welcome,
        session: &mut Session,
    ) -> io::Result<()> {
        let notebook = Arc::clone(&reporter.notebook);
        session.subscription = Some(Subscription { editions: notebook.editions(), notebook });
        let judged = reporter.examine(member, &mut session.inbox, &mut session.writer).await?;
        let answer = judged.clone().map(|_| welcome);
        write(&mut session.writer, welcome_frame(&answer, 0)).await?;
        let has_twin = judged.map_err(Denial::Refused)?;
        if has_twin && let Some(more) = self.twins.pass(Instant::now()) {
            tracing::error!(%member, %address, more, "a member runs twice [SYN-0017]");
        }
        Ok(())
    }

    /// Whether to talk to who says `hello`. From here on a member is known.
    fn judge(&self, hello: &Hello, proof: Proof) -> Result<Option<Arc<Pin>>, Denial> {
        let certified = if let Proof::Certificate(shown) = proof { Some(shown) } else { None };
        hello.check(self.identity, certified)?;
        let Door::Keys(keyring, _) = &self.door else {
            self.recognise(hello)?;
            return Ok(None);
        };
        match (hello.from, proof) {
            (Some((from, _)), Proof::Key(shown)) => Ok(Some(keyring.check(from.member, shown)?)),
            _ => Err(Refusal::Unfit(KEY_DEMAND.to_owned()).into()),
        }
    }

    /// Whether each of the two is still the one that the other has met.
    fn recognise(&self, hello: &Hello) -> Result<(), Refusal> {
        if let (Some((from, incarnation)), Some(incarnations)) = (hello.from, &self.incarnations) {
            let met = hello.to.and_then(|(_, met)| met);
            let judged = incarnations.judge(from.member, incarnation, met);
            if let Err(refusal) = judged {
                if refusal.verdict_on(self.identity.member).is_some() {
                    self.handler.on_doubt();
                }
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// Hands over what arrives, and sends answers, until the connection ends.
    async fn deliver(&self, session: &mut Session) -> io::Result<()> {
        let (answers, mut answered) = mpsc::channel(QUESTIONS_MAX);
        let mut messages = Vec::new();
        loop {
            self.take(session, &answers, &mut messages).await?;
            tokio::select! {
                biased;
                Some(answer) = answered.recv() => write(&mut session.writer, answer).await?,
                notebook = next_edition(session.subscription.as_mut()) => {
                    notebook.statement().send(&mut session.writer).await?;
                }
                filled = session.inbox.fill() => filled?,
            }
        }
    }

    /// Hands over what is here.
    async fn take(
        &self,
        session: &mut Session,
        answers: &mpsc::Sender<Frame>,
        messages: &mut Vec<(GroupId, Range<usize>)>,
    ) -> io::Result<()> {
        messages.clear();
        let mut end = Ok(());
        loop {
            let (header, payload) = match session.inbox.take() {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                // What came before is good.
                Err(error) => {
                    end = Err(error);
                    break;
                }
            };
            match (header.kind, session.from) {
                (Kind::Message, Some(_)) => messages.push((header.group, payload)),
                (Kind::Question, from) => {
                    let mut reader = ByteReader::new(&session.inbox.bytes()[payload]);
                    let id = reader.array().map(u64::from_le_bytes);
                    let id = id.map_err(|error| invalid(error.to_string()))?;
                    let bytes = reader.take(reader.remaining()).expect("they remain").to_vec();
                    let share = session.pin.as_ref().map(|pin| pin.share(bytes.len())).transpose();
                    let (Ok(place), Ok(share)) = (answers.clone().try_reserve_owned(), share)
                    else {
                        write(&mut session.writer, answer_frame(id, None)).await?;
                        continue;
                    };
                    let place = Some(place);
                    self.handler.on_question(Question {
                        from,
                        topic: header.topic,
                        bytes,
                        id,
                        place,
                        _share: share,
                    });
                }
                (kind, _) => {
                    end = Err(invalid(format!("it may not send a {kind:?} here")));
                    break;
                }
            }
        }
        if let Some(from) = session.from.filter(|_| !messages.is_empty()) {
            let buffer = session.inbox.bytes();
            self.handler.on_messages(from, Messages { buffer, messages: messages.iter() });
        }
        end
    }

    fn on_end(&self, address: SocketAddr, error: &io::Error) {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return tracing::debug!(%address, %error, "a peer's connection ended");
        }
        if let Door::Keys(keyring, _) = &self.door
            && let Some(wrong) = error.get_ref().and_then(|error| error.downcast_ref::<WrongKey>())
        {
            return keyring.warn(address, wrong);
        }
        let what = match error.get_ref().and_then(|error| error.downcast_ref::<Refusal>()) {
            Some(refusal) if refusal.verdict_on(self.identity.member).is_some() => {
                if let Some(more) = self.doubts.pass(Instant::now()) {
                    let says = refusal;
                    tracing::warn!(%address, %says, more, "a peer does not talk to this member");
                }
                return;
            }
            // An operator has to see to it, so other warnings must not stand in its way.
            Some(Refusal::GoneBack(_) | Refusal::Replaced(_) | Refusal::Twice(_)) => {
                if let Some(more) = self.replacements.pass(Instant::now()) {
                    tracing::error!(%address, %error, more, "a peer was refused");
                }
                return;
            }
            Some(Refusal::Removed(_) | Refusal::Unfit(_)) => "a peer was refused",
            None => "a peer's connection failed",
        };
        self.warn(&format!("{address}: {error}"), what);
    }

    fn warn(&self, error: &dyn std::fmt::Display, what: &'static str) {
        if let Some(more) = self.warnings.pass(Instant::now()) {
            tracing::warn!(%error, more, "{what}");
        }
    }
}

/// Why a hello is not welcome.
#[derive(Debug, thiserror::Error)]
enum Denial {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    WrongKey(#[from] WrongKey),
}

impl Denial {
    /// What the other side is told.
    fn refusal(&self) -> Refusal {
        match self {
            Self::Refused(refusal) => refusal.clone(),
            Self::WrongKey(wrong) => Refusal::Unfit(wrong.to_string()),
        }
    }
}

impl From<Denial> for io::Error {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Refused(refusal) => Self::new(io::ErrorKind::InvalidData, refusal),
            Denial::WrongKey(wrong) => Self::new(io::ErrorKind::InvalidData, wrong),
        }
    }
}

/// Waits until `pin` no longer holds, and for ever without one.
async fn revoked(pin: Option<&Pin>) {
    match pin {
        Some(pin) => pin.revoked().await,
        None => std::future::pending().await,
    }
}

/// Waits until the notes are to be passed on, and for ever without a subscription. Cancel safe.
async fn next_edition(subscription: Option<&mut Subscription>) -> Arc<Notebook> {
    let Some(Subscription { notebook, editions }) = subscription else {
        return std::future::pending().await;
    };
    editions.changed().await.expect("the notebook holds the sender");
    Arc::clone(notebook)
}

fn welcome_frame(answer: &Result<Welcome, Refusal>, topic: u16) -> Frame {
    let mut frame = Frame::new();
    frame.copy(&encode_answer(answer));
    frame.seal(Kind::Welcome, topic, GroupId::default());
    frame
}

async fn write(writer: &mut Writer, frame: Frame) -> io::Result<()> {
    writer.write_all(&frame.into_vec()).await?;
    writer.flush().await
}

fn invalid(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

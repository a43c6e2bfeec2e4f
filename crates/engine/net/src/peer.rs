//! One peer: what waits for it, and the task that keeps a connection to it.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use synod_base::{Backoff, GroupId, MemberId};
use synod_serve::Limit;
use tokio::sync::{Notify, oneshot};

use crate::dial::{DialError, Guard, Link, Reader, dial_about, parse_answer};
use crate::frame::{Frame, Kind};
use crate::handler::Handler;
use crate::hello::{Hello, REPORTS, Refusal};
use crate::inbox::Inbox;
use crate::incarnations::Incarnations;
use crate::outbox::Outbox;
use crate::report::Reporter;
use crate::statement::Statement;

/// More than this is written by the connection's task: a copy into the socket, and the encryption
/// before it, take the sender some ten microseconds at most.
const WRITE_AT_ONCE_BYTES_MAX: usize = 64 << 10;

/// Pauses between attempts to connect: doubled from the first to the last, and up to half less.
const BACKOFF: Backoff = Backoff::from_millis(50, 2_000);

/// How a peer stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerStatus {
    /// The peer.
    pub member: MemberId,
    /// Its feature level, if there is a connection to it.
    pub connected: Option<u32>,
    /// Bytes sent, since it became a peer.
    pub sent_bytes: u64,
    /// Messages that were dropped instead of sent, since it became a peer.
    pub dropped: u64,
    /// Bytes that wait for it.
    pub waiting_bytes: usize,
    /// Two processes have called as this member within the last ten minutes.
    pub is_seen_twice: bool,
    /// A member of another cluster answers at its address.
    pub is_displaced: bool,
}

pub(crate) struct Peer {
    pub(crate) member: MemberId,
    pub(crate) addresses: Vec<String>,
    bytes_max: usize,
    frames_max: usize,
    frame_bytes_max: usize,
    reporter: Option<Reporter>,
    outbox: Mutex<Outbox>,
    /// The outbox needs its task.
    wake: Notify,
    questions: Mutex<HashMap<u64, oneshot::Sender<Option<Vec<u8>>>>>,
    last_question: AtomicU64,
    connected: Mutex<Option<u32>>,
    is_displaced: AtomicBool,
    dropped: AtomicU64,
    drop_warnings: Limit,
    dial_warnings: Limit,
}

impl Peer {
    pub(crate) fn new(
        member: MemberId,
        addresses: Vec<String>,
        options: &crate::Options,
        reporter: Option<Reporter>,
    ) -> Arc<Self> {
        Arc::new(Self {
            member,
            addresses,
            bytes_max: options.queue_bytes_max,
            frames_max: options.queue_frames_max,
            frame_bytes_max: options.security.payload_bytes_max(),
            reporter,
            outbox: Mutex::default(),
            wake: Notify::new(),
            questions: Mutex::default(),
            last_question: AtomicU64::new(0),
            connected: Mutex::default(),
            is_displaced: AtomicBool::new(false),
            dropped: AtomicU64::new(0),
            drop_warnings: Limit::default(),
            dial_warnings: Limit::default(),
        })
    }

    pub(crate) fn status(&self) -> PeerStatus {
        let (sent_bytes, waiting_bytes) = {
            let outbox = self.outbox();
            (outbox.sent_bytes(), outbox.bytes())
        };
        let notebook = self.reporter.as_ref().map(|reporter| &reporter.notebook);
        PeerStatus {
            member: self.member,
            connected: *self.connected.lock().expect("nobody panics with it"),
            sent_bytes,
            dropped: self.dropped.load(Ordering::Relaxed),
            waiting_bytes,
            is_seen_twice: notebook.is_some_and(|notebook| notebook.is_seen_twice(self.member)),
            is_displaced: self.is_displaced.load(Ordering::Relaxed),
        }
    }

    /// Sends a sealed frame or drops it.
    ///
    /// Whoever sends writes too, if the connection takes it: waking another thread for it would
    /// cost the sender as much as the write does, and the other thread its own time on top.
    pub(crate) fn send(&self, frame: Frame) -> bool {
        let mut outbox = self.outbox();
        let is_sent = frame.len() <= self.frame_bytes_max
            && outbox.has_room(frame.len(), self.bytes_max, self.frames_max);
        if !is_sent {
            drop(outbox);
            self.on_full();
            return false;
        }
        outbox.push(frame);
        if !outbox.is_open() {
            return true;
        }
        let is_done = outbox.bytes() <= WRITE_AT_ONCE_BYTES_MAX
            && matches!(
                outbox.poll_write(&mut Context::from_waker(Waker::noop())),
                std::task::Poll::Ready(Ok(()))
            );
        if !is_done {
            // The task meets the same error, or waits for room.
            outbox.block();
            drop(outbox);
            self.wake.notify_one();
        }
        true
    }

    /// Sends a question; the answer, or none, comes by the receiver.
    pub(crate) fn ask(&self, topic: u16, question: &[u8]) -> Option<Asked<'_>> {
        let id = self.last_question.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, answer) = oneshot::channel();
        self.questions().insert(id, sender);
        let asked = Asked { peer: self, id, answer };
        self.send(question_frame(id, topic, question)).then_some(asked)
    }

    /// Keeps a connection for as long as it is polled. Members with pinned keys have no `incarnations`.
    pub(crate) async fn run(
        self: Arc<Self>,
        guard: Guard,
        mut hello: Hello,
        incarnations: Option<Arc<Incarnations>>,
        handler: Weak<dyn Handler>,
    ) {
        let incarnations = incarnations.as_deref();
        let (mut pause, mut last_reason) = (BACKOFF.min, String::new());
        for address in self.addresses.iter().cycle() {
            hello.to = Some((self.member, incarnations.and_then(|known| known.of(self.member))));
            let connected = self.connect(address, &guard, &hello, incarnations).await;
            let is_displaced = matches!(connected, Err(DialError::OtherCluster));
            self.is_displaced.store(is_displaced, Ordering::Relaxed);
            match connected {
                Ok(link) => {
                    tracing::info!(peer = %self.member, address, "connected to the peer");
                    let since = Instant::now();
                    let Err(error) = self.serve(link).await;
                    tracing::info!(peer = %self.member, %error, "the connection to the peer ended");
                    last_reason.clear();
                    // Whoever welcomes and hangs up at once is not asked again and again.
                    pause = if since.elapsed() > BACKOFF.max { BACKOFF.min } else { pause };
                }
                Err(error) => {
                    // What waited since the last attempt is stale by now.
                    let stale = self.outbox().clear();
                    self.dropped.fetch_add(stale as u64, Ordering::Relaxed);
                    let (peer, reason) = (self.member, error.to_string());
                    if let DialError::Refused(refusal) = &error
                        && let Some(incarnations) = incarnations
                        && let Some(verdict) = refusal.verdict_on(incarnations.member())
                    {
                        incarnations.on_answer(peer, Some(verdict));
                        if let Some(handler) = handler.upgrade() {
                            handler.on_doubt();
                        }
                    }
                    match &error {
                        // A liar can give a new reason each time.
                        _ if matches!(guard, Guard::Keys(_)) => self.warn(address, &reason),
                        _ if reason == last_reason => {}
                        // The others wait for a network or a start, this one for an operator.
                        DialError::OtherCluster
                        | DialError::Refused(Refusal::GoneBack(_) | Refusal::Replaced(_)) => {
                            tracing::error!(%peer, address, reason, "no connection to the peer");
                        }
                        _ => tracing::warn!(%peer, address, reason, "no connection to the peer"),
                    }
                    last_reason = reason;
                }
            }
            self.questions().clear();
            tokio::time::sleep(jitter(pause)).await;
            pause = BACKOFF.after(pause);
        }
    }

    async fn connect(
        &self,
        address: &str,
        guard: &Guard,
        hello: &Hello,
        incarnations: Option<&Incarnations>,
    ) -> Result<Link, DialError> {
        let topic = if self.reporter.is_some() { REPORTS } else { 0 };
        let mut link = dial_about(address, guard, hello, topic).await?;
        if let Some(incarnations) = incarnations {
            incarnations.meet(self.member, link.welcome.incarnation)?;
            incarnations.on_answer(self.member, None);
        }
        if let Some(reporter) = self.reporter.as_ref().filter(|_| link.reports) {
            reporter.call(self.member, &mut link).await?;
        }
        Ok(link)
    }

    async fn serve(&self, link: Link) -> io::Result<std::convert::Infallible> {
        let Link { mut inbox, writer, welcome, .. } = link;
        self.outbox().attach(writer);
        *self.connected.lock().expect("nobody panics with it") = Some(welcome.feature_level);
        // However this ends, also by being dropped, the connection must not stay.
        let _detached = Detach(self);
        self.wake.notify_one();
        tokio::select! {
            ended = self.write() => ended,
            ended = self.read(&mut inbox) => ended,
        }
    }

    /// Writes whenever a sender could not.
    async fn write(&self) -> io::Result<std::convert::Infallible> {
        loop {
            self.wake.notified().await;
            poll_fn(|cx| self.outbox().poll_write(cx)).await?;
        }
    }

    /// Takes answers and statements; nothing else comes this way.
    async fn read(&self, inbox: &mut Inbox<Reader>) -> io::Result<std::convert::Infallible> {
        loop {
            let (header, payload) = inbox.next().await?;
            if let (Kind::Statement, Some(reporter)) = (header.kind, &self.reporter) {
                let statement = Statement::read(&inbox.bytes()[payload])?;
                reporter.on_statement(self.member, &statement).map_err(io::Error::other)?;
                continue;
            }
            if header.kind != Kind::Answer {
                let what = "something else than an answer";
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
            let (id, answer) = parse_answer(&inbox.bytes()[payload])?;
            if let Some(asked) = self.questions().remove(&id) {
                let _ = asked.send(answer.map(<[u8]>::to_vec));
            }
        }
    }

    fn warn(&self, address: &str, reason: &str) {
        if let Some(more) = self.dial_warnings.pass(Instant::now()) {
            tracing::warn!(peer = %self.member, address, reason, more, "no connection to the peer");
        }
    }

    fn on_full(&self) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
        if let Some(more) = self.drop_warnings.pass(Instant::now()) {
            let peer = self.member;
            tracing::warn!(%peer, more, "too much waits for the peer: messages are dropped");
        }
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock().expect("writing does not panic")
    }

    fn questions(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<Option<Vec<u8>>>>> {
        self.questions.lock().expect("nobody panics with it")
    }
}

pub(crate) fn question_frame(id: u64, topic: u16, question: &[u8]) -> Frame {
    let mut frame = Frame::of(&id);
    frame.copy(question);
    frame.seal(Kind::Question, topic, GroupId::default());
    frame
}

/// A question under way. Dropped, it is forgotten.
pub(crate) struct Asked<'a> {
    peer: &'a Peer,
    id: u64,
    pub(crate) answer: oneshot::Receiver<Option<Vec<u8>>>,
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        self.peer.questions().remove(&self.id);
    }
}

struct Detach<'a>(&'a Peer);

impl Drop for Detach<'_> {
    fn drop(&mut self) {
        self.0.outbox().detach();
        if let Some(reporter) = &self.0.reporter {
            reporter.notebook.set_resident(self.0.member, None);
        }
        // Their answers would have come by this connection.
        self.0.questions().clear();
        *self.0.connected.lock().expect("nobody panics with it") = None;
    }
}

/// Between half of `pause` and all of it, so that members do not knock in step.
fn jitter(pause: Duration) -> Duration {
    let [random] = synod_sys::random::bytes().unwrap_or([128]);
    pause / 2 + pause / 2 * u32::from(random) / 255
}

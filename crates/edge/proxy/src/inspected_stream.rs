//! A client's connection, whose bytes reach the HTTP library only when they are sound.
//!
//! The [`Http1Inspector`] decides; this wrapper holds what it does not release. A refused head is
//! replaced by a stand-in request, so that its answer takes its turn after the answers before it
//! and the library writes it; the handler knows the stand-in by its number. A refused body is cut
//! off by an error. Usually a read brings one whole request, which is looked at where it lies and
//! not copied.
//!
//! The wrapper also writes [interim answers](crate::interim), and runs the [`WindowCheck`] of HTTP/2.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use synod_routing::{BadRequestError, Http1Inspector, InspectorStatus, WindowCheck};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

use crate::ProxyOptions;
use crate::coalesce::poll_write_coalesced;
use crate::link::{ReaderLink, UpgradeStatus};
use crate::trailer_writer::poll_drain;

/// What the library gets to see in place of a refused head.
const PLACEHOLDER_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: refused\r\n\r\n";
/// The most bytes held back while an upgrade is pending.
const UPGRADE_BUFFER_MAX: usize = 64 * 1024;
/// How long what a client still sends is read after the last answer, so that the close does not
/// overtake the answer (RFC 9112 §9.6).
const LINGER_TIME: Duration = Duration::from_secs(5);

pub(crate) struct InspectedStream {
    socket: TcpStream,
    /// Received and not handed on; the first `released` bytes may be.
    pending: BytesMut,
    released: usize,
    stage: ReadStage,
    inspector: Http1Inspector,
    link: Arc<ReaderLink>,
    head_timeout: Duration,
    head_deadline: Option<Pin<Box<Sleep>>>,
    idle: IdleTimer,
    /// The client sends no more. It may still read, so the library is not told before all requests
    /// are answered.
    is_half_closed: bool,
    half_close_timeout: Duration,
    /// Whether the system has taken everything that was to be written.
    is_flushed: bool,
    linger: Option<Pin<Box<Sleep>>>,
    /// Interim answers that are not written yet. They go before anything else.
    interim: Vec<u8>,
    /// For HTTP/2.
    window_check: Option<WindowCheck>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadStage {
    /// By the inspector's word.
    Inspect,
    /// Held until an upgrade is answered.
    AwaitingUpgrade,
    /// The body was refused: an error.
    InvalidBody(BadRequestError),
    /// A head or a window was refused: nothing comes after its stand-in.
    Ended,
    /// Everything passes.
    Passthrough,
}

/// Notices silence without a clock reading per request: closes at the second tick in a row
/// without traffic.
struct IdleTimer {
    tick: Pin<Box<Sleep>>,
    interval: Duration,
    is_active: bool,
}

impl InspectedStream {
    /// A connection that speaks HTTP/1.1, of which `first` was already read.
    pub(crate) fn http1(
        socket: TcpStream,
        initial_bytes: BytesMut,
        link: Arc<ReaderLink>,
        options: &ProxyOptions,
    ) -> Self {
        let mut this = Self::new(socket, initial_bytes, link, options, ReadStage::Inspect);
        this.inspect_pending();
        this
    }

    /// A connection that speaks HTTP/2, of which `first` was already read.
    pub(crate) fn http2(
        socket: TcpStream,
        mut initial_bytes: BytesMut,
        options: &ProxyOptions,
    ) -> Self {
        let mut check = WindowCheck::default();
        let rejected_at = check.advance(&mut initial_bytes);
        initial_bytes.truncate(rejected_at.unwrap_or(initial_bytes.len()));
        let released = initial_bytes.len();
        let this =
            Self::new(socket, initial_bytes, Arc::default(), options, ReadStage::Passthrough);
        let mut this = Self { released, window_check: Some(check), ..this };
        if rejected_at.is_some() {
            this.reject_window();
        }
        this
    }

    fn new(
        socket: TcpStream,
        pending: BytesMut,
        link: Arc<ReaderLink>,
        options: &ProxyOptions,
        stage: ReadStage,
    ) -> Self {
        let interval = options.idle_timeout;
        Self {
            socket,
            pending,
            released: 0,
            stage,
            inspector: Http1Inspector::new(options.limits),
            link,
            head_timeout: options.head_timeout,
            head_deadline: None,
            idle: IdleTimer { tick: Box::pin(sleep(interval)), interval, is_active: true },
            is_half_closed: false,
            half_close_timeout: options.half_close_timeout,
            is_flushed: true,
            linger: None,
            interim: Vec::new(),
            window_check: None,
        }
    }

    fn inspect_pending(&mut self) {
        let (released, status) = self.inspector.inspect(&self.pending);
        self.released = released;
        self.handle_status(status);
    }

    fn handle_status(&mut self, status: InspectorStatus) {
        match status {
            InspectorStatus::NeedMore => {}
            InspectorStatus::AwaitingUpgrade => {
                self.link.request_upgrade(self.last_request_number());
                self.stage = ReadStage::AwaitingUpgrade;
            }
            InspectorStatus::InvalidHead(error) => self.reject_head(error),
            InspectorStatus::InvalidBody(error) => {
                self.link.reject_body(self.last_request_number(), error);
                self.stage = ReadStage::InvalidBody(error);
            }
        }
    }

    /// The number of the request whose head was released last.
    fn last_request_number(&self) -> u64 {
        self.inspector.head_count().saturating_sub(1)
    }

    /// Puts the stand-in behind what is released already.
    fn reject_head(&mut self, error: BadRequestError) {
        self.link.reject_head(self.inspector.head_count(), error);
        self.pending.truncate(self.released);
        self.pending.extend_from_slice(PLACEHOLDER_REQUEST);
        self.released = self.pending.len();
        self.stage = ReadStage::Ended;
    }

    /// Makes the library end the connection with `FLOW_CONTROL_ERROR`.
    fn reject_window(&mut self) {
        self.pending.extend_from_slice(WindowCheck::OVERFLOW.as_flattened());
        self.released = self.pending.len();
        self.stage = ReadStage::Ended;
    }

    fn copy_released(&mut self, buf: &mut ReadBuf<'_>) {
        let count = self.released.min(buf.remaining());
        buf.put_slice(&self.pending[..count]);
        self.pending.advance(count);
        self.released -= count;
    }

    /// Takes what was read into `buf` from `start` on, and leaves there what may be handed on.
    fn inspect_read(&mut self, buf: &mut ReadBuf<'_>, start: usize) {
        if self.stage == ReadStage::Passthrough && self.pending.is_empty() {
            if let Some(check) = &mut self.window_check
                && let Some(end) = check.advance(&mut buf.filled_mut()[start..])
            {
                buf.set_filled(start + end);
                self.reject_window();
            }
            return;
        }
        let read = &buf.filled()[start..];
        if self.stage == ReadStage::Inspect && self.pending.is_empty() {
            let (released, status) = self.inspector.inspect(read);
            self.pending.extend_from_slice(&read[released..]);
            buf.set_filled(start + released);
            self.handle_status(status);
            return;
        }
        self.pending.extend_from_slice(read);
        buf.set_filled(start);
        if self.stage == ReadStage::Inspect {
            self.inspect_pending();
        }
    }

    /// Whether a client that sends no more has sent whole requests, and may wait for their answers.
    fn may_expect_responses(&self) -> bool {
        match self.stage {
            ReadStage::Inspect => self.inspector.is_between_requests(),
            ReadStage::AwaitingUpgrade => true,
            ReadStage::InvalidBody(_) | ReadStage::Ended | ReadStage::Passthrough => false,
        }
    }

    /// Waits for the two deadlines of a reader that has nothing to read.
    fn poll_deadlines(&mut self, cx: &mut Context<'_>) -> Poll<ReadTimeout> {
        if self.stage == ReadStage::Inspect && !self.pending.is_empty() {
            let timeout = self.head_timeout;
            let deadline = self.head_deadline.get_or_insert_with(|| Box::pin(sleep(timeout)));
            ready!(deadline.as_mut().poll(cx));
            return Poll::Ready(ReadTimeout::Head);
        }
        self.head_deadline = None;
        // The tick is watched also while a request is under way: the library does not read again
        // just because an answer is complete.
        while self.idle.tick.as_mut().poll(cx).is_ready() {
            let is_waiting = self.stage == ReadStage::Inspect
                && self.inspector.is_between_requests()
                && self.link.is_idle(self.inspector.head_count());
            if is_waiting && !std::mem::take(&mut self.idle.is_active) {
                return Poll::Ready(ReadTimeout::Idle);
            }
            let next = Instant::now() + self.idle.interval;
            self.idle.tick.as_mut().reset(next);
        }
        Poll::Pending
    }

    /// Waits until every request is answered, or until nothing was sent for so long that the client
    /// has probably left: a client that closed its connection looks like one that only listens.
    fn poll_responses_sent(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_finished =
            self.link.register_and_check_idle(self.inspector.head_count(), cx.waker());
        if is_finished && self.is_flushed {
            return Poll::Ready(());
        }
        while self.idle.tick.as_mut().poll(cx).is_ready() {
            if !std::mem::take(&mut self.idle.is_active) {
                return Poll::Ready(());
            }
            self.idle.tick.as_mut().reset(Instant::now() + self.half_close_timeout);
        }
        Poll::Pending
    }

    fn poll_interim(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.idle.is_active |= !self.interim.is_empty();
        poll_drain(&mut self.socket, cx, &mut self.interim)
    }

    /// Notes how much of `wanted` bytes the system took.
    fn record_write(&mut self, cx: &Context<'_>, len: usize, result: &Poll<io::Result<usize>>) {
        self.idle.is_active = true;
        let was_flushed = self.is_flushed;
        self.is_flushed = matches!(result, Poll::Ready(Ok(count)) if *count >= len);
        if self.is_half_closed && self.is_flushed && !was_flushed {
            // The reader waits for this, and the library does not look again by itself.
            cx.waker().wake_by_ref();
        }
    }
}

enum ReadTimeout {
    Head,
    Idle,
}

impl AsyncRead for InspectedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.released > 0 {
                this.copy_released(buf);
                return Poll::Ready(Ok(()));
            }
            match this.stage {
                ReadStage::Inspect | ReadStage::Passthrough => {}
                ReadStage::Ended => return Poll::Pending,
                ReadStage::InvalidBody(error) => {
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, error)));
                }
                ReadStage::AwaitingUpgrade => match this.link.poll_upgrade(cx.waker()) {
                    Some(UpgradeStatus::Accepted) => {
                        this.inspector.accept_upgrade();
                        this.stage = ReadStage::Passthrough;
                        this.released = this.pending.len();
                        continue;
                    }
                    Some(_) => {
                        this.inspector.decline_upgrade();
                        this.stage = ReadStage::Inspect;
                        this.inspect_pending();
                        continue;
                    }
                    None if this.pending.len() >= UPGRADE_BUFFER_MAX => return Poll::Pending,
                    None => {}
                },
            }
            if this.is_half_closed {
                return this.poll_responses_sent(cx).map(Ok);
            }
            let start = buf.filled().len();
            match Pin::new(&mut this.socket).poll_read(cx, buf) {
                Poll::Ready(Ok(())) if buf.filled().len() > start => {
                    this.idle.is_active = true;
                    this.inspect_read(buf, start);
                    if buf.filled().len() > start {
                        return Poll::Ready(Ok(()));
                    }
                }
                Poll::Ready(Ok(())) if this.may_expect_responses() => {
                    this.is_half_closed = true;
                    this.idle.is_active = false;
                    let now = Instant::now();
                    this.idle.tick.as_mut().reset(now + this.half_close_timeout);
                    if !this.link.is_idle(this.inspector.head_count()) {
                        this.link.half_close(now);
                    }
                }
                Poll::Ready(end) => return Poll::Ready(end),
                Poll::Pending => match ready!(this.poll_deadlines(cx)) {
                    ReadTimeout::Head => this.reject_head(BadRequestError::HeadTimeout),
                    ReadTimeout::Idle => return Poll::Ready(Ok(())),
                },
            }
        }
    }
}

impl AsyncWrite for InspectedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.as_mut().poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = match self.poll_interim(cx)? {
            Poll::Ready(()) => poll_write_coalesced(&mut self.socket, cx, bufs),
            Poll::Pending => Poll::Pending,
        };
        self.record_write(cx, bufs.iter().map(|buf| buf.len()).sum(), &result);
        result
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_interim(cx))?;
        if self.stage != ReadStage::Passthrough {
            // The library flushes only when its own buffer is empty, so earlier answers are written.
            self.interim = self.link.interim.take(cx.waker());
            ready!(self.poll_interim(cx))?;
        }
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(Pin::new(&mut this.socket).poll_shutdown(cx))?;
        let is_mid_request =
            this.stage == ReadStage::Inspect && !this.inspector.is_between_requests();
        if !is_mid_request && !matches!(this.stage, ReadStage::InvalidBody(_) | ReadStage::Ended) {
            return Poll::Ready(Ok(()));
        }
        let deadline = this.linger.get_or_insert_with(|| Box::pin(sleep(LINGER_TIME)));
        let mut sink = [0; 4096];
        while deadline.as_mut().poll(cx).is_pending() {
            let mut buf = ReadBuf::new(&mut sink);
            ready!(Pin::new(&mut this.socket).poll_read(cx, &mut buf))?;
            if buf.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

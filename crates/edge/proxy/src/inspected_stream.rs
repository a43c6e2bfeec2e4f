//! A client socket that passes only validated bytes to hyper.
//!
//! The wrapper buffers the bytes that the [`Http1Inspector`] has not released. It replaces an
//! invalid head with a placeholder request, so that hyper writes the error response in pipeline
//! order. The handler recognizes the placeholder by its sequence number. An invalid body ends in a
//! read error. Usually one read holds one whole request, which is inspected in place without
//! copying.
//!
//! The wrapper also writes [interim responses](crate::interim), and runs the [`WindowCheck`] for
//! HTTP/2.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use synod_routing::{BadRequestError, Http1Inspector, InspectorStatus, WindowCheck};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::ProxyOptions;
use crate::client_stream::ClientStream;
use crate::link::{ReaderLink, UpgradeStatus};
use crate::trailer_writer::poll_drain;

/// The request that hyper reads in place of an invalid head.
const PLACEHOLDER_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: refused\r\n\r\n";
/// Maximum number of bytes buffered while an upgrade is pending.
const UPGRADE_BUFFER_MAX: usize = 64 * 1024;
/// Maximum time to discard input after the last response, so that a TCP reset does not destroy the
/// response (RFC 9112 §9.6).
const LINGER_TIME: Duration = Duration::from_secs(5);

pub(crate) struct InspectedStream {
    socket: ClientStream,
    /// Bytes received but not yet passed to hyper. The first `released_len` of them are validated.
    pending: BytesMut,
    released_len: usize,
    stage: ReadStage,
    inspector: Http1Inspector,
    link: Arc<ReaderLink>,
    head_timeout: Duration,
    head_deadline: Option<Pin<Box<Sleep>>>,
    idle: IdleTimer,
    /// The client has closed its write side. It may still read, so hyper sees EOF only after all
    /// responses are sent.
    is_half_closed: bool,
    half_close_timeout: Duration,
    /// Whether the kernel accepted all bytes of the last write.
    is_flushed: bool,
    linger: Option<Pin<Box<Sleep>>>,
    /// Unwritten interim responses, which precede any other output.
    interim: Vec<u8>,
    /// Detects an oversized initial window. `None` for HTTP/1.1.
    window_check: Option<WindowCheck>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadStage {
    /// The inspector decides which bytes pass.
    Inspect,
    /// Input is buffered until an upgrade request has its response.
    AwaitingUpgrade,
    /// Reads fail with this error.
    InvalidBody(BadRequestError),
    /// A head or a window size was rejected. No input follows the substituted bytes.
    Ended,
    Passthrough,
}

/// Detects idle connections without reading the clock per request. It expires after a whole
/// interval without traffic.
struct IdleTimer {
    tick: Pin<Box<Sleep>>,
    interval: Duration,
    is_active: bool,
}

impl InspectedStream {
    /// Wraps an HTTP/1.1 connection from which `initial_bytes` were already read.
    pub(crate) fn http1(
        socket: ClientStream,
        initial_bytes: BytesMut,
        link: Arc<ReaderLink>,
        options: &ProxyOptions,
    ) -> Self {
        let mut this = Self::new(socket, initial_bytes, link, options, ReadStage::Inspect);
        this.inspect_pending();
        this
    }

    /// Wraps an HTTP/2 connection from which `initial_bytes` were already read.
    pub(crate) fn http2(
        socket: ClientStream,
        mut initial_bytes: BytesMut,
        options: &ProxyOptions,
    ) -> Self {
        let mut check = WindowCheck::default();
        let rejected_at = check.advance(&mut initial_bytes);
        initial_bytes.truncate(rejected_at.unwrap_or(initial_bytes.len()));
        let released = initial_bytes.len();
        let this =
            Self::new(socket, initial_bytes, Arc::default(), options, ReadStage::Passthrough);
        let mut this = Self { released_len: released, window_check: Some(check), ..this };
        if rejected_at.is_some() {
            this.reject_window();
        }
        this
    }

    fn new(
        socket: ClientStream,
        pending: BytesMut,
        link: Arc<ReaderLink>,
        options: &ProxyOptions,
        stage: ReadStage,
    ) -> Self {
        let interval = options.idle_timeout;
        Self {
            socket,
            pending,
            released_len: 0,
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
        self.released_len = released;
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

    /// Returns the sequence number of the last released head.
    fn last_request_number(&self) -> u64 {
        self.inspector.head_count().saturating_sub(1)
    }

    /// Appends the placeholder request to the bytes already released.
    fn reject_head(&mut self, error: BadRequestError) {
        self.link.reject_head(self.inspector.head_count(), error);
        self.pending.truncate(self.released_len);
        self.pending.extend_from_slice(PLACEHOLDER_REQUEST);
        self.released_len = self.pending.len();
        self.stage = ReadStage::Ended;
    }

    /// Makes hyper close the connection with `FLOW_CONTROL_ERROR`.
    fn reject_window(&mut self) {
        self.pending.extend_from_slice(WindowCheck::OVERFLOW.as_flattened());
        self.released_len = self.pending.len();
        self.stage = ReadStage::Ended;
    }

    fn copy_released(&mut self, buf: &mut ReadBuf<'_>) {
        let count = self.released_len.min(buf.remaining());
        buf.put_slice(&self.pending[..count]);
        self.pending.advance(count);
        self.released_len -= count;
    }

    /// Inspects the bytes in `buf` from `start` on, and leaves only the released ones there.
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

    /// Returns whether the client has sent only complete requests, and so may still expect
    /// responses after EOF. During a streamed response, EOF is a disconnect.
    fn may_expect_responses(&self) -> bool {
        match self.stage {
            _ if self.link.is_streaming() => false,
            ReadStage::Inspect => self.inspector.is_between_requests(),
            ReadStage::AwaitingUpgrade => true,
            ReadStage::InvalidBody(_) | ReadStage::Ended | ReadStage::Passthrough => false,
        }
    }

    /// Polls the head and idle timeouts while no input is available.
    fn poll_deadlines(&mut self, cx: &mut Context<'_>) -> Poll<ReadTimeout> {
        if self.stage == ReadStage::Inspect && !self.pending.is_empty() {
            let timeout = self.head_timeout;
            let deadline = self.head_deadline.get_or_insert_with(|| Box::pin(sleep(timeout)));
            ready!(deadline.as_mut().poll(cx));
            return Poll::Ready(ReadTimeout::Head);
        }
        self.head_deadline = None;
        // Poll the tick even during a request, because finishing a response does not make hyper
        // read again.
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

    /// Waits until all responses are sent, or until nothing has been written for so long that the
    /// client is probably gone. A full close looks the same as a half-close.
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

    /// Records the result of writing `len` bytes.
    fn record_write(&mut self, cx: &Context<'_>, len: usize, result: &Poll<io::Result<usize>>) {
        self.idle.is_active = true;
        let was_flushed = self.is_flushed;
        self.is_flushed = matches!(result, Poll::Ready(Ok(count)) if *count >= len);
        if self.is_half_closed && self.is_flushed && !was_flushed {
            // The reader waits for the flush, and hyper would not poll it again by itself.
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
            if this.released_len > 0 {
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
                        this.released_len = this.pending.len();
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
            Poll::Ready(()) => Pin::new(&mut self.socket).poll_write_vectored(cx, bufs),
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
            // hyper flushes only when its own buffer is empty, so all earlier responses are
            // written.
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

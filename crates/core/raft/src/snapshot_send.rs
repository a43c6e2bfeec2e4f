//! Sending a snapshot to a follower whose entries are gone (Raft §7).
//!
//! The file goes in chunks, read one at a time and a few of them on their way at once. The receiver
//! answers with what it holds; when that does not grow, sending goes on from there. So a transfer
//! survives lost chunks, and goes on where it was after the link was down.
//!
//! How many are on their way follows the link: more while answers come as fast as they can, fewer
//! when chunks queue up, since heartbeats wait in the same queue. Their bytes follow the follower's [`Pace`].

use alloc::collections::VecDeque;
use core::time::Duration;

use synod_base::{Backoff, Bytes, LogPosition, MemberId, Time, checksum, mark};

use crate::context::Context;
use crate::journal::Journal;
use crate::pace::Pace;
use crate::{Body, Options, Output, SnapshotMeta};

/// How often the wait for an answer is doubled when none comes.
const DOUBLED_MAX: u32 = 3;

/// A snapshot on its way to one follower.
#[derive(Debug)]
pub(crate) struct SnapshotSend {
    to: MemberId,
    meta: SnapshotMeta,
    /// Bytes sent.
    sent: u64,
    /// Bytes that the receiver holds.
    held: u64,
    /// Where the chunks end that were sent and not answered, and when they were sent.
    ends: VecDeque<(u64, Time)>,
    is_reading: bool,
    progress_at: Time,
    /// Chunks that may be on their way.
    window: usize,
    /// When that was last looked at. What was sent before says nothing new.
    fitted_at: Time,
    /// The fastest answer to a chunk: what the link takes when nothing is queued.
    fastest: Duration,
    /// How often in a row it stood still.
    stalls: u32,
}

impl SnapshotSend {
    pub(crate) fn new(to: MemberId, meta: SnapshotMeta, context: &Context) -> Self {
        Self {
            to,
            meta,
            sent: 0,
            held: 0,
            ends: VecDeque::new(),
            is_reading: false,
            progress_at: context.now,
            window: context.options.snapshot_window.max(1) as usize,
            fitted_at: context.now,
            fastest: Duration::MAX,
            stalls: 0,
        }
    }

    pub(crate) const fn position(&self) -> LogPosition {
        self.meta.position
    }

    /// Bytes that were sent and not answered.
    pub(crate) fn load(&self) -> usize {
        usize::try_from(self.sent.saturating_sub(self.held)).unwrap_or(usize::MAX)
    }

    /// Tells the pace how long the chunks took that end before `next`.
    pub(crate) fn time_chunks(
        &self,
        snapshot: LogPosition,
        next: u64,
        pace: &mut Pace,
        context: &Context,
    ) {
        if self.meta.position != snapshot {
            return;
        }
        let mut start = self.held;
        for (end, sent) in self.ends.iter().take_while(|(end, _)| *end <= next) {
            let bytes = usize::try_from(end.saturating_sub(start)).unwrap_or_default();
            pace.on_carried(bytes, context.now.since(*sent), &context.options);
            start = *end;
        }
    }

    /// Asks for the next chunk if the window has room.
    pub(crate) fn read_on(&mut self, pace: &Pace, context: &mut Context) {
        let has_room = self.ends.len() < self.window && pace.has_room(self.load());
        if !self.is_reading && self.sent < self.meta.len && has_room {
            self.is_reading = true;
            let len = pace.message_bytes(0, context.options.snapshot_chunk_bytes as usize).max(1);
            context.out.push(Output::ReadSnapshot {
                to: self.to,
                snapshot: self.meta.position,
                offset: self.sent,
                len: u32::try_from(len).expect("no more than a chunk"),
            });
        }
    }

    pub(crate) fn on_chunk_read(
        &mut self,
        offset: u64,
        bytes: Bytes,
        journal: &Journal,
        context: &mut Context,
    ) {
        self.is_reading = false;
        let end = offset.checked_add(bytes.len() as u64).filter(|end| *end <= self.meta.len);
        if offset == self.sent && end.is_some() && !bytes.is_empty() {
            self.send_chunk(bytes, journal, context);
        }
    }

    /// Reads nothing more until the transfer is found to stand still.
    pub(crate) const fn pause(&mut self) {
        self.is_reading = true;
    }

    /// The receiver holds the bytes before `next`.
    pub(crate) fn on_response(
        &mut self,
        snapshot: LogPosition,
        next: u64,
        journal: &Journal,
        context: &mut Context,
    ) {
        if self.meta.position != snapshot || next > self.meta.len {
            mark!(RaftMessageStale);
        } else if next > self.held {
            self.on_progress(next, context.now, &context.options);
        } else if next < self.held || context.now.since(self.progress_at) >= context.patience() {
            // It has begun anew, or a chunk was lost.
            self.held = next;
            self.go_back(journal, context);
        }
    }

    /// A transfer that stands still is started again where it stands.
    pub(crate) fn revive(&mut self, journal: &Journal, context: &mut Context) {
        if self.is_still(context) {
            self.stalls += 1;
            self.window = 1;
            self.go_back(journal, context);
        }
    }

    /// The receiver holds more than before.
    fn on_progress(&mut self, held: u64, now: Time, options: &Options) {
        self.held = held;
        self.sent = self.sent.max(held);
        self.progress_at = now;
        self.stalls = 0;
        let mut answered = None;
        while let Some((_, sent)) = self.ends.front().filter(|(end, _)| *end <= held) {
            answered = Some(*sent);
            self.ends.pop_front();
        }
        if let Some(sent) = answered {
            self.fit_window(sent, now, options);
        }
    }

    /// A chunk that was sent then is answered now.
    fn fit_window(&mut self, sent: Time, now: Time, options: &Options) {
        let took = now.since(sent);
        self.fastest = self.fastest.min(took);
        if sent < self.fitted_at {
            return;
        }
        self.fitted_at = now;
        let queued = took - self.fastest;
        let chunk = options.snapshot_chunk_bytes.max(1) as usize;
        let most = (options.in_flight_bytes_max / chunk).max(options.snapshot_window as usize);
        if queued > options.heartbeat_interval * 2 {
            self.window = (self.window - 1).max(1);
        } else if queued < options.heartbeat_interval {
            self.window = (self.window + 1).min(most.max(1));
        }
    }

    /// Nothing was heard for so long that what was sent may be lost. A link that is slower than
    /// that would only be given the same again and again, so each time it is given longer.
    fn is_still(&self, context: &Context) -> bool {
        let backoff = Backoff::new(context.options.election_timeout, Duration::MAX);
        let patience = backoff.delay(self.stalls.min(DOUBLED_MAX));
        context.now.since(self.progress_at) >= patience
    }

    /// Goes on from what the receiver holds.
    fn go_back(&mut self, journal: &Journal, context: &mut Context) {
        mark!(RaftSnapshotResumed);
        self.sent = self.held;
        self.ends.clear();
        self.is_reading = false;
        self.progress_at = context.now;
        if self.held == self.meta.len {
            // It holds everything and has not said that it is done: an empty chunk asks.
            self.send_chunk(Bytes::default(), journal, context);
        }
    }

    fn send_chunk(&mut self, bytes: Bytes, journal: &Journal, context: &mut Context) {
        let offset = self.sent;
        let digest = checksum(offset, &bytes);
        self.sent += bytes.len() as u64;
        self.ends.push_back((self.sent, context.now));
        let body = Body::SnapshotChunk { snapshot: self.meta.clone(), offset, digest, bytes };
        context.send(journal, self.to, body);
    }
}

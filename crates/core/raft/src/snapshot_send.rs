//! Sends a snapshot to a follower that needs compacted entries (Raft §7).
//!
//! Chunks are read one at a time, with several in flight. The follower replies with the number of
//! bytes that it has stored. If that stops growing, sending resumes from there, so a transfer
//! survives lost chunks and link outages.
//!
//! The window adapts to the link. It grows while round-trip times stay near the minimum, and
//! shrinks when chunks queue up, since heartbeats wait in the same queue. The follower's [`Pacer`]
//! limits the bytes in flight.

use alloc::collections::VecDeque;
use core::time::Duration;

use synod_base::{Backoff, Bytes, LogPosition, MemberId, Time, checksum, mark};

use crate::context::RaftContext;
use crate::journal::RaftJournal;
use crate::pacer::Pacer;
use crate::{MessageBody, RaftOptions, RaftOutput, SnapshotMeta};

/// The maximum number of times that the stall timeout doubles.
const BACKOFF_STEPS_MAX: u32 = 3;

/// A snapshot transfer to one follower.
#[derive(Debug)]
pub(crate) struct SnapshotSender {
    to: MemberId,
    meta: SnapshotMeta,
    sent_bytes: u64,
    acked_bytes: u64,
    /// The end offset and send time of each unacknowledged chunk.
    in_flight: VecDeque<(u64, Time)>,
    is_reading: bool,
    last_progress_at: Time,
    /// The maximum number of chunks in flight.
    window: usize,
    /// The time of the last window adjustment. Chunks sent earlier do not reflect the new window.
    adjusted_at: Time,
    /// The shortest round-trip time of a chunk, taken as the latency without queueing.
    min_rtt: Duration,
    /// The number of consecutive stalls.
    stalls: u32,
}

impl SnapshotSender {
    pub(crate) fn new(to: MemberId, meta: SnapshotMeta, context: &RaftContext) -> Self {
        Self {
            to,
            meta,
            sent_bytes: 0,
            acked_bytes: 0,
            in_flight: VecDeque::new(),
            is_reading: false,
            last_progress_at: context.now,
            window: context.options.snapshot_window.max(1) as usize,
            adjusted_at: context.now,
            min_rtt: Duration::MAX,
            stalls: 0,
        }
    }

    pub(crate) const fn position(&self) -> LogPosition {
        self.meta.position
    }

    pub(crate) fn in_flight_bytes(&self) -> usize {
        usize::try_from(self.sent_bytes.saturating_sub(self.acked_bytes)).unwrap_or(usize::MAX)
    }

    /// Reports the round-trip times of the chunks before offset `next` to the pacer.
    pub(crate) fn record_rtts(
        &self,
        snapshot: LogPosition,
        next: u64,
        pacer: &mut Pacer,
        context: &RaftContext,
    ) {
        if self.meta.position != snapshot {
            return;
        }
        let mut start = self.acked_bytes;
        for (end, sent_at) in self.in_flight.iter().take_while(|(end, _)| *end <= next) {
            let bytes = usize::try_from(end.saturating_sub(start)).unwrap_or_default();
            pacer.on_delivered(bytes, context.now.since(*sent_at), &context.options);
            start = *end;
        }
    }

    /// Requests a read of the next chunk if the window allows it.
    pub(crate) fn read_next_chunk(&mut self, pacer: &Pacer, context: &mut RaftContext) {
        let can_send = self.in_flight.len() < self.window && pacer.can_send(self.in_flight_bytes());
        if !self.is_reading && self.sent_bytes < self.meta.len && can_send {
            self.is_reading = true;
            let len = pacer.message_bytes(0, context.options.snapshot_chunk_bytes as usize).max(1);
            context.outputs.push(RaftOutput::ReadSnapshot {
                to: self.to,
                snapshot: self.meta.position,
                offset: self.sent_bytes,
                len: u32::try_from(len).expect("bounded by the chunk size"),
            });
        }
    }

    pub(crate) fn on_chunk_read(
        &mut self,
        offset: u64,
        bytes: Bytes,
        journal: &RaftJournal,
        context: &mut RaftContext,
    ) {
        self.is_reading = false;
        let end = offset.checked_add(bytes.len() as u64).filter(|end| *end <= self.meta.len);
        if offset == self.sent_bytes && end.is_some() && !bytes.is_empty() {
            self.send_chunk(bytes, journal, context);
        }
    }

    /// Stops reading, by leaving `is_reading` set until the stall timeout resumes the transfer.
    pub(crate) const fn pause(&mut self) {
        self.is_reading = true;
    }

    /// Handles the follower's report that it has stored the bytes before `next`.
    pub(crate) fn on_response(
        &mut self,
        snapshot: LogPosition,
        next: u64,
        journal: &RaftJournal,
        context: &mut RaftContext,
    ) {
        if self.meta.position != snapshot || next > self.meta.len {
            mark!(RaftMessageStale);
        } else if next > self.acked_bytes {
            self.on_progress(next, context.now, &context.options);
        } else if next < self.acked_bytes
            || context.now.since(self.last_progress_at) >= context.reply_timeout()
        {
            // The follower has restarted the file, or a chunk was lost.
            self.acked_bytes = next;
            self.rewind(journal, context);
        }
    }

    pub(crate) fn resume_if_stalled(&mut self, journal: &RaftJournal, context: &mut RaftContext) {
        if self.is_stalled(context) {
            self.stalls += 1;
            self.window = 1;
            self.rewind(journal, context);
        }
    }

    /// Releases the newly acknowledged chunks and adjusts the window.
    fn on_progress(&mut self, acked_bytes: u64, now: Time, options: &RaftOptions) {
        self.acked_bytes = acked_bytes;
        self.sent_bytes = self.sent_bytes.max(acked_bytes);
        self.last_progress_at = now;
        self.stalls = 0;
        let mut last_sent_at = None;
        while let Some((_, sent_at)) = self.in_flight.front().filter(|(end, _)| *end <= acked_bytes)
        {
            last_sent_at = Some(*sent_at);
            self.in_flight.pop_front();
        }
        if let Some(sent_at) = last_sent_at {
            self.adjust_window(sent_at, now, options);
        }
    }

    /// Adjusts the window by the round-trip time of a chunk that was just acknowledged.
    fn adjust_window(&mut self, sent_at: Time, now: Time, options: &RaftOptions) {
        let rtt = now.since(sent_at);
        self.min_rtt = self.min_rtt.min(rtt);
        if sent_at < self.adjusted_at {
            return;
        }
        self.adjusted_at = now;
        let queue_delay = rtt - self.min_rtt;
        let chunk_bytes = options.snapshot_chunk_bytes.max(1) as usize;
        let window_max =
            (options.in_flight_bytes_max / chunk_bytes).max(options.snapshot_window as usize);
        if queue_delay > options.heartbeat_interval * 2 {
            self.window = (self.window - 1).max(1);
        } else if queue_delay < options.heartbeat_interval {
            self.window = (self.window + 1).min(window_max.max(1));
        }
    }

    /// Returns whether the transfer has made no progress for so long that chunks may be lost. The
    /// timeout grows with each stall, or a very slow link would get the same chunks forever.
    fn is_stalled(&self, context: &RaftContext) -> bool {
        let backoff = Backoff::new(context.options.election_timeout, Duration::MAX);
        let timeout = backoff.delay(self.stalls.min(BACKOFF_STEPS_MAX));
        context.now.since(self.last_progress_at) >= timeout
    }

    /// Resumes sending at the last acknowledged offset.
    fn rewind(&mut self, journal: &RaftJournal, context: &mut RaftContext) {
        mark!(RaftSnapshotResumed);
        self.sent_bytes = self.acked_bytes;
        self.in_flight.clear();
        self.is_reading = false;
        self.last_progress_at = context.now;
        if self.acked_bytes == self.meta.len {
            // The follower has all bytes but has not reported completion. Poll it with an empty
            // chunk.
            self.send_chunk(Bytes::default(), journal, context);
        }
    }

    fn send_chunk(&mut self, bytes: Bytes, journal: &RaftJournal, context: &mut RaftContext) {
        let offset = self.sent_bytes;
        let digest = checksum(offset, &bytes);
        self.sent_bytes += bytes.len() as u64;
        self.in_flight.push_back((self.sent_bytes, context.now));
        let body =
            MessageBody::SnapshotChunk { snapshot: self.meta.clone(), offset, digest, bytes };
        context.send(journal, self.to, body);
    }
}

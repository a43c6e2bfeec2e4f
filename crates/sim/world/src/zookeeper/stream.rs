//! An ordered byte stream over the simulated network. Nothing is retransmitted, so a lost segment
//! stalls its direction until the connection times out.

use std::collections::BTreeMap;

use synod_base::Time;

#[derive(Clone, Debug)]
pub(crate) struct Segment {
    /// Each client counts its connections.
    pub(super) connection: u64,
    index: u64,
    /// Whole packets. An empty segment closes the connection.
    pub(super) bytes: Vec<u8>,
    /// In true time, for the oracles.
    pub(super) sent_at: Time,
}

impl Segment {
    pub(super) fn label(&self) -> String {
        match (self.bytes.len(), self.index) {
            (0, _) => format!("close {}", self.connection),
            (_, 0) => format!("handshake {}", self.connection),
            (len, _) => format!("{len} bytes on {}", self.connection),
        }
    }
}

/// One end of a connection.
#[derive(Debug)]
pub(super) struct SegmentStream {
    pub(super) connection: u64,
    sent: u64,
    received: u64,
    reorder_buffer: BTreeMap<u64, Segment>,
}

impl SegmentStream {
    pub(super) fn new(connection: u64) -> Self {
        Self { connection, sent: 0, received: 0, reorder_buffer: BTreeMap::new() }
    }

    pub(super) fn segment(&mut self, sent_at: Time, bytes: Vec<u8>) -> Segment {
        self.sent += 1;
        Segment { connection: self.connection, index: self.sent - 1, bytes, sent_at }
    }

    /// Takes a segment, and returns those that are now in order.
    pub(super) fn receive(&mut self, segment: Segment) -> Vec<Segment> {
        self.reorder_buffer.insert(segment.index, segment);
        let mut ready = Vec::new();
        while let Some(segment) = self.reorder_buffer.remove(&self.received) {
            self.received += 1;
            ready.push(segment);
        }
        ready
    }
}

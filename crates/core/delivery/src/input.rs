//! The inputs of a [`Delivery`](crate::Delivery).

use std::time::Duration;

use synod_base::{Bytes, Position};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryInput {
    /// An operator skipped a failing record. Unlike after `Skipped`, an attempt in flight is not waited for.
    Abandoned(Position),
    /// An attempt succeeded, failed or timed out.
    AttemptEnded { sent: DeliveryAttempt, outcome: AttemptOutcome },
    /// The subscriber acknowledged a record after its last attempt had been counted as failed.
    LateAck(Position),
    /// The result of [`next_read`](crate::Delivery::next_read), in order of position.
    Read {
        /// The records that match the subscription.
        records: Vec<MatchedRecord>,
        /// The last position that was scanned.
        to: Position,
    },
    /// The result of [`next_backlog_read`](crate::Delivery::next_backlog_read), in order of
    /// position.
    BacklogRead {
        /// The position after which the scan started.
        after: Position,
        /// The records that match the subscription.
        records: Vec<MatchedRecord>,
        /// The last position that was scanned.
        to: Position,
    },
    /// The subscriber has new instances, for example after an update, so failed records are retried
    /// at once.
    SubscriberChanged,
    /// An operator retried a record that was rejected or given up.
    Retried(Position),
    /// An operator skipped a record, which unblocks its key.
    Skipped(Position),
    /// The time of [`next_timeout`](crate::Delivery::next_timeout) was reached.
    Timeout,
}

/// A record that matches the subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MatchedRecord {
    pub position: Position,
    /// The ordering key. Records without one are delivered one at a time.
    pub key: Option<Bytes>,
}

/// An attempt to deliver a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryAttempt {
    pub position: Position,
    /// The attempt's number since the driver started, from 1.
    pub attempt: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// The attempt failed, but a retry may succeed.
    Failed {
        /// The delay that the subscriber requested.
        retry_after: Option<Duration>,
    },
    /// The attempt timed out. The subscriber may still be processing it, so concurrency is reduced.
    TimedOut,
    /// The subscriber rejected the record permanently.
    Rejected,
    Accepted,
}

//! The inputs of a [`Delivery`](crate::Delivery).

use std::time::Duration;

use synod_base::{Bytes, Position};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryInput {
    /// An operator skipped a failing record. Unlike after `Skipped`, an attempt in flight is not waited for.
    Abandoned(Position),
    /// The subscriber answered, or could not be asked.
    AttemptEnded {
        /// What was sent.
        sent: DeliveryAttempt,
        outcome: AttemptOutcome,
    },
    /// The subscriber has a record after all whose last attempt counted as failed.
    LateAck(Position),
    /// Records that were [`wanted`](crate::Delivery::next_read), in their order.
    Read {
        /// Those that the subscription is about.
        records: Vec<MatchedRecord>,
        /// The last position that was looked at.
        to: Position,
    },
    /// Records that some keys [lacked](crate::Delivery::lacked), in their order.
    BacklogRead {
        /// Where was looked for them.
        after: Position,
        /// Those that the subscription is about.
        records: Vec<MatchedRecord>,
        /// The last position that was looked at.
        to: Position,
    },
    /// Others serve the subscriber now, as a new version does: what has failed need not wait any more.
    SubscriberChanged,
    /// Somebody wants a record to be tried again that was refused or given up.
    Retried(Position),
    /// Somebody has seen to a record, and the next one of its key follows.
    Skipped(Position),
    /// The [time](crate::Delivery::next_timeout) has come.
    Timeout,
}

/// A record that the subscription is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MatchedRecord {
    pub position: Position,
    /// Its key. Those without one are delivered one at a time.
    pub key: Option<Bytes>,
}

/// An attempt to deliver a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryAttempt {
    pub position: Position,
    /// Counts the attempts since the driver began, from 1.
    pub attempt: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// It failed, and may succeed later.
    Failed {
        /// How long the subscriber wants to be left alone.
        retry_after: Option<Duration>,
    },
    /// None came in time. The subscriber may still be at it, so from now on it gets fewer at once.
    TimedOut,
    /// The subscriber will never take it.
    Rejected,
    /// The subscriber has it.
    Accepted,
}

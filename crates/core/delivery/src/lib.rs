//! Delivers records to a subscriber at least once: in order within a key, and concurrently across
//! keys.
//!
//! [`Delivery`] is a state machine without I/O. Its driver reads the records that
//! [`next_read`](Delivery::next_read) requests, sends the attempts that [`step`](Delivery::step)
//! returns, and stores the [`Checkpoint`]. After a crash, the next driver resumes from the last
//! checkpoint, so records may be redelivered but are never skipped.
//!
//! [`CronSchedule`] computes the times of scheduled events.
//!
//! Filtering and transport are left to the driver.

mod checkpoint;
mod cron_schedule;
mod delivery;
mod input;
mod lanes;
mod policy;

pub use checkpoint::{Checkpoint, DeliveryLease, KeyBacklog, OpenRecord, RemovedRange};
pub use cron_schedule::{CronSchedule, CronScheduleError};
pub use delivery::{DeadRecord, Delivery, DeliveryOutputs, NextRead};
pub use input::{AttemptOutcome, DeliveryAttempt, DeliveryInput, MatchedRecord};
pub use policy::{DeliveryPolicy, OnDead};

//! Delivers records to a subscriber: in order within a key, side by side among keys, each until it is taken.
//!
//! [`Delivery`] is a value. Whoever drives it reads records where [`wanted`](Delivery::next_read) says, sends what
//! [`any_action`](Delivery::step) puts out, and stores the [`Checkpoint`]. A driver that dies is followed by one that goes
//! on from the last checkpoint: what was taken since then is delivered once more, nothing is left out.
//!
//! [`CronSchedule`] says when time brings an event.
//!
//! Not here: which records a subscription is about, and how they travel.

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

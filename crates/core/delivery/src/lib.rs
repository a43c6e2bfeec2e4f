//! Delivers records to a subscriber: in order within a key, side by side among keys, each until it is taken.
//!
//! [`Delivery`] is a value. Whoever drives it reads records where [`wanted`](Delivery::wanted) says, sends what
//! [`step`](Delivery::step) puts out, and stores the [`Checkpoint`]. A driver that dies is followed by one that goes
//! on from the last checkpoint: what was taken since then is delivered once more, nothing is left out.
//!
//! [`Timetable`] says when time brings an event.
//!
//! Not here: which records a subscription is about, and how they travel.

mod checkpoint;
mod delivery;
mod input;
mod lanes;
mod policy;
mod timetable;

pub use checkpoint::{Behind, Checkpoint, Lent, Open, Removed};
pub use delivery::{Dead, Delivery, Outputs, Wanted};
pub use input::{Answer, Arrival, Input, Sent};
pub use policy::{OnDead, Policy};
pub use timetable::{BadTimetable, Timetable};

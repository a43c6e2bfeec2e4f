//! Why something is not well: from effect to cause.
//!
//! Pure: [`Facts`] in, [`Cause`]s out, the most likely first. A service that waits leads to the one that it waits
//! for, a probe that fails to what the program printed, a refused connection to the service whose address it is. At
//! the end of that walk stands a rule of one table, `rules.rs`, which knows what programs say when something is
//! wrong, and what to do about it. Where no rule fits, the most telling line that the program printed stands in.
//!
//! Why an instance waits, how it ended and how a probe failed is said by `core/placement` and the agent. Their words
//! are quoted here, not made anew.

mod address;
mod answer;
mod blame;
mod cause;
mod diagnose;
mod facts;
mod finding;
mod latency;
mod printed;
mod rules;
mod serving;
mod standing;
mod trace;
mod walk;

pub use answer::of_answer;
pub use cause::{Cause, Reason};
pub use diagnose::{causes, of_trace};
pub use facts::{Answer, Change, Crash, Disk, Facts, Failing, Service};
pub use printed::{explained, is_known, taken_port};
pub use trace::{Line, Role, SLOW_MS, Span, Thrown, Trace};

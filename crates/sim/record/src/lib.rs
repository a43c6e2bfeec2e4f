//! What the simulator's parts tell each other.
//!
//! - A [`Script`] says everything that will happen to a run from outside: topology, dials, faults,
//!   client calls. A seed is turned into a script, a script into a run; scripts can be edited,
//!   which is what shrinking does.
//! - A [`Call`] and its [`Outcome`] are what a client asked and what it was told.
//! - An [`Observer`] sees a run from within, step by step; oracles are observers.
//! - A [`Trace`] is the story of a run for people: messages, states and faults, with their causes.

mod call;
mod knowledge;
mod layout;
mod lie;
mod observe;
mod script;
mod span;
mod streams;
mod trace;

pub use call::{Call, Expecting, LeaseName, NO_LEASE, OpId, Outcome, Read};
pub use knowledge::{Knowledge, StreamKnown, StreamsKnown, revision_at};
pub use layout::{ClientId, Key, LOCK_KEYS, Serial, key_name, key_named, serial_in, value_of};
pub use lie::{Lie, Trick};
pub use observe::{
    EndFile, EndMember, EndState, NodeId, Observation, Observer, Successor, Violation,
};
pub use script::{
    ClientCall, ClockDials, DiskDials, Fate, FateOf, Fault, Keep, LinkState, MessageKey, Mode,
    NetworkDials, Operator, Protocol, Script, Timed, Tuning,
};
pub use span::Span;
pub use streams::{Recorded, query_of, record_of};
pub use trace::{EventId, Trace, TraceEvent, What};

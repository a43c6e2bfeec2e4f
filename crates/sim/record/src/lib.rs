//! What the simulator's parts tell each other.
//!
//! - A [`Script`] says everything that will happen to a run from outside: topology, dials, faults,
//!   client calls. A seed is turned into a script, a script into a run; scripts can be edited,
//!   which is what shrinking does.
//! - A [`StoreCall`] and its [`CallOutcome`] are what a client asked and what it was told.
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

pub use call::{CallOutcome, ExpectedStreamState, KeyRead, LeaseName, NO_LEASE, OpId, StoreCall};
pub use knowledge::{ClientKnowledge, StreamCursors, StreamKnowledge, revision_at};
pub use layout::{
    ClientId, Key, LOCK_KEYS, Serial, decode_serial, encode_value, key_name, parse_key,
};
pub use lie::{ClientAttack, Lie};
pub use observe::{
    EndState, FileEndState, MemberEndState, NodeId, Observation, Observer, Successor, Violation,
};
pub use script::{
    ClientCall, ClockParams, ConsensusProtocol, CrashRetention, DiskParams, Fault, LinkState,
    MessageFault, MessageKey, NetworkParams, OperatorAction, RunMode, Script, ScriptedMessageFault,
    Timed, Tuning,
};
pub use span::KeySpan;
pub use streams::{ObservedRecord, build_record, same_kind_query};
pub use trace::{EventId, Trace, TraceEvent, TraceEventKind};

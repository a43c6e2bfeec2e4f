//! Data types shared by the simulator's crates.
//!
//! - A [`Script`] holds all external inputs of a run: topology, parameters, faults and client
//!   calls. A seed generates a script, and the script determines the run. Shrinking edits scripts.
//! - A [`StoreCall`] and its [`CallOutcome`] are a client's request and its result.
//! - An [`Observer`] inspects every step of a run. Oracles are observers.
//! - A [`Trace`] is a readable record of a run: messages, states and faults, with their causes.

mod call;
mod knowledge;
mod layout;
mod lie;
mod observe;
mod script;
mod span;
mod streams;
mod trace;
mod zookeeper;

pub use call::{CallOutcome, ExpectedStreamState, KeyRead, LeaseName, NO_LEASE, OpId, StoreCall};
pub use knowledge::{ClientKnowledge, StreamCursors, StreamKnowledge, revision_at};
pub use layout::{
    ClientId, FIRST_LOCK_KEY, Key, Serial, decode_serial, encode_value, key_name, parse_key,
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
pub use streams::{ObservedRecord, RECORDS_DROPPED, StreamLimits, build_record, same_kind_query};
pub use trace::{EventId, Trace, TraceEvent, TraceEventKind};
pub use zookeeper::{ZnodeRead, ZnodeWrite, ZooKeeperCall, ZooKeeperObservation};

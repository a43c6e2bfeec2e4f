//! What comes out of a run.

use synod_base::Time;
use synod_record::{EndState, ScriptedMessageFault, Trace, Violation};

/// Whether the story of a run is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecordingMode {
    /// Only the hash: fast.
    #[default]
    Off,
    /// Every message, state and fault, with causes, and each message's fate.
    Trace,
}

/// What came out of a run.
#[derive(Debug)]
pub struct RunResult {
    /// What must not have happened, if it did: the run ends with it.
    pub violation: Option<Violation>,
    /// A hash of everything that happened, in order. The same script gives the same hash.
    pub trace_hash: u64,
    /// The story, when it was recorded.
    pub trace: Option<Trace>,
    /// Every message's actual fate, when it was recorded. With these as the script's fates and all
    /// dials off, the run is the same.
    pub message_faults: Vec<ScriptedMessageFault>,
    /// How much happened.
    pub stats: RunStats,
    /// What was reached.
    pub end: EndState,
}

/// How much happened in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunStats {
    /// Steps of members: flushes, each with one or more inputs.
    pub steps: u64,
    /// Inputs that members took.
    pub inputs: u64,
    /// Everything that was scheduled and happened.
    pub events: u64,
    /// Messages sent, of members and clients.
    pub messages: u64,
    /// Disk syncs begun.
    pub syncs: u64,
    /// Calls that ended, whatever the outcome.
    pub calls: u64,
    /// Calls whose outcome stayed unknown.
    pub unknown: u64,
    /// Calls that certainly were not done.
    pub failed: u64,
    /// Times that a member lost power or was stopped.
    pub crashes: u64,
    /// Times that acknowledged bytes were damaged.
    pub damages: u64,
    /// Messages between members that were garbled on the way, and refused.
    pub garbled: u64,
    /// Members that said after damage that they can't start, and were replaced.
    pub refused: u64,
    /// Members that lost their disk.
    pub wipes: u64,
    /// Faults of the script that were left out: they would have been more than a cluster must bear,
    /// or concerned nobody.
    pub skipped: u64,
    /// The time that passed in the world.
    pub simulated: Time,
}

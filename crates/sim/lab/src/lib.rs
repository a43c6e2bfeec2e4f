//! The lab: seeds into scripts, scripts into verdicts, failures into something people can read.
//!
//! - A [`Swarm`] turns a seed into a [`synod_record::Script`], after a [`Profile`].
//! - A [`SeedSweep`] runs ranges of seeds on several threads and reports them in order.
//! - [`shrink()`] makes a failing script small, and a [`FailureReport`] tells its story in a few lines.
//! - The [`catalogue`] lists known bugs of this kind of software. Each can be put
//!   back into our code; the kill matrix says which seed then finds it.

pub mod baseline;
pub mod catalogue;
mod checked_run;
mod failure;
mod fault_class;
mod matrix;
mod mutant_search;
mod profile;
mod rng;
mod script_file;
mod shrink;
mod summary;
mod swarm;
mod sweep;

pub use checked_run::{CheckedRun, RunCounters, check_script, run_script};
pub use failure::{FailureReport, trace_with_violation};
pub use fault_class::{FaultClass, FaultClasses, ParseFaultClassError};
pub use matrix::{KillMatrix, SurvivingMutant};
pub use mutant_search::{
    KillSource, MutantKill, MutantRunner, MutantSearch, ScriptSize, SearchOutcome,
};
pub use profile::{ParseProfileError, Profile};
pub use script_file::{ScriptFileError, VERSION, format_script, read_script, write_script};
pub use shrink::{REPLAYS_MAX, ScriptRunner, ShrunkFailure, event_count, shrink};
pub use swarm::Swarm;
pub use sweep::{FailedSeed, SeedReport, SeedSweep, SweepSummary};

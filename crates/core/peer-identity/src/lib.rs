//! Detects members that were removed, lost their data, rolled back or were cloned.
//!
//! The member ids of a new cluster are derived from its configuration. A member that loses its disk
//! therefore returns under its old id, but without its votes and acknowledged entries. Its
//! [`Incarnation`], a random number stored in the data directory, reveals this. Each member records
//! the first incarnation that it sees of each peer, and rejects any other ([`KnownIncarnations`]).
//!
//! A peer may report that this member is excluded from the cluster. The report can be false or
//! stale, because the peer may run from an old or edited directory. The member therefore verifies
//! the peer first, and then queries the voters at their known addresses. It stops only if a
//! majority of them confirms the report ([`ExclusionReports`]).
//!
//! An old copy of a directory has the right incarnation, but is behind the progress that its peers
//! recorded ([`RollbackDetector`]). A clone is detected when its connections alternate with the
//! original's ([`CloneDetector`]).
//!
//! This crate does no I/O: `synod-net` and the simulator provide files and connections.

#![no_std]

extern crate alloc;

mod clone_detector;
mod exclusion_reports;
mod incarnation;
mod known_incarnations;
mod probation;
mod progress;
mod report;
mod rollback_detector;
mod unconfirmed_entry;

pub use clone_detector::{CloneCheck, CloneDetector};
pub use exclusion_reports::{ExclusionReports, LocalMembership};
pub use incarnation::{ExclusionReason, Incarnation};
pub use known_incarnations::{KnownIncarnations, PeerAdmission};
pub use progress::MemberProgress;
pub use report::{ProgressReport, RollbackError};
pub use rollback_detector::RollbackDetector;

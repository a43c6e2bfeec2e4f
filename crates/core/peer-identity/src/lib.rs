//! Who is who among members, and when a member believes that it is none any more.
//!
//! The ids of a new cluster's members follow from what they are told. So one that has lost its disk comes
//! back under its old id, but without the votes that it gave and the entries that it said were safe. Its
//! [`Incarnation`] gives it away: a random number that is made with the data directory and lost with it.
//! Each member keeps the first one that it meets of each other member, and talks to no other of that id
//! ([`KnownIncarnations`]).
//!
//! Members tell each other whom they take them for. What one of them says may be false or late: it comes
//! back with an old directory, or with an edited one. So the caller is judged before anything that it says
//! is, and what others say of a member is an opinion, which the member weighs ([`ExclusionReports`]) after it has
//! asked the voters that it knows at their known addresses. Only what most of them say ends it.
//!
//! An old copy of a directory has the right incarnation. It gives itself away by having less than the others
//! remember ([`RollbackDetector`]), and a clone by calling in turns with its original ([`CloneDetector`]).
//!
//! All of it is data: files and connections are `synod-net`'s, and the simulator's.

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

//! Oracles: what must never happen in a run, each with its paper section.
//!
//! An oracle watches a run and says when something is wrong. It never helps: it changes nothing,
//! and the code under test does not know of it. [`Oracles`] runs all of them:
//!
//! - **What clients saw.** A serial in each value tells every write from every other, so one pass
//!   over the run can check each answer against the truth (`serial`). A search for an order of
//!   the calls that explains the answers trusts nothing but the answers (`linearizability`).
//!   Watches, spans, leases and locks, sessions and the final state have oracles of their own.
//! - **What streams hold.** Each record is compared with the append that it comes from (`appends`), with those
//!   before it (`stream_order`), with what other members' files have at its place (`record_files`), and with
//!   what readers get (`record_reads`).
//! - **What members are.** Raft's invariants (Raft figure 3), one file each, checked whenever a
//!   member has moved.
//! - **What members say.** No message may leave before what it promises is durable. A shadow of
//!   each disk knows what is; the rule is checked at each message, whether or not power is lost.
//!
//! Everything is incremental: a step costs what it changed, not what there is.

mod acknowledged;
mod appends;
mod bounds;
mod calls;
mod cluster;
mod commit_quorum;
mod digest;
mod disk_order;
mod durability;
mod election_safety;
mod final_scan;
mod leader_completeness;
mod lease_ids;
mod leases;
mod linearizability;
mod log_matching;
mod membership;
mod membership_in_force;
mod monotone;
mod oracle;
mod oracles;
mod order;
mod record_files;
mod record_reads;
mod records;
mod roles;
mod serial;
mod sessions;
mod shadow;
mod spans;
mod state_machine_safety;
mod stream_order;
mod succession;
mod truth;
mod watches;

pub use linearizability::{RegisterEffect, RegisterStep, check_linearizable};
pub use oracles::{OracleCategory, OracleOptions, OracleVerdict, Oracles};

//! The commands that run and operate store clusters.

mod bytes;
pub mod doctor;
mod endpoint;
pub mod etcd;
pub mod evidence;
pub mod keygen;
pub mod kv;
pub mod lost_quorum;
pub mod member;
pub mod migrate;
mod pbft_args;
pub mod receipt;
pub mod roster;
pub mod server;
pub mod setup;
mod signers;
pub mod snapshot;

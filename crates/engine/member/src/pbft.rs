//! A member of a PBFT store. It uses the same threads, files and transport as a Raft member.
//!
//! Its [`Store`](synod_store::Store) returns this member's results unverified. Clients that trust
//! no single member use the [`synod_party::PbftService`] interface of [`PbftCluster`].

mod cluster;
mod inbound;
mod member;

pub use cluster::PbftCluster;
pub use member::{PbftMember, PbftMemberOptions};

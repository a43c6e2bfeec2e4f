//! A member of a PBFT store: the same threads, files and transport around another replica.
//!
//! Its [`Store`](synod_store::Store) is this member's word alone. Clients that believe no single member
//! use the [`Party`](synod_party::Party) behind its [`PbftCluster`].

mod cluster;
mod inbound;
mod member;

pub use cluster::PbftCluster;
pub use member::{PbftMember, PbftMemberOptions};

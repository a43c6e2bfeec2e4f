//! A member of a PBFT store: the same threads, files and transport around another replica.
//!
//! Its [`Store`](synod_store::Store) is this member's word alone. Clients that believe no single member
//! use the [`Party`](synod_store::Party) behind its [`PartyCluster`].

mod cluster;
mod driver;
mod inbound;
mod key_reuse;
mod member;
mod question;

pub use cluster::PartyCluster;
pub(crate) use driver::Driver;
pub use member::{PartyMember, PartyOptions};
pub(crate) use question::ToParty;

//! Makes a data directory a node of a cluster, and connects the node to the cluster's store.

pub mod init;
pub mod join;
mod node_store;
pub mod pod;
pub mod reload;
mod rename;
mod server_list;
mod server_member;

pub use node_store::{NodeStore, wait_until_live};
pub use server_member::ServerMember;

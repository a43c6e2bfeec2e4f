//! The layout of a data directory, and the store that it uses.

pub mod access;
pub mod credentials;
mod data_dir;
mod local_cluster;
mod outside_store;
pub mod start_failure;
mod store_choice;
mod store_members;
mod store_url;
pub mod taken_down;
pub mod test_only;
pub mod test_sandbox;

pub use data_dir::DataDir;
pub use local_cluster::LocalCluster;
pub use outside_store::{OutsideStore, StoreClient};
pub use store_choice::{Chosen, StoreChoice};
pub use store_members::StoreMembers;
pub use store_url::{StoreUrl, is_address};

//! The layout of a data directory, and the store that it uses.

pub mod access;
mod cluster_view;
pub mod credentials;
mod data_dir;
mod external_store;
mod local_cluster;
pub mod pending_down;
pub mod secret_variables;
pub mod start_failure;
mod store_choice;
mod store_members;
mod store_url;
pub mod test_only;
pub mod test_sandbox;

pub use data_dir::DataDir;
pub use external_store::{ExternalStore, StoreClient};
pub use local_cluster::LocalCluster;
pub use store_choice::{ChoiceEffect, StoreChoice};
pub use store_members::StoreMembers;
pub use store_url::{StoreUrl, is_address};

//! An etcd cluster as a body of the store's port, for teams that run one already.
//!
//! Keyspace [`SYNOD`](synod_store::SYNOD) lives below a prefix of etcd's keys, so that others may use
//! the cluster, too. Its revisions are etcd's, which also advance for other people's keys: they
//! increase, but not by one. What etcd can't do is refused by name: further keyspaces, suffixes made at
//! apply, leases that leave their keys, bounded reads, and client sessions. Without the last, a write
//! whose answer is lost has an unknown outcome. A compaction concerns all of etcd's keys.

mod auth;
mod cluster;
mod connection;
mod connector;
mod convert;
mod error;
mod idle_timeout;
mod rpc;
mod store;
mod txn;
mod watch;

pub use auth::EtcdCredentials;
pub use store::{EtcdStore, EtcdStoreOptions, StorageUsage};

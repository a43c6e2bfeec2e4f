//! A `Store` implementation backed by an existing etcd cluster.
//!
//! The keyspace [`SYNOD`](synod_store::SYNOD) is stored under a key prefix, so the cluster can be
//! shared. Its revisions are etcd's, and have gaps where other keys changed. Features that etcd
//! lacks return `Unsupported`: additional keyspaces, key suffixes generated at apply time, leases
//! that detach their keys, bounded reads, and client sessions. Without sessions, a write whose
//! response is lost has an unknown outcome. A compaction affects all of etcd's keys.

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

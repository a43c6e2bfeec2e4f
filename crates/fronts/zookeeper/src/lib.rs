//! ZooKeeper's client protocol on a member.
//!
//! `synod-zookeeper` makes the decisions. This crate gives it sockets, clocks and the store: one task
//! per connection, and one task for all calls to the store and for the watch that feeds the mirror.
//! They share the server behind one lock.

mod address_limit;
mod connection;
mod four_letter_words;
mod front;
mod keyspace;
mod options;
mod shared_server;
mod store_driver;

pub use front::ZooKeeperFront;
pub use options::{
    DEFAULT_MAX_CONNECTIONS, DEFAULT_QUOTA_BYTES, ZooKeeperOptions, parse_super_digest,
};
pub use synod_znode::KEYSPACE;
pub use synod_zookeeper::ServerStats;

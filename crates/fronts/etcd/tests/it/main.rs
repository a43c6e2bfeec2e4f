//! Integration tests of the etcd front. Each test starts its own member.

mod auth;
mod cluster;
mod election;
mod gzip;
mod http;
mod json;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod range_stream;
mod rights;
mod secured;
mod test_server;
mod txn;
mod unverified;
mod watch;

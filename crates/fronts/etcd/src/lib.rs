//! The etcd v3 API over the store: a client made for etcd does not notice the difference.
//!
//! One keyspace of the store is shown as the data of an etcd cluster. The front keeps no state but
//! what connected clients watch, so it can run beside any member, and any number of them.
//!
//! Every call takes one way, which `call` describes: it is checked, authorized, translated into the
//! store's words, and answered. Each call has its file, named after the service; `routes` says which
//! path leads to which; `error` alone knows the texts that clients compare. Users and permissions
//! are implemented in [`synod_access`], and locks and elections in [`synod_coordination`].

mod admin_auth;
mod alarm;
mod auth;
mod authority;
mod call;
mod caller;
mod cluster;
mod connection;
mod convert;
mod deadline;
mod election;
mod error;
mod front;
mod gzip;
mod health;
mod http_api;
mod json_api;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod message;
mod metrics;
mod metrics_page;
mod options;
mod queue;
mod routes;
mod status_cache;
mod sync;
mod unverified;
mod watch;
mod watchers;
mod wire;

pub use error::Error;
pub use front::EtcdFront;
pub use options::EtcdFrontOptions;

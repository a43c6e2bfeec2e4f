//! Serves the etcd v3 API on top of the store, so that etcd clients work unchanged.
//!
//! One keyspace of the store is exposed as the data of an etcd cluster. The front's only state is
//! the watchers of connected clients, so any number of members can run it.
//!
//! Every call follows the pipeline in `call`: it is authorized, validated and translated to a store
//! request. Handlers live in files named after their gRPC service, `routes` maps paths to handlers,
//! and `error` holds the error texts that clients match. Users and permissions are implemented in
//! [`synod_access`], and locks and elections in [`synod_coordination`].

mod admin_auth;
mod alarm;
mod auth;
mod authority;
mod buffered_socket;
mod call;
mod caller;
mod cluster;
mod connection;
mod convert;
mod deadline;
mod election;
mod error;
mod extra_metrics;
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

pub use error::Error;
pub use extra_metrics::ExtraMetrics;
pub use front::EtcdFront;
pub use options::EtcdFrontOptions;

//! An authoritative DNS server for the catalog, under `.consul` and `.synod`.
//!
//! Every response comes from this process's view of the catalog, so it needs no quorum. The server
//! never sends a query of its own.

mod listener;
mod lookup;
mod name;
mod query;
mod response;

use std::sync::Arc;

use synod_catalog::Catalog;
use synod_consul_policy::Authorizer;

pub use listener::DnsListener;

pub struct DnsOptions {
    pub catalog: Catalog,
    pub datacenter: String,
    /// This process's node in the catalog.
    pub node: String,
    /// Returns the current permissions of requests without a token, which apply to all queries.
    pub anonymous: Arc<dyn Fn() -> Authorizer + Send + Sync>,
}

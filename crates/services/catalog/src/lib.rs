//! The catalog of nodes, services and checks that Consul's API and DNS serve.
//!
//! Each process keeps a [`CatalogView`] of the records under `catalog/`, fed by one watch. Reads
//! use the view. A [`CatalogChange`] is planned against the view, and committed in a transaction
//! that compares what the plan read. [`Caller`] decides at which address an instance is listed.

mod caller;
mod catalog;
mod change;
mod error;
mod external;
mod index;
pub mod keys;
mod maintenance;
mod plan;
mod record;
mod registry_copy;
mod view;

pub use caller::{Caller, CallerLocation, ListedAddress};
pub use catalog::{Catalog, CatalogWatch};
pub use change::{CHECKS_MAX, CatalogChange, CatalogRegistration, NodeUpdate};
pub use error::CatalogError;
pub use index::CatalogQuery;
pub use record::{
    CatalogCheck, CatalogNode, CatalogService, CheckStatus, ManagedService, SERF_HEALTH,
    ServiceWeights, Stored, TaggedAddress,
};
pub use view::{CatalogInstance, CatalogView};

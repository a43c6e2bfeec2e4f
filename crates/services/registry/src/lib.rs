//! The service registry: instances registered under leases, and watches over them.
//!
//! An agent writes one [`Registration`] per running instance and attaches it to its node's lease,
//! so a dead node's instances expire automatically. [`Registry::list`] reads them once,
//! [`Registry::changed_since`] is the blocking query of `GET /v1/services`, and [`Registry::watch`]
//! keeps the gateway's copy current. [`AddressStore`] holds the stable loopback address of each
//! service and route.
//!
//! The registry makes no decisions: the agent determines health, and the gateway picks an instance.
//! In lists and watches, a corrupt value counts as absent and is reported by its key, without
//! failing the query.

mod address;
mod address_cache;
mod error;
mod external_registration;
mod keys;
mod node_lease;
mod registration;
mod registration_key;
mod registry;

pub use address::{AddressKey, AddressStore, StableAddress};
pub use address_cache::AddressCache;
pub use error::Error;
pub use external_registration::ExternalRegistration;
pub use node_lease::{NODE_LEASE_TTL, NodeLease};
pub use registration::{InstanceHealth, RegisteredPort, Registration, RegistryFilter};
pub use registration_key::RegistrationKey;
pub use registry::{Registry, RegistryListing};
pub use synod_controller::{
    CorruptValueError, RecordChange, RecordChanges, RecordSnapshot, RecordWatcher, VersionedRecord,
};
pub use synod_spec::Protocol;

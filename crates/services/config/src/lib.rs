//! Configurations as series of immutable, numbered versions in the keyspace `control`.
//!
//! [`ConfigStore`] reads versions and prepares new ones. `synod-deploy` commits them together with
//! the jobs that use them.

mod error;
mod record;
mod source;
mod store;

pub use error::ConfigError;
pub use record::{ConfigHead, ConfigVersion};
pub use store::{ConfigChange, ConfigStore, ConfigWatch, PreparedConfig, VERSIONS_KEPT};

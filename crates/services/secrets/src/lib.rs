//! Encrypted versions of apps' secrets, and their keys.
//!
//! A value is encrypted under a *data key*. The store holds the data keys in one record, the
//! keyring, each wrapped by a *root key*. Root keys never enter the store: they are in the file
//! `root.key`, which only grows. A key is durable there before the keyring names it, so a crash at
//! any point leaves every value readable.
//!
//! [`SecretStore`] only prepares changes to secrets. The caller commits them together with the jobs
//! that use them.

mod backup;
mod error;
mod keyring;
mod record;
mod root_key;
mod service_token;
mod store;
#[cfg(test)]
mod tests;
mod value;

pub use backup::{BackupSecrets, RootKeyScanner};
pub use error::SecretError;
pub use record::{SECRETS_PREFIX, SecretInfo, SecretOrigin, SecretVersion, TLS_APP};
pub use root_key::{ROOT_KEY_FILE, RootKeys};
pub use service_token::ServiceTokenKey;
pub use store::{PreparedSecret, RootKeyReplicator, RootKeyStatus, SecretChange, SecretStore};
pub use value::SecretValue;

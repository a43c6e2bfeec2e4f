//! The registry's key layout.
//!
//! Keys are paths of names. Names are validated to contain no slash, so splitting a key is
//! unambiguous.

use crate::{Error, RegistrationKey};

/// The key prefix of registrations.
pub(crate) const REGISTRY_PREFIX: &str = "registry/";
/// The key prefix of the addresses that 0.1.0 nodes share.
pub(crate) const SHARED_ADDRESSES_PREFIX: &str = "addresses/";
/// The key prefix of per-node addresses.
pub(crate) const NODE_ADDRESSES_PREFIX: &str = "node-addresses/";

/// Rejects a name that would make a key ambiguous.
pub(crate) fn check_name(what: &'static str, name: &str) -> Result<(), Error> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if !name.is_empty() && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(Error::InvalidName { what, name: name.into() })
}

/// Returns the store key of a registration.
pub(crate) fn registration_path(key: &RegistrationKey) -> Result<String, Error> {
    check_name("app", &key.app)?;
    check_name("service", &key.service)?;
    check_name("instance", &key.instance)?;
    Ok(format!("{REGISTRY_PREFIX}{key}"))
}

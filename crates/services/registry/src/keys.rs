//! Where things lie in the store: `registry/…`, `addresses/…` and `node-addresses/<node>/…`.
//!
//! Keys are paths of names. Names hold no slash, which is checked on the way in, so splitting a key
//! gives back exactly what made it.

use crate::{Error, RegistrationKey};

/// Above all registrations.
pub(crate) const REGISTRY: &str = "registry/";
/// Above the addresses that nodes of the first release share.
pub(crate) const ADDRESSES: &str = "addresses/";
/// Above the nodes with their addresses.
pub(crate) const NODE_ADDRESSES: &str = "node-addresses/";

/// Refuses a name that would make a key mean something else.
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
    Ok(format!("{REGISTRY}{key}"))
}

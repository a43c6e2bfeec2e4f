//! A route's `allow` and `deny` lists.

use std::net::IpAddr;

use synod_spec::Policies;

use crate::{TrustedProxies, TrustedProxiesError};

#[derive(Clone, Debug)]
pub struct AddressFilter {
    allow: Option<TrustedProxies>,
    deny: Option<TrustedProxies>,
}

impl AddressFilter {
    /// # Errors
    /// Fails if an entry is neither an address nor a network.
    pub fn new(policies: &Policies) -> Result<Self, TrustedProxiesError> {
        let parse =
            |list: &[String]| (!list.is_empty()).then(|| list.join(",").parse()).transpose();
        Ok(Self { allow: parse(&policies.allow)?, deny: parse(&policies.deny)? })
    }

    /// Returns whether `client` may use the route. The unspecified address stands for an unknown
    /// client, which passes no list.
    #[must_use]
    pub fn permits(&self, client: IpAddr) -> bool {
        let is_known = !client.is_unspecified();
        self.allow.as_ref().is_none_or(|allow| is_known && allow.contains(client))
            && self.deny.as_ref().is_none_or(|deny| is_known && !deny.contains(client))
    }
}

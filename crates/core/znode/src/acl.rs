//! Access control lists, with the schemes `world`, `auth`, `digest`, `ip` and `x509`.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::net::IpAddr;

use synod_base::{Bytes, decode_all, encode_to_vec};

use crate::ErrorCode;

/// Bounds the work of a permission check, and the growth of an ACL through `auth` entries.
const ACL_BYTES_MAX: usize = 64 << 10;

/// A set of permissions, with the bits of the wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permissions(pub u32);

impl Permissions {
    pub const READ: Self = Self(1);
    pub const WRITE: Self = Self(2);
    pub const CREATE: Self = Self(4);
    pub const DELETE: Self = Self(8);
    pub const ADMIN: Self = Self(16);
    pub const ALL: Self = Self(31);
}

/// An identity of a client, or in an ACL, a pattern for identities.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    pub scheme: String,
    pub id: String,
}

impl Identity {
    pub fn new(scheme: &str, id: impl Into<String>) -> Self {
        Self { scheme: scheme.into(), id: id.into() }
    }

    #[must_use]
    pub fn anyone() -> Self {
        Self::new("world", "anyone")
    }

    /// Returns the identity that passes every check.
    #[must_use]
    pub fn superuser() -> Self {
        Self::new("super", "")
    }

    /// Returns whether an ACL may name this identity.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        match &*self.scheme {
            "digest" => self.id.trim_end_matches(':').split(':').count() == 2,
            "ip" => parse_network(&self.id).is_some(),
            "world" => self.id == "anyone",
            "x509" => self.id.contains('='),
            _ => false,
        }
    }

    fn covers(&self, clients: &[Self]) -> bool {
        match &*self.scheme {
            "ip" => clients.iter().any(|client| client.scheme == "ip" && self.has_address(client)),
            "world" => true,
            _ => clients.contains(self),
        }
    }

    fn has_address(&self, client: &Self) -> bool {
        let (Some((network, bits)), Ok(address)) = (parse_network(&self.id), client.id.parse())
        else {
            return false;
        };
        let common_bits = match (network, address) {
            (IpAddr::V4(left), IpAddr::V4(right)) => {
                (left.to_bits() ^ right.to_bits()).leading_zeros()
            }
            (IpAddr::V6(left), IpAddr::V6(right)) => {
                (left.to_bits() ^ right.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common_bits >= bits
    }
}

fn parse_network(text: &str) -> Option<(IpAddr, u32)> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
    let address: IpAddr = address.parse().ok()?;
    let bits_max = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.map_or(Some(bits_max), |bits| bits.parse().ok())?;
    (bits <= bits_max).then_some((address, bits))
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclEntry {
    pub permissions: Permissions,
    pub identity: Identity,
}

impl AclEntry {
    /// Returns the ACL that allows everything to everyone.
    #[must_use]
    pub fn open() -> Vec<Self> {
        vec![Self { permissions: Permissions::ALL, identity: Identity::anyone() }]
    }

    fn is_open(&self) -> bool {
        let Identity { scheme, id } = &self.identity;
        self.permissions == Permissions::ALL && scheme == "world" && id == "anyone"
    }
}

/// An encoded ACL. The [open](AclEntry::open) one, which most nodes have, is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredAcl<'a>(pub &'a [u8]);

impl StoredAcl<'_> {
    /// Encodes entries without validating them.
    #[must_use]
    pub fn encode(entries: &[AclEntry]) -> Vec<u8> {
        match entries {
            [entry] if entry.is_open() => Vec::new(),
            _ => encode_to_vec(&entries.to_vec()),
        }
    }

    /// Validates and encodes the ACL of a request. An `auth` entry becomes one entry for each
    /// authenticated identity of the client.
    pub(crate) fn resolve(entries: &[AclEntry], client: &[Identity]) -> Result<Vec<u8>, ErrorCode> {
        if matches!(entries, [entry] if entry.is_open()) {
            return Ok(Vec::new());
        }
        let (mut seen, mut resolved, mut len) = (BTreeSet::new(), Vec::new(), 0);
        for entry in entries.iter().filter(|entry| seen.insert(*entry)) {
            let identities: Vec<_> = match &*entry.identity.scheme {
                "auth" => {
                    client.iter().filter(|it| matches!(&*it.scheme, "digest" | "x509")).collect()
                }
                _ => Vec::from_iter(Some(&entry.identity).filter(|it| it.is_valid())),
            };
            len += identities.iter().map(|it| 12 + it.scheme.len() + it.id.len()).sum::<usize>();
            if identities.is_empty() || len > ACL_BYTES_MAX {
                return Err(ErrorCode::InvalidAcl);
            }
            let permissions = entry.permissions;
            let entries = identities.into_iter().cloned();
            resolved.extend(entries.map(|identity| AclEntry { permissions, identity }));
        }
        if resolved.is_empty() { Err(ErrorCode::InvalidAcl) } else { Ok(Self::encode(&resolved)) }
    }

    /// Decodes the entries. A damaged ACL has none, and so admits only the superuser.
    #[must_use]
    pub fn entries(self) -> Vec<AclEntry> {
        if self.0.is_empty() { AclEntry::open() } else { decode_all(self.0).unwrap_or_default() }
    }

    /// Checks that the client has at least one of `needed`.
    ///
    /// # Errors
    /// Fails with [`ErrorCode::NoAuth`].
    pub fn check(self, needed: Permissions, client: &[Identity]) -> Result<(), ErrorCode> {
        let grants =
            |entry: &AclEntry| entry.permissions.0 & needed.0 != 0 && entry.identity.covers(client);
        let is_allowed = self.0.is_empty()
            || client.iter().any(|identity| identity.scheme == "super")
            || self.entries().iter().any(grants);
        if is_allowed { Ok(()) } else { Err(ErrorCode::NoAuth) }
    }

    #[must_use]
    pub fn to_bytes(self) -> Bytes {
        self.0.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_acl(scheme: &str, id: &str) -> Vec<AclEntry> {
        vec![AclEntry { permissions: Permissions::READ, identity: Identity::new(scheme, id) }]
    }

    #[test]
    fn grants_by_scheme() {
        let client = [Identity::new("ip", "10.1.2.3"), Identity::new("digest", "ann:hash")];
        for (scheme, id, is_allowed) in [
            ("world", "anyone", true),
            ("digest", "ann:hash", true),
            ("digest", "ann:other", false),
            ("auth", "", true),
            ("ip", "10.1.2.3", true),
            ("ip", "10.1.2.4", false),
            ("ip", "10.1.0.0/22", true),
            ("ip", "10.1.0.0/23", false),
            ("ip", "1.1.1.1/0", true),
            ("ip", "::/0", false),
            ("x509", "CN=ann", false),
        ] {
            let acl = StoredAcl::resolve(&read_acl(scheme, id), &client).unwrap();
            let check = |needed, client| StoredAcl(&acl).check(needed, client).is_ok();
            assert_eq!(check(Permissions::READ, &client), is_allowed, "{scheme}:{id}");
            assert!(!check(Permissions::WRITE, &client));
            assert!(StoredAcl(&acl).check(Permissions::WRITE, &[Identity::superuser()]).is_ok());
        }
    }

    #[test]
    fn rejects_invalid_acls() {
        let client = [Identity::new("ip", "10.1.2.3")];
        let oversized = alloc::format!("ann:{}", "x".repeat(ACL_BYTES_MAX));
        for (scheme, id) in [
            ("auth", ""),
            ("digest", "ann"),
            ("digest", "ann:"),
            ("digest", &oversized),
            ("ip", "10.0.0.1/33"),
            ("ip", "host"),
            ("sasl", "ann"),
            ("super", ""),
            ("world", "nobody"),
        ] {
            let resolved = StoredAcl::resolve(&read_acl(scheme, id), &client);
            assert_eq!(resolved, Err(ErrorCode::InvalidAcl), "{scheme}:{id}");
        }
        assert_eq!(StoredAcl::resolve(&[], &client), Err(ErrorCode::InvalidAcl));
    }
}

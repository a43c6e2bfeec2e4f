//! The inputs of a permission check: the access that a request needs, and its credentials.

use synod_store::{KeyRange, LeaseId};

/// The rights that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequiredAccess {
    /// Managing the cluster, which needs the root role.
    Administer,
    /// No rights. Anonymous clients may send the request.
    Anyone,
    /// Using these keys. An empty list still needs an authenticated user.
    Keys(Vec<KeyAccess>),
    /// Reading this role, which its members may do.
    Role(String),
    /// Reading this user, which the user may do.
    User(String),
}

/// One use of keys by a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    Read(KeyRange),
    /// The keys that are attached to a lease are read.
    ReadAttached(LeaseId),
    Write(KeyRange),
    /// The keys that are attached to a lease may be deleted.
    WriteAttached(LeaseId),
}

/// The unverified credentials of a request. They are read only while authentication is enabled.
pub trait Credentials: Sync {
    /// A token from a login. It takes precedence over the certificate.
    fn token(&self) -> Option<&str>;

    /// The common name of the client's certificate, which TLS has verified.
    fn certified_name(&self) -> Option<&str>;
}

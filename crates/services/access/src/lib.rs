//! Access control for the store's clients: users, roles, permissions and tokens.
//!
//! A front describes what a request touches as a [`RequiredAccess`], and [`AccessControl::permit`]
//! returns a [`Permit`] or an error. Anything that no rule allows is denied. The crate knows no
//! wire protocol.
//!
//! Users and roles are records in a separate keyspace that clients cannot see. Every member caches
//! them and updates the cache with a watch, so a permission check normally does not query the
//! store.
//!
//! The cache may be stale. A request is therefore denied only after a check against the newest
//! state, and every transaction carries the condition that no rights were revoked since its permit
//! was issued. A transaction cannot use a right that was revoked before it applies, on any member.

mod access;
mod authentication;
mod cache;
mod change;
mod control;
mod error;
mod password;
mod ranges;
mod record;
mod roles;
mod state;
mod token;
mod users;

pub use access::{Credentials, KeyAccess, RequiredAccess};
pub use authentication::AuthStatus;
pub use control::{AccessChanges, AccessControl, AccessOptions, Permit};
pub use error::{AccessError, AdminError, LoginError};
pub use record::{Permission, PermissionKind};

//! Consul's ACL tokens and policies.
//!
//! Each process authorizes requests from a watched copy of all records. A change is validated
//! against that copy, and commits only if no other change came in between.

mod change;
mod error;
mod record;
mod state;
mod store;
#[cfg(test)]
mod tests;

pub use change::{AclChange, NewToken, random_id};
pub use error::AclError;
pub use record::{ANONYMOUS_TOKEN, Policy, Stored, Token, TokenSettings};
pub use state::AclState;
pub use store::{AclConfig, AclStore};

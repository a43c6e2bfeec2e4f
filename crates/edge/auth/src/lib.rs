//! Authenticates the gateway's requests.
//!
//! An [`Authenticator`] is compiled from a route's `auth` settings and the values of their secrets.
//! It turns a request into an [`Identity`] or a [`Refusal`]. Most requests are decided at once; only
//! a new token and forward-auth need a future. A request that cannot be evaluated is refused.

mod authenticator;
mod cache;
mod claims;
mod client_certificate;
mod config;
mod endpoint;
mod forward;
mod identity;
mod jwks;
mod jwt;
mod key_set;
mod request;
mod secret_table;
#[cfg(test)]
mod tests;
mod token;
mod verified;

pub use authenticator::Authenticator;
pub use cache::AuthCache;
pub use config::{AuthConfigError, SecretLookup, SecretValues};
pub use endpoint::ServiceCaller;
pub use identity::{CONSUMER_HEADER, Identity};
pub use request::{AuthRequest, AuthResult, Refusal};

//! Keys, certificates, tokens and hashes: the only crate that names the crypto provider.
//!
//! A cluster has one authority, [`ClusterCa`], and every member a certificate of it that names
//! cluster and member. Members trust each other by the authority alone; host names decide nothing.
//! One that joins has no certificate yet: its [`JoinToken`] carries the authority's digest, so that
//! it talks to the right cluster from the first byte.
//!
//! 1. The joining member makes a [`MemberKey`] and connects with [`ClusterTrust::Digest`].
//! 2. It sends the token and [`MemberKey::request`].
//! 3. A member that holds the authority redeems the token from its [`JoinTokens`] and answers with
//!    [`ClusterCa::issue`].
//! 4. The key and the answer make the [`MemberCredentials`] for everything after.
//!
//! An operator may make the members' certificates instead, as [`HostCredentials`]. They name hosts, and
//! whoever has one of the right authority is taken for a member.
//!
//! Parties that share no authority know each other by their [`ed25519`] keys.
//!
//! Nothing here knows a socket or the store. Certificates are not revoked: who was removed from the
//! membership is kept out by the membership.

mod authority;
mod certificate_files;
mod credentials;
pub mod ed25519;
mod error;
mod hash;
mod host_credentials;
mod identity;
mod join_token;
mod key_tls;
mod password;
mod pem;
mod provider;
mod signer;
mod tls;
mod trust;
mod validity;

pub use authority::ClusterCa;
pub use credentials::member_tls::{member_client, member_server};
pub use credentials::{MemberCredentials, MemberKey};
pub use error::Error;
pub use hash::{HmacKey, Sha256, Sha256Digest, constant_time_eq, hmac_sha256, random, sha256};
pub use host_credentials::HostCredentials;
pub use identity::{MemberIdentity, common_name};
pub use join_token::{JoinToken, JoinTokenError, JoinTokens};
pub use key_tls::{key_client, key_server, peer_key};
pub use password::PasswordHash;
pub use provider::install_provider;
pub use signer::Ed25519;
pub use tls::{ClientAuth, ClientCertificate, client_config, server_config};
pub use trust::ClusterTrust;
pub use validity::{ca_expiry, chain_expiry};

//! Keys, certificates, tokens and hashes: the only crate that uses the crypto provider directly.
//!
//! A cluster has one certificate authority, [`ClusterCa`], which issues each member a certificate
//! that names the cluster and the member. Members authenticate each other by the CA alone and
//! ignore host names. A joining member has no certificate yet. Its [`JoinToken`] carries the CA's
//! digest, so that it can authenticate the cluster from the first byte.
//!
//! 1. The joining member generates a [`MemberKey`] and connects with [`ClusterTrust::Digest`].
//! 2. It sends the token and [`MemberKey::request`].
//! 3. A member that holds the CA redeems the token from its [`JoinTokens`] and responds with
//!    [`ClusterCa::issue`].
//! 4. The key and the issued certificates form the [`MemberCredentials`] for all later connections.
//!
//! An operator may supply the members' certificates instead, as [`HostCredentials`]. These name
//! hosts, and any holder of a certificate from the trusted CA is accepted as a member.
//!
//! PBFT members share no CA and authenticate each other by their [`ed25519`] keys.
//!
//! This crate uses neither sockets nor the store. Certificates are never revoked: the membership
//! check rejects removed members.

mod access_token;
mod authority;
mod certificate_files;
mod cipher;
mod client_ca;
mod credentials;
pub mod ed25519;
mod error;
mod hash;
mod host_credentials;
mod identity;
mod join_token;
mod jws;
mod key_tls;
mod mesh_tls;
mod node_tls;
mod password;
mod pem;
mod provider;
mod signer;
mod site;
mod subject;
mod tls;
mod trust;
mod validity;

pub use access_token::{AccessToken, AccessTokenError};
pub use authority::ClusterCa;
pub use authority::mesh_ca::MeshCa;
pub use authority::node_ca::NodeCa;
pub use cipher::{CipherKey, decrypt, encrypt};
pub use client_ca::ClientCa;
pub use credentials::member_tls::{member_client_config, member_server_config};
pub use credentials::{MemberCredentials, MemberKey};
pub use error::Error;
pub use hash::{
    HmacKey, Sha256, Sha256Digest, constant_time_eq, hmac_sha256, legacy_sha1, random, sha256,
};
pub use host_credentials::HostCredentials;
pub use identity::{MemberIdentity, common_name};
pub use join_token::{JoinToken, JoinTokenError, JoinTokens};
pub use jws::JwsKey;
pub use key_tls::{peer_key, raw_key_client_config, raw_key_server_config};
pub use mesh_tls::{MeshPeer, MeshTls, mesh_peer, mesh_tls_name};
pub use node_tls::{NodeCredentials, NodeKey, NodePurpose, pinned_client_config};
pub use password::PasswordHash;
pub use provider::install_provider;
pub use signer::Ed25519;
pub use site::{DevelopmentCa, SiteCertificate};
pub use subject::subject_name;
pub use tls::{ClientAuth, ClientCertificate, client_config, server_config};
pub use trust::ClusterTrust;
pub use validity::{ca_expiry, chain_expiry};

//! The key and certificate of a data directory's member.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use synod_crypto::{ClusterTrust, MemberCredentials, member_client_config};
use tokio_rustls::rustls::ClientConfig;

use crate::data_dir::DataDir;

/// Returns the path of the member's key and certificate, which may not exist.
pub fn credentials_file(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("member.pem")
}

/// Returns the path of the authority, which only some members have.
pub fn authority_file(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("authority.pem")
}

/// Returns a TLS configuration that authenticates as this directory's member, and trusts only its
/// cluster.
pub fn member_tls_config(data_dir: &DataDir) -> Result<Arc<ClientConfig>> {
    let credentials = MemberCredentials::load(&credentials_file(data_dir))?;
    let trust = ClusterTrust::Authority(credentials.authority_certificate().clone());
    Ok(member_client_config(trust, Some(&credentials))?)
}

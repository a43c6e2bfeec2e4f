//! Shares the cluster's certificate authority between members.
//!
//! The authority's key is never in the log or in a backup. It is sent as an RPC over the peer
//! connection, which uses mutual TLS. A cluster without member certificates has no authority to
//! share.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_base::{MemberId, decode_all, encode_to_vec};
use synod_crypto::{ClusterCa, Sha256Digest, sha256};
use synod_net::{PeerRequestError, PeerSecurity};
use synod_store::{ClusterChangeError, Consistency, Error};
use tokio::sync::watch;

use crate::roster::MemberRoster;
use crate::rpc::RpcHandler;
use crate::store::MemberStore;
use crate::topic;

/// Long enough for the receiver to write and sync one small file.
const SHARE_TIMEOUT: Duration = Duration::from_secs(10);

/// Verifies and saves an authority received from a peer. Clones share their state.
#[derive(Clone)]
pub(crate) struct AuthorityStore {
    /// The digest of the authority that has signed this member's certificate.
    trusted_issuer: watch::Sender<Option<Sha256Digest>>,
    file: Option<PathBuf>,
}

impl AuthorityStore {
    pub(crate) fn new(security: Option<&PeerSecurity>, file: Option<PathBuf>) -> Self {
        let trusted_issuer = security.and_then(issuer_digest);
        Self { trusted_issuer: watch::Sender::new(trusted_issuer), file }
    }

    /// Updates the trusted issuer after the member's certificate was replaced.
    pub(crate) fn set_trusted_issuer(&self, issuer: Option<Sha256Digest>) {
        self.trusted_issuer.send_replace(issuer);
    }

    /// Checks the authority, and writes it durably.
    fn save(&self, pem: &[u8]) -> Result<ClusterCa, String> {
        let authority = ClusterCa::from_pem(&String::from_utf8_lossy(pem));
        let authority = authority.map_err(|error| error.to_string())?;
        if *self.trusted_issuer.borrow() != Some(authority.digest()) {
            return Err("it is not the authority that has signed the members' certificates".into());
        }
        let file = self.file.as_ref().ok_or("this member has no authority file configured")?;
        authority.save(file).map_err(|error| {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            format!("cannot write {error}: {}", cause.unwrap_or_default())
        })?;
        Ok(authority)
    }
}

/// Returns the digest of the authority that issued the member's certificate.
pub(crate) fn issuer_digest(security: &PeerSecurity) -> Option<Sha256Digest> {
    match security {
        PeerSecurity::MemberCertificates(credentials) => {
            Some(sha256(credentials.authority_certificate()))
        }
        _ => None,
    }
}

/// Saves an authority sent by a peer. Returns the encoded response, which holds the reason for a
/// rejection.
pub(crate) async fn handle_share(rpc: &RpcHandler, from: MemberId, pem: Vec<u8>) -> Vec<u8> {
    let store = rpc.authority_store.clone();
    let saved = tokio::task::spawn_blocking(move || store.save(&pem)).await;
    let rejection = match saved.unwrap_or_else(|panic| Err(panic.to_string())) {
        Ok(authority) => {
            rpc.authority.send_replace(Some(Arc::new(authority)));
            tracing::info!(peer = %from, "this member holds the authority now");
            None
        }
        Err(reason) => {
            tracing::warn!(peer = %from, %reason, "rejected the authority sent by a peer");
            Some(reason)
        }
    };
    encode_to_vec(&rejection)
}

/// Sends the authority to the member `to`, and waits until that member has stored it durably.
pub(crate) async fn share(rpc: &RpcHandler, to: MemberId) -> Result<(), ClusterChangeError> {
    let unsupported = |feature: &'static str| Error::Unsupported { feature: feature.into() };
    let peers = rpc.leader.peers().filter(|_| rpc.requires_certificates);
    let peers = peers.ok_or(unsupported("an authority: its cluster was not made with --init"))?;
    let authority = rpc.authority().ok_or(unsupported(
        "sharing the authority from this member, which has no authority.pem; use a member that \
         has it",
    ))?;
    // Catch up first, so that a stale membership cannot leak the key to a removed member.
    MemberRoster::read(&MemberStore::new(rpc.leader.clone()), Consistency::Linearizable).await?;
    let view = rpc.leader.view().await?;
    if !view.membership.members().any(|member| member == to) {
        return Err(ClusterChangeError::MemberNotFound(to));
    }
    if to == view.status.id {
        return Ok(());
    }
    let response =
        peers.request(to, topic::AUTHORITY, authority.to_pem().as_bytes(), SHARE_TIMEOUT).await;
    let reason = match response.map(|response| decode_all::<Option<String>>(&response)) {
        Ok(Ok(None)) => return Ok(()),
        Ok(Ok(Some(reason))) => reason,
        Ok(Err(error)) => format!("failed to decode its response: {error}"),
        Err(PeerRequestError::Declined) => "it is starting, or runs an older release".to_owned(),
        Err(error) => format!("{error}; try again when it is up"),
    };
    let reason = format!("member {to} has not confirmed that it holds the authority: {reason}");
    Err(Error::Unknown { reason }.into())
}

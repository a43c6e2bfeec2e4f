//! The cluster's authority, on the members that hold it, and its way from one member to another.
//!
//! Its key is in neither the log nor a backup. It travels as a question on the members' own connection, which is TLS
//! with a certificate at each end. A cluster without such certificates has no authority, and sends nothing.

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

/// The receiver writes one small file.
const SHARE_TIMEOUT: Duration = Duration::from_secs(10);

/// Which authority a member takes from another, and where it puts it. Clones are the same.
#[derive(Clone)]
pub(crate) struct AuthorityStore {
    /// The digest of the authority that has signed this member's certificate.
    trusted: watch::Sender<Option<Sha256Digest>>,
    file: Option<PathBuf>,
}

impl AuthorityStore {
    pub(crate) fn new(security: Option<&PeerSecurity>, file: Option<PathBuf>) -> Self {
        let trusted = security.and_then(issuer_digest);
        Self { trusted: watch::Sender::new(trusted), file }
    }

    /// The member shows another certificate from now on.
    pub(crate) fn trust(&self, issuer: Option<Sha256Digest>) {
        self.trusted.send_replace(issuer);
    }

    /// Checks the authority, and writes it durably.
    fn save(&self, pem: &[u8]) -> Result<ClusterCa, String> {
        let authority = ClusterCa::from_pem(&String::from_utf8_lossy(pem));
        let authority = authority.map_err(|error| error.to_string())?;
        if *self.trusted.borrow() != Some(authority.digest()) {
            return Err("it is not the authority that has signed the members' certificates".into());
        }
        let file = self.file.as_ref().ok_or("this member has no file for it")?;
        authority.save(file).map_err(|error| {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            format!("cannot write {error}: {}", cause.unwrap_or_default())
        })?;
        Ok(authority)
    }
}

/// The digest of the authority behind the certificate that a member shows.
pub(crate) fn issuer_digest(security: &PeerSecurity) -> Option<Sha256Digest> {
    match security {
        PeerSecurity::MemberCertificates(own) => Some(sha256(own.authority_certificate())),
        _ => None,
    }
}

/// Answers a member that hands the authority over: with the reason if it was not taken.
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
            tracing::warn!(peer = %from, %reason, "the authority was not taken");
            Some(reason)
        }
    };
    encode_to_vec(&rejection)
}

/// Hands the authority to the member `to`, which has it on its disk when this returns.
pub(crate) async fn share(rpc: &RpcHandler, to: MemberId) -> Result<(), ClusterChangeError> {
    let unsupported = |what: &'static str| Error::Unsupported { feature: what.into() };
    let peers = rpc.leader.peers().filter(|_| rpc.requires_certificates);
    let peers = peers.ok_or(unsupported("an authority: its cluster was not made with --init"))?;
    let authority = rpc.authority().ok_or(unsupported(
        "sharing the authority from this member, which has no authority.pem; ask one that has",
    ))?;
    // A member that was removed must not get the key from one that has not heard of that yet.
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
        Ok(Err(error)) => format!("its answer can't be read: {error}"),
        Err(PeerRequestError::Declined) => "it is starting, or runs an older release".to_owned(),
        Err(error) => format!("{error}; try again when it is up"),
    };
    let reason = format!("member {to} has not confirmed that it holds the authority: {reason}");
    Err(Error::Unknown { reason }.into())
}

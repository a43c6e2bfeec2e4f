//! Saves the result of a join until the member's store holds it.
//!
//! A join token is valid only once. If the first start exits after spending it, the cluster has a
//! learner and the directory has a certificate. The next start resumes with both.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use synod_base::MemberId;
use synod_crypto::{JoinToken, MemberCredentials, MemberIdentity, sha256};
use synod_datadir::DataDir;
use synod_datadir::credentials::credentials_file;
use synod_member::{ClusterBootstrap, StoreIdentity};
use synod_sys::file::{Durability, replace};

use crate::config::MemberConfig;

#[derive(Serialize, Deserialize)]
struct PendingJoin {
    member: u64,
    /// The hash of the token that was spent.
    token: Option<Vec<u8>>,
    /// The URLs under which the member was added.
    peer_urls: Vec<String>,
    /// The id and peer URLs of each other member.
    others: Vec<(u64, Vec<String>)>,
}

fn file(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("joined.json")
}

fn hash(token: &JoinToken) -> Vec<u8> {
    sha256(token.to_string().as_bytes()).to_vec()
}

/// Saves the result of joining with `token`.
pub(crate) fn save(
    config: &MemberConfig,
    data_dir: &DataDir,
    token: Option<&JoinToken>,
    bootstrap: &ClusterBootstrap,
) -> Result<()> {
    let pending = PendingJoin {
        member: bootstrap.identity().member.get(),
        token: token.map(hash),
        peer_urls: config.advertise_peer.clone(),
        others: bootstrap.addresses().iter().map(|(id, urls)| (id.get(), urls.clone())).collect(),
    };
    let path = file(data_dir);
    let written = replace(&path, &serde_json::to_vec(&pending)?, Durability::Durable);
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the result of an earlier start's join. Returns `None` for a different token, which
/// requests a new join.
pub(crate) fn resume(
    config: &MemberConfig,
    data_dir: &DataDir,
    token: Option<&JoinToken>,
) -> Result<Option<ClusterBootstrap>> {
    let (path, credentials_path) = (file(data_dir), credentials_file(data_dir));
    let Some(text) = DataDir::read_trusted(&path)?.filter(|_| credentials_path.exists()) else {
        return Ok(None);
    };
    let pending: PendingJoin = serde_json::from_str(&text).with_context(|| {
        format!("{} is damaged; remove it, and join with a new token", path.display())
    })?;
    let MemberIdentity { cluster, member } = MemberCredentials::load(&credentials_path)?.identity();
    if pending.member != member.get()
        || token.is_some_and(|token| Some(hash(token)) != pending.token)
    {
        return Ok(None);
    }
    tracing::info!(%member, "an earlier start has joined; continuing with its certificate");
    if pending.peer_urls != config.advertise_peer {
        tracing::warn!(
            "the cluster looks for this member at {}; set the new address with `synod member \
             update {member} {}`",
            pending.peer_urls.join(" "),
            config.advertise_peer.join(" ")
        );
    }
    let others = pending.others.into_iter().map(|(id, urls)| (MemberId::new(id), urls));
    Ok(Some(ClusterBootstrap::joining(StoreIdentity { cluster, member }, others.collect())))
}

/// Deletes the file once the store holds the identity. A member that later loses its store must not
/// reuse that identity.
pub(crate) fn remove(data_dir: &DataDir) {
    // The file is usually absent. If deleting it fails, the peers still reject a member that has
    // lost its data.
    let _ = std::fs::remove_file(file(data_dir));
}

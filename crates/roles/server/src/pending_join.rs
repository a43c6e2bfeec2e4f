//! What a member was told when its token let it in, kept until its store has that too.
//!
//! A token is good once. A first start that ends after spending it leaves a learner in the cluster and a certificate in
//! the directory, and the next start goes on with both.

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
    /// Where the cluster looks for the member.
    peer_urls: Vec<String>,
    /// The other members, and where each is reached.
    others: Vec<(u64, Vec<String>)>,
}

fn file(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("joined.json")
}

fn hash(token: &JoinToken) -> Vec<u8> {
    sha256(token.to_string().as_bytes()).to_vec()
}

/// Writes down what `token` has brought.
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

/// What an earlier start was let in as. Another token than the one that was spent asks to join anew.
pub(crate) fn resume(
    config: &MemberConfig,
    data_dir: &DataDir,
    token: Option<&JoinToken>,
) -> Result<Option<ClusterBootstrap>> {
    let (path, own) = (file(data_dir), credentials_file(data_dir));
    let Some(text) = DataDir::read_trusted(&path)?.filter(|_| own.exists()) else {
        return Ok(None);
    };
    let pending: PendingJoin = serde_json::from_str(&text).with_context(|| {
        format!("{} is damaged; remove it, and join with a new token", path.display())
    })?;
    let MemberIdentity { cluster, member } = MemberCredentials::load(&own)?.identity();
    if pending.member != member.get()
        || token.is_some_and(|token| Some(hash(token)) != pending.token)
    {
        return Ok(None);
    }
    tracing::info!(%member, "an earlier start has joined; going on with its certificate");
    if pending.peer_urls != config.advertise_peer {
        tracing::warn!(
            "the cluster looks for this member at {}; tell it the new address with \
             `synod member update {member} {}`",
            pending.peer_urls.join(" "),
            config.advertise_peer.join(" ")
        );
    }
    let others = pending.others.into_iter().map(|(id, urls)| (MemberId::new(id), urls));
    Ok(Some(ClusterBootstrap::joining(StoreIdentity { cluster, member }, others.collect())))
}

/// The store says who the member is. Should the store be lost, the member must not come back as the same one.
pub(crate) fn remove(data_dir: &DataDir) {
    // Most starts find none. If it stays, the others still refuse a member that has lost its data.
    let _ = std::fs::remove_file(file(data_dir));
}

//! Turns a daemon's embedded store into the store of a cluster.
//!
//! The command only saves a request. The next daemon carries it out before it starts anything else,
//! and deletes it last. Every step can be repeated after a crash.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use synod_admission::{check_no_data, check_node, list_nodes, load_or_create_ca};
use synod_controller::{ControlKeyspace, VersionedRecord};
use synod_crypto::{NodeKey, NodePurpose};
use synod_datadir::{DataDir, start_failure};
use synod_member::{Member, MemberOptions};
use synod_nodes::{NodeRecord, Scheduling};
use synod_peers::{NodeIdentity, NodeSettings};
use synod_secrets::SecretStore;
use synod_store::{Cluster, Consistency, DeleteRange, KeyRange, Op, Put, SYNOD, Store, Txn};
use synod_sys::clock::now_ms;
use synod_sys::file::{Durability, replace, sync_directory};

use crate::{ServerMember, rename};

/// The content of the restore marker after `--adopt-data`.
const ADOPT_DATA: &str = "adopt-data";

fn request_file(data_dir: &DataDir) -> PathBuf {
    NodeSettings::directory(data_dir.path()).join("init.json")
}

fn restored_marker(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join("restored-cluster")
}

/// Keeps a daemon from using a restored store without a request. It would take every node for lost.
pub fn require(data_dir: &DataDir) -> Result<()> {
    Ok(replace(&restored_marker(data_dir), b"", Durability::Durable)?)
}

/// Asks the next daemon to become the first server.
pub fn request(data_dir: &DataDir, settings: &NodeSettings, adopt_data: bool) -> Result<()> {
    let marker = restored_marker(data_dir);
    if marker.exists() {
        let content = if adopt_data { ADOPT_DATA } else { "" };
        replace(&marker, content.as_bytes(), Durability::Durable)?;
    }
    let path = request_file(data_dir);
    fs::create_dir_all(NodeSettings::directory(data_dir.path()))?;
    sync_directory(data_dir.path())?;
    replace(&path, &serde_json::to_vec(settings)?, Durability::Durable)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Withdraws the request, unless a daemon has begun to change the records. Returns whether it did.
pub fn withdraw(data_dir: &DataDir) -> Result<bool> {
    let is_untouched = NodeSettings::load(data_dir.path())?.is_none();
    Ok(is_untouched && fs::remove_file(request_file(data_dir)).is_ok())
}

/// Carries out a saved request. The caller holds the directory's lock, and `old_name` is the node's
/// name outside a cluster.
pub async fn resume(data_dir: &DataDir, old_name: &str) -> Result<()> {
    let path = request_file(data_dir);
    let Some(text) = DataDir::read_trusted(&path)? else {
        anyhow::ensure!(
            !(restored_marker(data_dir).exists() && data_dir.store().exists()),
            "{} holds the backup of a cluster; start it with `synod cluster init --advertise HOST`",
            data_dir.path().display()
        );
        return Ok(());
    };
    let settings: NodeSettings =
        serde_json::from_str(&text).with_context(|| format!("cannot read {}", path.display()))?;
    let server = ServerMember::new(data_dir)?;
    if !server.data_dir().store().exists() {
        let member = Member::open(MemberOptions::new(data_dir.store()));
        let member = member.map_err(start_failure::from_open_error)?;
        let identity = member.identity();
        let result = Box::pin(enroll(data_dir, &member, &settings, old_name)).await;
        member.shutdown().await;
        result.context("failed to create the cluster")?;
        server.take_store(data_dir, identity, &settings.address.host)?;
    }
    // The marker exists only after a restore.
    let _ = fs::remove_file(restored_marker(data_dir));
    fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
}

async fn enroll(
    data_dir: &DataDir,
    member: &Member,
    settings: &NodeSettings,
    old_name: &str,
) -> Result<()> {
    let members = member.cluster().members(Consistency::Serializable).await?;
    anyhow::ensure!(members.len() <= 1, "the store has other members; use another --data-dir");
    let store: Arc<dyn Store> = Arc::new(member.store());
    // A restored store has the records of its old cluster.
    let (servers, workers): (Vec<_>, Vec<_>) =
        list_nodes(&*store).await?.into_iter().partition(NodeRecord::is_server);
    check_node(&settings.name, &settings.address, &workers)?;
    if !fs::read_to_string(restored_marker(data_dir)).is_ok_and(|text| text == ADOPT_DATA) {
        check_no_data(&*store, &settings.name).await?;
    }
    let secrets = SecretStore::new(ControlKeyspace::new(Arc::clone(&store)), data_dir.path());
    let ca = load_or_create_ca(&*store, &secrets, member.identity().cluster).await?;
    let certify = |purpose| {
        let key = NodeKey::create()?;
        key.with_chain(&ca.issue(&settings.name, &settings.id, purpose, &key.request()?)?)
    };
    let (credentials, tunnel) = (certify(NodePurpose::Server)?, certify(NodePurpose::Tunnel)?);
    NodeIdentity { settings: settings.clone(), credentials, tunnel }.save(data_dir.path())?;
    if servers.is_empty() && settings.name != old_name {
        rename::rename_node(&*store, old_name, &settings.name).await?;
    }
    store.txn(replace_servers(&servers, settings)).await?;
    Ok(())
}

/// Makes this node the only server. It keeps the labels of an old server of the same name.
fn replace_servers(old: &[NodeRecord], settings: &NodeSettings) -> Txn {
    let NodeSettings { name, id, role, address, .. } = settings.clone();
    let mut labels = BTreeMap::from([(NodeRecord::GATEWAY.to_owned(), "true".to_owned())]);
    let mut ops = Vec::new();
    let delete = |key: String| Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)));
    for server in old {
        ops.push(delete(format!("nodes/{}", server.name)));
        if server.name == name {
            labels.clone_from(&server.labels);
        } else {
            ops.push(delete(NodeRecord::key(&server.name)));
        }
    }
    let scheduling = Scheduling::Active;
    let node = NodeRecord { name, id, role, address, labels, scheduling, joined_ms: now_ms() };
    ops.push(Op::Put(Put::new(SYNOD, NodeRecord::key(&node.name), node.encode())));
    Txn::new(ops)
}

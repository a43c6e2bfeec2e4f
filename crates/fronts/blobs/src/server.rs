//! Replicates blobs among the servers, and removes unused ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use synod_http_client::ClientBody;
use synod_images::Blob;
use synod_nodes::NodeRecord;
use synod_oci::Digest;
use synod_peers::{NodeGrants, Peers};
use synod_releases::ReleaseStore;
use synod_task::{TaskKind, Tasks};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::directory::BlobDirectory;
use crate::transfer::{blocking, request};

const REPAIR_INTERVAL: Duration = Duration::from_secs(30);
const REPAIR_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The time in which another server must copy the blobs of one deployment.
const COPY_TIMEOUT: Duration = Duration::from_secs(1800);

/// The blobs of each server that responded, by its name.
type Inventory = BTreeMap<String, BTreeSet<Digest>>;

/// A server's part of the cluster's blob store.
pub struct BlobServer {
    pub(crate) blobs: BlobDirectory,
    pub(crate) peers: Peers,
    pub(crate) grants: NodeGrants,
    releases: ReleaseStore,
    tasks: Tasks,
}

impl BlobServer {
    /// Opens the directory, and repairs it in the background until `tasks` is cancelled.
    pub fn start(
        data_dir: &Path,
        peers: Peers,
        grants: NodeGrants,
        releases: ReleaseStore,
        tasks: &Tasks,
    ) -> io::Result<Arc<Self>> {
        let blobs = BlobDirectory::new(data_dir)?;
        let server = Arc::new(Self { blobs, peers, grants, releases, tasks: tasks.clone() });
        tasks.spawn(TaskKind::long_running("blob-repair"), server.clone().keep_repairing());
        Ok(server)
    }

    fn other_servers(&self) -> Vec<NodeRecord> {
        let mut servers = self.peers.directory().servers();
        servers.retain(|server| server.name != self.peers.name());
        servers
    }

    async fn inventory(&self) -> Inventory {
        self.peers.fan_out(&self.other_servers(), "/v1/local/blobs").await.responses
    }

    /// Renews the blobs, and copies the absent ones from other servers. Returns those that no
    /// reachable server has.
    pub(crate) async fn gather(&self, mut names: Vec<Digest>) -> io::Result<Vec<Digest>> {
        names.retain(|name| !self.blobs.renew(name));
        if names.is_empty() {
            return Ok(names);
        }
        let (inventory, mut missing) = (self.inventory().await, Vec::new());
        for name in names {
            if !self.copy_from_any(&inventory, &name).await? {
                missing.push(name);
            }
        }
        Ok(missing)
    }

    /// Returns false if no server has the blob.
    async fn copy_from_any(&self, inventory: &Inventory, name: &Digest) -> io::Result<bool> {
        let mut result = Ok(false);
        for server in self.other_servers() {
            if inventory.get(&server.name).is_some_and(|names| names.contains(name)) {
                result = self.copy_from(&server, name).await.map(|()| true);
                if result.is_ok() {
                    break;
                }
            }
        }
        result
    }

    pub(crate) async fn copy_from(&self, server: &NodeRecord, name: &Digest) -> io::Result<()> {
        let path = format!("/v1/local/blobs/{name}");
        let added = self.blobs.add(name, request(&self.peers, server, &path).await?).await;
        report_damage(&self.peers, server, &path, added).await
    }

    /// Makes the other servers copy blobs from this one, and returns once a majority has them.
    pub(crate) async fn replicate(&self, names: &[Digest]) -> io::Result<()> {
        let (servers, body) = (self.other_servers(), serde_json::to_vec(names)?);
        let mut needed = servers.len().div_ceil(2);
        let mut copies = FuturesUnordered::new();
        for server in servers {
            let (sender, receiver) = oneshot::channel();
            let copy = request_copy(self.peers.clone(), server, body.clone());
            // The slower servers continue after the majority has responded.
            let task = async move { drop(sender.send(copy.await)) };
            self.tasks.spawn(TaskKind::transient("blob-copy"), task);
            copies.push(receiver);
        }
        let mut errors = Vec::new();
        while needed > 0 {
            match copies.next().await {
                Some(Ok(Ok(()))) => needed -= 1,
                Some(Ok(Err(error))) => errors.push(error.to_string()),
                Some(Err(_)) => errors.push("this server is stopping".to_owned()),
                None => {
                    let errors = errors.join("; ");
                    let message = format!("no majority of the servers has a copy: {errors}");
                    return Err(io::Error::other(message));
                }
            }
        }
        Ok(())
    }

    /// Copies the blobs of apps and releases that this server lacks.
    pub(crate) async fn repair(&self) -> io::Result<()> {
        let roots = used_roots(&self.releases).await?;
        let mut known = BTreeSet::new();
        // A copied manifest names a configuration, which names layers.
        loop {
            let (blobs, roots) = (self.blobs.clone(), roots.clone());
            let (used, stored) =
                blocking(move || Ok((blobs.reachable(roots)?, blobs.list()?))).await?;
            if used.is_subset(&known) {
                return Ok(());
            }
            self.gather(Vec::from_iter(&(&used - &known) - &stored)).await?;
            known.extend(used);
        }
    }

    async fn keep_repairing(self: Arc<Self>) {
        loop {
            let round = async {
                // A repair that has failed on a full disk needs the space.
                let repaired = self.repair().await;
                let (roots, blobs) = (used_roots(&self.releases).await?, self.blobs.clone());
                match repaired {
                    Err(error) if !Blob::is_space_error(&error) => Err(error),
                    _ => blocking(move || {
                        blobs.remove_unused(&blobs.reachable(roots)?, SystemTime::now())
                    })
                    .await
                    .and(repaired),
                }
            };
            let result = round.await;
            if let Err(error) = &result {
                tracing::warn!(%error, "failed to repair the blob store");
            }
            // A server that was cut off is not told about the uploads that it has missed.
            sleep(if result.is_ok() { REPAIR_INTERVAL } else { REPAIR_RETRY_INTERVAL }).await;
        }
    }
}

async fn request_copy(peers: Peers, server: NodeRecord, names: Vec<u8>) -> io::Result<()> {
    let request = Request::post("/v1/local/blobs").header(CONTENT_TYPE, "application/json");
    let request = request.body(ClientBody::Full(names.into())).map_err(io::Error::other)?;
    let copy = async { Peers::check_status(&server, peers.send(&server, request).await?).await };
    timeout(COPY_TIMEOUT, copy).await?.map(drop).map_err(io::Error::other)
}

/// Makes `server` check its file if the download from `path` was damaged.
pub(crate) async fn report_damage<T>(
    peers: &Peers,
    server: &NodeRecord,
    path: &str,
    download: io::Result<T>,
) -> io::Result<T> {
    if download.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
        // The next download repeats a report that is lost.
        let _ = peers.call(server, Method::POST, path, Default::default()).await;
    }
    download
}

/// Returns the images and artifacts of all apps and retained releases.
pub(crate) async fn used_roots(releases: &ReleaseStore) -> io::Result<Vec<Digest>> {
    let used = releases.used_digests().await.map_err(io::Error::other)?;
    Ok(used.current.keys().chain(used.releases.keys()).flat_map(|it| it.parse()).collect())
}

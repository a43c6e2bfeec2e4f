//! Fills a node's image store with the programs of its instances.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use synod_agent::{ProgramSource, offline};
use synod_images::{Blob, ImageStore, ImageWriter, TaggedImages};
use synod_nodes::NodeRecord;
use synod_oci::{Digest, ImageConfig, ImageManifest};
use synod_peers::Peers;
use synod_placement::Job;
use synod_releases::ReleaseStore;
use synod_store::BoxFuture;

use crate::server::{report_damage, used_roots};
use crate::transfer::{blocking, receive, request};

/// The time for which a program stays on a node after a start.
const RESERVATION: Duration = Duration::from_secs(3600);

/// Pulls the image of a job that sets `pull.by = "node"`.
pub type RegistryPull =
    Box<dyn Fn(ImageWriter, Job) -> BoxFuture<'static, io::Result<()>> + Send + Sync>;

pub struct ProgramFetcher {
    data_dir: PathBuf,
    store: ImageStore,
    peers: Peers,
    /// Set on a server, whose store has the only copy of the programs of pinned services.
    releases: Option<ReleaseStore>,
    pull: RegistryPull,
    reservations: Mutex<BTreeMap<Digest, ProgramReservation>>,
    /// Write-locked during a prune.
    pruning: tokio::sync::RwLock<()>,
}

struct ProgramReservation {
    renewed: Instant,
    /// Makes the instances of one program share a download.
    download: Arc<tokio::sync::Mutex<()>>,
}

impl ProgramSource for ProgramFetcher {
    fn reserve(&self, job: &Job) -> bool {
        root(job).is_ok_and(|root| {
            self.renew(&root);
            self.pruning.try_read().is_ok() && self.is_present(&root)
        })
    }

    fn fetch<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let root = root(job)?;
            let _turn = self.renew(&root).lock_owned().await;
            let store = self.store.clone();
            let writer = blocking(move || Ok(store.writer()?)).await?;
            if self.is_present(&root) {
                return Ok(());
            }
            let fetched = self.fetch_program(writer, job, &root).await;
            self.renew(&root);
            // On a full disk, the next attempt needs the space.
            if fetched.as_ref().err().is_none_or(Blob::is_space_error)
                && let Err(error) = self.prune().await
            {
                tracing::warn!(%error, "failed to remove unused images and artifacts");
            }
            fetched
        })
    }
}

impl ProgramFetcher {
    #[must_use]
    pub fn new(
        data_dir: &Path,
        store: ImageStore,
        peers: Peers,
        releases: Option<ReleaseStore>,
        pull: RegistryPull,
    ) -> Self {
        let (reservations, pruning) = Default::default();
        Self { data_dir: data_dir.to_owned(), store, peers, releases, pull, reservations, pruning }
    }

    fn is_present(&self, root: &Digest) -> bool {
        self.store.artifact(root).is_ok() || self.store.image(root).is_ok()
    }

    fn renew(&self, root: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut reservations = self.reservations.lock();
        let download = reservations.remove(root).map(|old| old.download).unwrap_or_default();
        let renewed = ProgramReservation { renewed: Instant::now(), download: download.clone() };
        reservations.insert(root.clone(), renewed);
        download
    }

    /// Returns the servers, this node first. The order differs between nodes, to spread the load.
    fn servers(&self) -> Vec<NodeRecord> {
        let (mut servers, own) = (self.peers.directory().servers(), self.peers.name());
        servers
            .sort_by_key(|it| (it.name != own, Digest::of(format!("{own}{}", it.id).as_bytes())));
        servers
    }

    async fn fetch_program(&self, writer: ImageWriter, job: &Job, root: &Digest) -> io::Result<()> {
        match job.spec.image() {
            Some(image) if image.node_pull.is_some() => (self.pull)(writer, job.clone()).await,
            Some(_) => self.fetch_image(writer, root).await,
            None => {
                let blob = self.download(&writer, &mut self.servers(), root).await?;
                blocking(move || Ok(writer.import_artifact(blob)?)).await?;
                Ok(())
            }
        }
    }

    async fn fetch_image(&self, writer: ImageWriter, root: &Digest) -> io::Result<()> {
        let servers = &mut self.servers();
        let manifest = self.download(&writer, servers, root).await?.into_document()?;
        let config = ImageManifest::parse(&manifest).map_err(io::Error::other)?.config.digest;
        let config = self.download(&writer, servers, &config).await?.into_document()?;
        for layer in ImageConfig::parse(&config).map_err(io::Error::other)?.diff_ids {
            if !writer.has_layer(&layer) {
                let (blob, writer) =
                    (self.download(&writer, servers, &layer).await?, writer.clone());
                blocking(move || Ok(writer.import_layer(blob)?)).await?;
            }
        }
        blocking(move || Ok(writer.add_image(&manifest, &config).map(drop)?)).await
    }

    /// Tries each server, and moves those that fail to the end of `servers`.
    async fn download(
        &self,
        writer: &ImageWriter,
        servers: &mut [NodeRecord],
        name: &Digest,
    ) -> io::Result<Blob> {
        let (path, mut errors) = (format!("/v1/worker/blobs/{name}"), Vec::new());
        for _ in 0..servers.len() {
            let attempt = async {
                let body = request(&self.peers, &servers[0], &path).await?;
                receive(body, writer.temp_file()?, &writer.layers_directory(), name).await
            };
            match report_damage(&self.peers, &servers[0], &path, attempt.await).await {
                Ok(blob) => return Ok(blob),
                Err(error) => errors.push(error.to_string()),
            }
            servers.rotate_left(1);
        }
        Err(io::Error::other(errors.join("; ")))
    }

    /// Removes the programs that neither run nor are reserved. This runs only after a download, so
    /// a node without servers keeps all it has.
    async fn prune(&self) -> io::Result<()> {
        let Some(pruner) = self.store.pruner()? else { return Ok(()) };
        let mut roots = BTreeSet::new();
        if let Some(releases) = &self.releases {
            roots.extend(used_roots(releases).await?);
        }
        // A later reservation now waits in `fetch` until the pruner is dropped.
        let _pruning = self.pruning.write().await;
        self.reservations.lock().retain(|_, it| it.renewed.elapsed() < RESERVATION);
        roots.extend(self.reservations.lock().keys().cloned());
        let data_dir = self.data_dir.clone();
        blocking(move || {
            let running = offline::running(&data_dir)?.into_iter().flat_map(|it| it.digests);
            roots.extend(running.flat_map(|digest| digest.parse::<Digest>()));
            Ok(pruner.prune(&roots, TaggedImages::Keep).map(drop)?)
        })
        .await
    }
}

fn root(job: &Job) -> io::Result<Digest> {
    job.spec.digests().next().unwrap_or_default().parse().map_err(io::Error::other)
}

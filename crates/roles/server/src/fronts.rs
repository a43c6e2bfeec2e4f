//! The fronts of a member, as a list: one port serves the etcd API and the admin API of the cluster,
//! another one the native protocol.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use synod_crypto::ClientAuth;
use synod_etcd::EtcdFront;
use synod_http::ClusterApi;
use synod_member::split_url;
use synod_operation::{Failure, FailureKind};
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer, ListenerTls};
use synod_task::Tasks;
use tokio::sync::watch;
use tokio_rustls::rustls::ServerConfig;

use crate::config::{self, ListenAddress, MemberConfig};
use crate::startup_gate::{EtcdPort, NativePort, StartupStage, StoreFronts};

/// Files and connections of other kinds: the store's own, those of its peers, of probes and of operators.
/// Where there are few, half are for clients.
const RESERVED_FILES: usize = 512;

/// Connections at ports for probes and metrics alone. They have their own places, so that a member full of
/// clients does not look dead.
const PROBES_MAX: usize = 256;

/// What is served. Ports are taken and probes answered from the start, clients as soon as the store works.
pub(crate) struct ServerFronts {
    tasks: Tasks,
    /// Says who answers.
    stage: watch::Sender<StartupStage>,
    /// By what names clients reach this machine.
    names: Arc<[String]>,
    metrics: ConnectionMetrics,
    clients: ConnectionLimit,
    tls: Option<ClientPortTls>,
}

/// How clients are shown in.
struct ClientPortTls {
    files: config::ClientTlsFiles,
    listeners: ListenerTls,
    /// What the files held when they were last read whole.
    loaded: watch::Sender<Arc<ServerConfig>>,
}

impl ServerFronts {
    /// Binds every address, reads the certificates, and answers probes below `tasks`. Clients may have as
    /// many connections as this process may open files, less those that it needs itself.
    pub(crate) async fn open(config: &MemberConfig, files_max: u64, tasks: &Tasks) -> Result<Self> {
        let tls = config.client_tls.clone().map(ClientPortTls::open).transpose()?;
        let listener_tls = tls.as_ref().map(|tls| &tls.listeners);
        let (stage, stages) = watch::channel(StartupStage::default());
        let port = |is_for_clients| EtcdPort {
            is_for_clients,
            stage: stages.clone(),
            tasks: tasks.clone(),
        };
        let (clients, probes) =
            (ConnectionLimit::new(clients_max(files_max)), ConnectionLimit::new(PROBES_MAX));
        let entries = [
            FrontServer::new(
                "etcd",
                bind(&config.listen_client, listener_tls).await?,
                &clients,
                port(true),
            ),
            FrontServer::new(
                "probes",
                bind(&config.listen_metrics, listener_tls).await?,
                &probes,
                port(false),
            ),
            FrontServer::new(
                "native",
                bind(&config.listen_native, listener_tls).await?,
                &clients,
                NativePort(stages),
            ),
        ];
        let metrics = ConnectionMetrics::default();
        entries.into_iter().for_each(|entry| entry.start(&metrics, tasks));
        let names = config.advertise_client.iter().filter_map(|url| host(url)).collect();
        Ok(Self { tasks: tasks.clone(), stage, names, metrics, clients, tls })
    }

    /// Lets operators ask how the member stands, which has no quorum yet: at its ports, and at `socket`.
    pub(crate) fn serve_diagnostics(&self, api: &ClusterApi, socket: &Path) -> Result<()> {
        let (listener, limit) =
            (FrontListener::unix(socket)?, ConnectionLimit::new(synod_http::CONNECTIONS_MAX));
        let entry = FrontServer::new("api", [listener], &limit, api.unix_front(&self.tasks));
        entry.start(&self.metrics, &self.tasks);
        self.stage.send_replace(StartupStage::Waiting(api.clone(), Arc::clone(&self.names)));
        Ok(())
    }

    /// Serves the native protocol from now on, whatever becomes of the other fronts.
    pub(crate) fn serve_native(
        &self,
        listeners: Vec<FrontListener>,
        front: synod_native::NativeFront,
    ) {
        FrontServer::new("signed", listeners, &self.clients, front)
            .start(&self.metrics, &self.tasks);
    }

    /// Serves clients.
    pub(crate) fn serve(
        &self,
        etcd: EtcdFront,
        api: &ClusterApi,
        native: synod_native::NativeFront,
    ) {
        if let Some(tls) = &self.tls {
            tls.listeners.replace(Arc::clone(&tls.loaded.borrow()));
        }
        let etcd = etcd.with_admin_api(api.service(&self.names));
        self.stage.send_replace(StartupStage::Serving(Arc::new(StoreFronts { etcd, native })));
    }

    /// Reads the certificates for clients again. They count from the next handshake on.
    pub(crate) fn reload(&self) -> Result<()> {
        let Some(tls) = &self.tls else { return Ok(()) };
        let config = read_tls(&tls.files)?;
        let is_serving = self.stage.borrow().is_serving();
        tls.listeners.replace(if is_serving { Arc::clone(&config) } else { prefer_http1(&config) });
        tls.loaded.send_replace(config);
        Ok(())
    }

    /// What the etcd front has to know of the others.
    pub(crate) fn etcd_options(
        &self,
        options: synod_etcd::EtcdFrontOptions,
    ) -> synod_etcd::EtcdFrontOptions {
        let (names, connections) = (self.names.to_vec(), self.metrics.clone());
        synod_etcd::EtcdFrontOptions { names, connections, ..options }
    }
}

fn clients_max(files_max: u64) -> usize {
    let files_max = usize::try_from(files_max).unwrap_or(usize::MAX);
    files_max.saturating_sub(RESERVED_FILES).max(files_max / 2)
}

fn host(url: &str) -> Option<String> {
    let (host, _, _) = split_url(url).ok()?;
    Some(if host.contains(':') { format!("[{host}]") } else { host.to_owned() })
}

pub(crate) async fn bind(
    addresses: &[ListenAddress],
    tls: Option<&ListenerTls>,
) -> Result<Vec<FrontListener>> {
    let mut bound = Vec::new();
    for ListenAddress { address, is_tls } in addresses {
        let listener = FrontListener::tcp(*address).await.map_err(|error| {
            let message = format!("{:#}; nothing was started", anyhow::Error::from(error));
            Failure::new(FailureKind::Conflict, message)
        })?;
        bound.push(match tls {
            Some(tls) if *is_tls => listener.with_tls(tls.clone()),
            _ => listener,
        });
    }
    Ok(bound)
}

impl ClientPortTls {
    fn open(files: config::ClientTlsFiles) -> Result<Self> {
        let config = read_tls(&files)?;
        Ok(Self {
            files,
            listeners: ListenerTls::new(prefer_http1(&config)),
            loaded: watch::Sender::new(config),
        })
    }
}

fn read_tls(files: &config::ClientTlsFiles) -> Result<Arc<ServerConfig>> {
    let read =
        |path: &Path| fs::read(path).with_context(|| format!("cannot read {}", path.display()));
    let authorities = files.client_ca.as_deref().map(read).transpose()?;
    let clients = authorities.as_deref().map_or(ClientAuth::Disabled, ClientAuth::Required);
    let protocols = ["h2", "http/1.1"];
    Ok(synod_crypto::server_config(&files.certificate, &files.key, clients, &protocols)?)
}

/// As long as only probes are answered, HTTP/1.1 is preferred: then clients of gRPC, which have no choice,
/// are told apart.
fn prefer_http1(config: &ServerConfig) -> Arc<ServerConfig> {
    let mut startup = config.clone();
    startup.alpn_protocols.reverse();
    Arc::new(startup)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_limit_reserves_file_descriptors() {
        for (files, clients) in [(256, 128), (1024, 512), (4096, 3584), (1 << 20, (1 << 20) - 512)]
        {
            assert_eq!(clients_max(files), clients, "{files}");
        }
    }
}

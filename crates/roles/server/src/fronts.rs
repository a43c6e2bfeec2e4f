//! A member's listeners. One port serves the etcd API and the cluster's admin API, and another the
//! native protocol.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use synod_crypto::ClientAuth;
use synod_etcd::{EtcdFront, ExtraMetrics};
use synod_http::ClusterApi;
use synod_member::split_url;
use synod_operation::{Failure, FailureKind};
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer, ListenerTls};
use synod_task::Tasks;
use tokio::sync::watch;
use tokio_rustls::rustls::ServerConfig;

use crate::config::{self, ListenAddress, MemberConfig};
use crate::startup_gate::{EtcdPort, NativePort, StartupStage, StoreFronts};

/// File descriptors reserved for the store, peers, probes and operators. Under a low limit, clients
/// still get half.
const RESERVED_FILES: usize = 512;

/// The connection limit of the probe and metrics ports. It is separate, so that a member at its
/// client limit does not look dead.
const PROBE_CONNECTIONS_MAX: usize = 256;

/// All listeners of a server. They are bound and serve probes from the start, and serve clients
/// once the store is ready.
pub(crate) struct ServerFronts {
    pub(crate) tasks: Tasks,
    /// Selects the handler for new connections.
    stage: watch::Sender<StartupStage>,
    /// The host names advertised to clients.
    pub(crate) host_names: Arc<[String]>,
    pub(crate) metrics: ConnectionMetrics,
    pub(crate) extra_metrics: ExtraMetrics,
    pub(crate) client_limit: ConnectionLimit,
    tls: Option<ClientPortTls>,
}

/// The TLS state of the client listeners.
struct ClientPortTls {
    files: config::ClientTlsFiles,
    listeners: ListenerTls,
    /// The last successfully loaded configuration.
    loaded: watch::Sender<Arc<ServerConfig>>,
}

impl ServerFronts {
    /// Binds every address, loads the certificates, and starts serving probes under `tasks`. The
    /// client connection limit is `files_max` minus a reserve.
    pub(crate) async fn open(config: &MemberConfig, files_max: u64, tasks: &Tasks) -> Result<Self> {
        let tls = config.client_tls.clone().map(ClientPortTls::open).transpose()?;
        let listener_tls = tls.as_ref().map(|tls| &tls.listeners);
        let (stage, stage_receiver) = watch::channel(StartupStage::default());
        let port = |is_for_clients| EtcdPort {
            is_for_clients,
            stage: stage_receiver.clone(),
            tasks: tasks.clone(),
        };
        let (client_limit, probe_limit) = (
            ConnectionLimit::new(clients_max(files_max)),
            ConnectionLimit::new(PROBE_CONNECTIONS_MAX),
        );
        let mut native = bind(&config.listen_native, listener_tls).await?;
        native.extend(config.native_socket.as_deref().map(FrontListener::unix).transpose()?);
        let servers = [
            FrontServer::new(
                "etcd",
                bind(&config.listen_client, listener_tls).await?,
                &client_limit,
                port(true),
            ),
            FrontServer::new(
                "probes",
                bind(&config.listen_metrics, listener_tls).await?,
                &probe_limit,
                port(false),
            ),
            FrontServer::new("native", native, &client_limit, NativePort(stage_receiver)),
        ];
        let metrics = ConnectionMetrics::default();
        servers.into_iter().for_each(|server| server.start(&metrics, tasks));
        let host_names = config.advertise_client.iter().filter_map(|url| host(url)).collect();
        let (tasks, extra_metrics) = (tasks.clone(), ExtraMetrics::default());
        Ok(Self { tasks, stage, host_names, metrics, extra_metrics, client_limit, tls })
    }

    /// Binds further listeners that share the client ports' certificates.
    pub(crate) async fn bind_for_clients(
        &self,
        addresses: &[ListenAddress],
    ) -> Result<Vec<FrontListener>> {
        bind(addresses, self.tls.as_ref().map(|tls| &tls.listeners)).await
    }

    /// Serves the admin API on `socket`, and its diagnostics on the client ports, while the member
    /// waits for a quorum.
    pub(crate) fn serve_diagnostics(&self, api: &ClusterApi, socket: &Path) -> Result<()> {
        let (listener, limit) =
            (FrontListener::unix(socket)?, ConnectionLimit::new(synod_http::CONNECTIONS_MAX));
        let server = FrontServer::new("api", [listener], &limit, api.unix_front(&self.tasks));
        server.start(&self.metrics, &self.tasks);
        self.stage.send_replace(StartupStage::WaitingForQuorum(
            api.clone(),
            Arc::clone(&self.host_names),
        ));
        Ok(())
    }

    /// Serves the native protocol on `listeners` at once, regardless of the startup stage.
    pub(crate) fn serve_native(
        &self,
        listeners: Vec<FrontListener>,
        front: synod_native::NativeFront,
    ) {
        FrontServer::new("signed", listeners, &self.client_limit, front)
            .start(&self.metrics, &self.tasks);
    }

    /// Starts serving clients.
    pub(crate) fn serve(
        &self,
        etcd: EtcdFront,
        api: &ClusterApi,
        native: synod_native::NativeFront,
    ) {
        if let Some(tls) = &self.tls {
            tls.listeners.replace(Arc::clone(&tls.loaded.borrow()));
        }
        let etcd = etcd.with_admin_api(api.service(&self.host_names));
        self.stage.send_replace(StartupStage::Serving(Arc::new(StoreFronts { etcd, native })));
    }

    /// Reloads the client listeners' certificates for new handshakes.
    pub(crate) fn reload(&self) -> Result<()> {
        let Some(tls) = &self.tls else { return Ok(()) };
        let config = read_tls(&tls.files)?;
        let is_serving = self.stage.borrow().is_serving();
        tls.listeners.replace(if is_serving { Arc::clone(&config) } else { prefer_http1(&config) });
        tls.loaded.send_replace(config);
        Ok(())
    }

    /// Adds the host names and the metrics to the etcd front's options.
    pub(crate) fn etcd_options(
        &self,
        options: synod_etcd::EtcdFrontOptions,
    ) -> synod_etcd::EtcdFrontOptions {
        let (names, connections) = (self.host_names.to_vec(), self.metrics.clone());
        let extra_metrics = self.extra_metrics.clone();
        synod_etcd::EtcdFrontOptions { host_names: names, connections, extra_metrics, ..options }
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
    let client_auth = authorities.as_deref().map_or(ClientAuth::Disabled, ClientAuth::Required);
    let protocols = ["h2", "http/1.1"];
    Ok(synod_crypto::server_config(&files.certificate, &files.key, client_auth, &protocols)?)
}

/// Returns `config` with HTTP/1.1 preferred, for use during startup. Only gRPC clients then
/// negotiate HTTP/2, which distinguishes them from probes.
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

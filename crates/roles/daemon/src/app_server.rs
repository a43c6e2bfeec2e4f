//! Serves the app API at `$SYNOD_URL`.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;

use anyhow::{Context, Result};
use synod_agent::TokenRegistry;
use synod_app::{AppFront, PodCallers};
use synod_datadir::DataDir;
use synod_proxy::DataPlaneView;
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_task::Tasks;
use tokio::runtime::{EnterGuard, Handle, Runtime};

/// High, because some apps keep one connection per thread.
const CONNECTIONS_MAX: usize = 4096;
/// One server may have the connections of all Pods.
const POD_CONNECTIONS_MAX: usize = 16_384;

/// Below the ephemeral range, so that no outgoing connection takes the port while the daemon is
/// down.
const PORTS: Range<u16> = 30_000..32_768;

/// The file in the data directory that stores the port.
const PORT_FILE: &str = "programs.port";

/// An empty file which indicates that the daemon accepts app tokens that expire. A daemon of
/// release 0.2.0, which may still run after an upgrade, does not create it.
const EXPIRING_TOKENS_FILE: &str = "programs.expiring-tokens";

fn saved_port(data_dir: &DataDir) -> Option<u16> {
    fs::read_to_string(data_dir.path().join(PORT_FILE)).ok()?.trim().parse().ok()
}

/// Returns the environment variables with which a command calls the app API as `app`. The token
/// expires when this process exits.
pub fn app_environment(data_dir: &DataDir, app: &str) -> Result<BTreeMap<String, String>> {
    let port = saved_port(data_dir).context("no daemon is serving the app API")?;
    let url = format!("http://{}:{port}", Ipv4Addr::LOCALHOST);
    let tokens =
        TokenRegistry::new(data_dir.path(), url).context("failed to load the token signing key")?;
    let accepts_expiring_tokens = data_dir.path().join(EXPIRING_TOKENS_FILE).exists();
    Ok(if accepts_expiring_tokens {
        tokens.app_variables(app)
    } else {
        tokens.legacy_app_variables(app)
    })
}

/// Binds the previous daemon's port, which running instances still use, unless the data plane has
/// kept the socket.
pub(crate) fn bind(data_dir: &DataDir, view: &DataPlaneView) -> Result<()> {
    if view.daemon_listener()?.is_some() {
        return Ok(());
    }
    let path = data_dir.path().join(PORT_FILE);
    let previous = saved_port(data_dir);
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let rebound = previous.and_then(|port| {
        bind(port)
            .inspect_err(|error| {
                tracing::error!(
                    %error, "running instances cannot reach $SYNOD_URL; restart them to give them \
                         the new address"
                );
            })
            .ok()
    });
    let bind_new = || {
        data_dir.candidate_ports(PORTS).map(bind).find_map(Result::ok).map_or_else(|| bind(0), Ok)
    };
    let socket =
        rebound.map_or_else(bind_new, Ok).context("failed to bind a port for the app API")?;
    let port = socket.local_addr()?.port();
    if previous != Some(port) {
        fs::write(&path, port.to_string())
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    view.set_daemon_listener(socket);
    Ok(())
}

/// The app API's listener and thread.
///
/// The dedicated thread keeps app traffic from delaying Synod's own work, and batches concurrent
/// requests to the store.
pub(crate) struct AppServer {
    listener: FrontListener,
    tokens: TokenRegistry,
    runtime: AppRuntime,
}

impl AppServer {
    pub(crate) fn listen(data_dir: &DataDir, view: &DataPlaneView) -> Result<Self> {
        let runtime = AppRuntime::start("synod-programs")?;
        let socket = view.daemon_listener()?.context("the app API's socket is not bound")?;
        let listener = {
            let _runtime_guard = runtime.enter();
            FrontListener::inherited(socket.into())?
        };
        let address = listener.address().context("a TCP listener has an address")?;
        let tokens = TokenRegistry::new(data_dir.path(), format!("http://{address}"))
            .context("failed to load the token signing key")?;
        let marker = data_dir.path().join(EXPIRING_TOKENS_FILE);
        fs::write(&marker, "").with_context(|| format!("cannot write {}", marker.display()))?;
        Ok(Self { listener, tokens, runtime })
    }

    /// Returns the issuer of the app API's tokens.
    pub(crate) fn tokens(&self) -> &TokenRegistry {
        &self.tokens
    }

    /// Enters the runtime, so that spawned tasks run on the app API's thread.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }

    /// Also serves `front` to the Pods that connect to `socket`.
    pub(crate) fn serve_pods(
        &mut self,
        front: AppFront,
        (socket, pods): (TcpListener, PodCallers),
        metrics: &ConnectionMetrics,
        tasks: &Tasks,
    ) -> Result<()> {
        let front = front.with_pods(pods);
        self.runtime.pod_front = Some(front.clone());
        let _runtime_guard = self.enter();
        let listener = FrontListener::inherited(socket.into())?;
        let limit = ConnectionLimit::new(POD_CONNECTIONS_MAX);
        FrontServer::new("pods", [listener], &limit, front).start(metrics, tasks);
        Ok(())
    }

    /// Serves `front` until the returned runtime is dropped or `tasks` is cancelled.
    pub(crate) fn serve(
        self,
        front: AppFront,
        metrics: &ConnectionMetrics,
        tasks: &Tasks,
    ) -> AppRuntime {
        let Self { listener, runtime, .. } = self;
        {
            let _runtime_guard = runtime.enter();
            let limit = ConnectionLimit::new(CONNECTIONS_MAX);
            FrontServer::new("programs", [listener], &limit, front).start(metrics, tasks);
        }
        runtime
    }
}

/// A runtime with one worker thread. Dropping it cancels its tasks.
pub(crate) struct AppRuntime {
    runtime: Option<Runtime>,
    pod_front: Option<AppFront>,
}

impl AppRuntime {
    pub(crate) fn start(name: &str) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name(name)
            .on_thread_start(synod_store::enable_batching)
            .on_thread_park(synod_store::flush_batch)
            .enable_all()
            .build();
        let runtime = runtime.with_context(|| format!("failed to start the thread {name}"))?;
        Ok(Self { runtime: Some(runtime), pod_front: None })
    }

    /// See [`AppFront::drain`]. Returns at once outside Kubernetes.
    pub(crate) async fn drain(&self) {
        if let Some(front) = &self.pod_front {
            front.drain().await;
        }
    }

    fn enter(&self) -> EnterGuard<'_> {
        self.handle().enter()
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.runtime.as_ref().expect("runtime is taken only on drop").handle()
    }
}

impl Drop for AppRuntime {
    fn drop(&mut self) {
        // The drop may happen in another runtime's task, which must not block.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

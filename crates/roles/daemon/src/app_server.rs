//! Where an app's programs ask Synod: `$SYNOD_URL`.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;

use anyhow::{Context, Result};
use synod_agent::TokenRegistry;
use synod_app::AppFront;
use synod_datadir::DataDir;
use synod_proxy::DataPlaneView;
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_task::Tasks;
use tokio::runtime::{EnterGuard, Runtime};

/// Connections that programs may have: some keep one for each of their threads.
const CONNECTIONS_MAX: usize = 4096;

/// Below those that the system gives to outgoing connections, which would take ours while no daemon runs.
const PORTS: Range<u16> = 30_000..32_768;

/// The file with the port, beside the store.
const PORT_FILE: &str = "programs.port";

/// An empty file that says that the daemon accepts app tokens that expire. A daemon of release 0.2.0, which may still
/// run after an upgrade, does not create it.
const EXPIRING_TOKENS: &str = "programs.expiring-tokens";

fn saved_port(data_dir: &DataDir) -> Option<u16> {
    fs::read_to_string(data_dir.path().join(PORT_FILE)).ok()?.trim().parse().ok()
}

/// What a command is told that asks as programs of an app do. The token expires when this process exits.
pub fn app_environment(data_dir: &DataDir, app: &str) -> Result<BTreeMap<String, String>> {
    let port = saved_port(data_dir).context("no daemon listens for programs")?;
    let url = format!("http://{}:{port}", Ipv4Addr::LOCALHOST);
    let tokens =
        TokenRegistry::new(data_dir.path(), url).context("the key of tokens is not usable")?;
    let is_current = data_dir.path().join(EXPIRING_TOKENS).exists();
    Ok(if is_current { tokens.app_variables(app) } else { tokens.legacy_app_variables(app) })
}

/// Listens where the last daemon did, which the instances that run were told. Its data plane has kept the socket;
/// without one the port is bound anew.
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
                    %error, "instances that run can't reach $SYNOD_URL; restart them, and they get another one"
                );
            })
            .ok()
    });
    let bind_new = || {
        data_dir.candidate_ports(PORTS).map(bind).find_map(Result::ok).map_or_else(|| bind(0), Ok)
    };
    let socket = rebound.map_or_else(bind_new, Ok).context("there is no port for programs")?;
    let port = socket.local_addr()?.port();
    if previous != Some(port) {
        fs::write(&path, port.to_string())
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    view.set_daemon_listener(socket);
    Ok(())
}

/// The listener and the thread for those who have a token.
///
/// However much they ask, it delays nothing of what Synod does for itself; and what they ask for at a time goes to the
/// store as one.
pub(crate) struct AppServer {
    listener: FrontListener,
    tokens: TokenRegistry,
    thread: AppRuntime,
}

impl AppServer {
    pub(crate) fn listen(data_dir: &DataDir, view: &DataPlaneView) -> Result<Self> {
        let thread = AppRuntime::start()?;
        let socket = view.daemon_listener()?.context("it was bound before")?;
        let listener = {
            let _runtime_guard = thread.enter();
            FrontListener::inherited(socket.into())?
        };
        let address = listener.address().context("a TCP listener has an address")?;
        let tokens = TokenRegistry::new(data_dir.path(), format!("http://{address}"))
            .context("the key of instances' tokens is not usable")?;
        let marker = data_dir.path().join(EXPIRING_TOKENS);
        fs::write(&marker, "").with_context(|| format!("cannot write {}", marker.display()))?;
        Ok(Self { listener, tokens, thread })
    }

    /// The tokens of those who ask.
    pub(crate) fn tokens(&self) -> &TokenRegistry {
        &self.tokens
    }

    /// Has what is begun meanwhile run on the thread.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.thread.enter()
    }

    /// Serves them by `front` for as long as the thread is kept, or until `tasks` are cancelled.
    pub(crate) fn serve(
        self,
        front: AppFront,
        metrics: &ConnectionMetrics,
        tasks: &Tasks,
    ) -> AppRuntime {
        let Self { listener, thread, .. } = self;
        {
            let _runtime_guard = thread.enter();
            let limit = ConnectionLimit::new(CONNECTIONS_MAX);
            FrontServer::new("programs", [listener], &limit, front).start(metrics, tasks);
        }
        thread
    }
}

/// A thread and its runtime. What runs there ends when this is dropped.
pub(crate) struct AppRuntime(Option<Runtime>);

impl AppRuntime {
    fn start() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("synod-programs")
            .on_thread_start(synod_store::enable_batching)
            .on_thread_park(synod_store::flush_batch)
            .enable_all()
            .build();
        Ok(Self(Some(runtime.context("the thread for programs could not start")?)))
    }

    fn enter(&self) -> EnterGuard<'_> {
        self.0.as_ref().expect("it is there until it is dropped").enter()
    }
}

impl Drop for AppRuntime {
    fn drop(&mut self) {
        // Another runtime's task may be what drops it, and must not wait.
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

//! The console's listeners, and its callbacks into crates that it cannot depend on.

use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result, anyhow};
use futures_util::future::join_all;
use synod_api::MemberStatus;
use synod_client::AdminClient;
use synod_console::{
    Console, ConsoleFront, DiagnoseFn, MemberReport, MemberReportsFn, WatchReport,
};
use synod_datadir::DataDir;
use synod_diagnose::stalled;
use synod_diagnose::why::{diagnose_all, diagnose_trace};
use synod_nodes::NodeRecord;
use synod_peers::Peers;
use synod_serve::{ConnectionLimit, FrontListener, FrontServer};
use synod_store::Cluster;
use synod_task::Tasks;
use tokio::time::timeout;

use crate::store_handle::StoreHandle;

/// Below the ports of services and the app API, and below the ephemeral range.
const PORTS: Range<u16> = 18_000..20_000;

/// A browser opens six connections, and a daemon has few users.
const CONNECTIONS_MAX: usize = 128;

const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(20);

/// A member that takes longer counts as unreachable.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

/// Binds the previous daemon's port if it is free, or else another. Returns the port too.
pub(crate) fn listen(console: &Console, data_dir: &DataDir) -> Result<(FrontServer, u16)> {
    let path = data_dir.path().join("console.port");
    let previous = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
    let mut ports = previous.into_iter().chain(data_dir.candidate_ports(PORTS));
    let bound = ports.find_map(|port| Some((port, bind(port).ok()?)));
    let (port, listeners) = bound.with_context(|| format!("no port of {PORTS:?} is free"))?;
    if previous != Some(port) {
        fs::write(&path, port.to_string())
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok((front_server(listeners, console.front()), port))
}

/// Binds a free port for a console that runs without a daemon.
pub fn listen_anywhere(front: ConsoleFront) -> Result<(FrontServer, u16)> {
    let bound = PORTS.into_iter().find_map(|port| Some((port, bind(port).ok()?)));
    let (port, listeners) = bound.with_context(|| format!("no port of {PORTS:?} is free"))?;
    Ok((front_server(listeners, front), port))
}

fn front_server(listeners: Vec<FrontListener>, front: ConsoleFront) -> FrontServer {
    FrontServer::new("console", listeners, &ConnectionLimit::new(CONNECTIONS_MAX), front)
}

/// Binds both loopback addresses. Browsers try `::1` first for `*.localhost`, so another program
/// listening there would receive their cookies.
fn bind(port: u16) -> io::Result<Vec<FrontListener>> {
    let mut sockets = vec![TcpListener::bind((Ipv4Addr::LOCALHOST, port))?];
    match TcpListener::bind((Ipv6Addr::LOCALHOST, port)) {
        Ok(socket) => sockets.push(socket),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
        // This machine has no IPv6.
        Err(_) => {}
    }
    sockets.into_iter().map(|socket| FrontListener::inherited(socket.into())).collect()
}

/// Returns a callback that runs `synod why` against this daemon.
pub(crate) fn diagnosis_callback(data_dir: &DataDir, tasks: Tasks) -> DiagnoseFn {
    let (client, reader) = (AdminClient::new(&data_dir.socket()), data_dir.log_reader(|_| {}));
    let data_dir = data_dir.clone();
    Arc::new(move |trace| {
        let data_dir = data_dir.clone();
        let (client, reader, tasks) = (client.clone(), reader.clone(), tasks.clone());
        let find = async move {
            match trace {
                Some(trace) => diagnose_trace(&client, &reader, &trace.to_string()).await,
                None => {
                    let found = diagnose_all(&client, &reader, &client.apps(None).await?).await?;
                    Ok(stalled::disk::full(&data_dir).into_iter().chain(found).collect())
                }
            }
        };
        let find = async move {
            tokio::select! {
                found = timeout(DIAGNOSIS_TIMEOUT, find) => found.context("the diagnosis timed out")?,
                () = tasks.cancelled() => Err(anyhow!("the daemon is shutting down")),
            }
        };
        // The diagnosis reads files, so it runs on a blocking thread.
        let runtime = tokio::runtime::Handle::current();
        let found = tokio::task::spawn_blocking(move || runtime.block_on(find));
        Box::pin(async {
            found.await.map_err(anyhow::Error::from).flatten().map_err(|error| format!("{error:#}"))
        })
    })
}

/// Returns a callback that queries each local member process or, if there are none, the member that
/// the daemon uses. A server also queries the other servers.
pub(crate) fn members_callback(store_handle: &StoreHandle) -> MemberReportsFn {
    let (cluster, sockets) = (Arc::clone(&store_handle.cluster), store_handle.sockets());
    let peers = store_handle.peers.clone();
    Arc::new(move || {
        let (cluster, sockets, peers) = (Arc::clone(&cluster), sockets.clone(), peers.clone());
        Box::pin(async move {
            let mut reports = match sockets.is_empty() {
                true => vec![timeout(MEMBER_TIMEOUT, query_cluster(&*cluster)).await],
                false => {
                    join_all(
                        sockets
                            .into_iter()
                            .map(|socket| timeout(MEMBER_TIMEOUT, query_process(socket))),
                    )
                    .await
                }
            };
            if let Some(peers) = &peers {
                let mut others = peers.directory().servers();
                others.retain(|server| server.name != peers.name());
                let query = |server| timeout(MEMBER_TIMEOUT, query_server(peers, server));
                reports.extend(join_all(others.into_iter().map(query)).await);
            }
            reports.into_iter().flatten().flatten().collect()
        })
    })
}

async fn query_cluster(cluster: &dyn Cluster) -> Option<MemberReport> {
    let status = cluster.status().await.ok()?;
    Some(MemberReport {
        id: status.id.to_string(),
        leader: status.leader.map(|leader| leader.to_string()),
        term: status.term.get(),
        committed: status.committed.get(),
        applied: status.applied.get(),
        watched: cluster
            .watched_ranges()
            .map(|all| all.into_iter().map(|range| to_console_range(range.into())).collect()),
    })
}

async fn query_server(peers: &Peers, server: NodeRecord) -> Option<MemberReport> {
    let (_, MemberStatus { id, leader, term, committed, applied, .. }) =
        peers.fan_out(&[server], "/v1/status").await.responses.pop_first()?;
    Some(MemberReport { id, leader, term, committed, applied, watched: None })
}

async fn query_process(socket: PathBuf) -> Option<MemberReport> {
    let client = AdminClient::for_cluster(&socket);
    let MemberStatus { id, leader, term, committed, applied, .. } =
        client.show_status().await.ok()?;
    let watchers = client.list_watchers().await.unwrap_or_default();
    let watched = watchers.watched.map(|all| all.into_iter().map(to_console_range).collect());
    Some(MemberReport { id, leader, term, committed, applied, watched })
}

fn to_console_range(
    synod_api::WatchedRange { keyspace, keys, watchers, slow }: synod_api::WatchedRange,
) -> WatchReport {
    WatchReport { keyspace, keys, watchers, slow }
}

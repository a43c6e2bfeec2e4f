//! The plain-text commands that monitoring sends to the client port. Their responses have
//! ZooKeeper's layout, because scripts and exporters parse it.

use synod_keyspace::TREE_FEATURE_LEVEL;
use synod_store::{Cluster, Consistency, MemberId};
use synod_zookeeper::{ConnectionStats, SESSION_TIMEOUTS_MS, ServerStats, TrafficStats};

use crate::shared_server::SharedServer;

/// Tools read the protocol's version from the start, and expect ZooKeeper's suffix after it.
const VERSION: &str =
    concat!("3.9.6-synod-", env!("CARGO_PKG_VERSION"), ", built on 1970-01-01 00:00 UTC");

const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// A member that can serve clients.
struct ServingMember {
    id: MemberId,
    /// `standalone`, `leader`, `follower` or `observer`.
    mode: &'static str,
    /// Known only on a leader that runs in this process.
    connected_followers: Option<usize>,
}

pub(crate) async fn respond(word: &str, server: &SharedServer, cluster: &dyn Cluster) -> String {
    let stats = || server.with(|server, _| server.stats());
    match (word, serving_member(cluster).await) {
        ("ruok", _) => "imok".to_owned(),
        ("envi", _) => format!("Environment:\nzookeeper.version={VERSION}\n"),
        ("isro", member) => if member.is_some() { "rw" } else { "null" }.to_owned(),
        ("conf" | "cons" | "mntr" | "srvr" | "stat" | "wchs", None) => NOT_SERVING.to_owned(),
        ("conf", Some(member)) => configuration(member.id, server.address_limit.max),
        ("cons", _) => connections(&stats(), true),
        ("mntr", Some(member)) => monitoring(&stats(), &member, server.uptime().as_millis()),
        ("srvr", Some(member)) => summary(&stats(), member.mode, ""),
        ("stat", Some(member)) => {
            let stats = stats();
            summary(&stats, member.mode, &format!("Clients:\n{}", connections(&stats, false)))
        }
        ("wchs", _) => {
            let ServerStats { watching_connections, watched_paths, watches, .. } = stats();
            format!(
                "{watching_connections} connections watching {watched_paths} paths\n\
                 Total watches:{watches}\n"
            )
        }
        _ => format!("{word} is not executed because it is not in the whitelist.\n"),
    }
}

async fn serving_member(cluster: &dyn Cluster) -> Option<ServingMember> {
    let status = cluster.status().await.ok().filter(|it| it.feature_level >= TREE_FEATURE_LEVEL)?;
    let members = cluster.members(Consistency::Serializable).await.ok()?;
    let mode = match status.leader? == status.id {
        true if members.len() == 1 => "standalone",
        true => "leader",
        false if status.is_learner => "observer",
        false => "follower",
    };
    let is_voter = |id| members.iter().any(|member| member.id == id && !member.is_learner);
    let connected_followers = cluster.metrics().filter(|_| mode == "leader").map(|metrics| {
        metrics.peers.iter().filter(|peer| peer.is_connected && is_voter(peer.member)).count()
    });
    Some(ServingMember { id: status.id, mode, connected_followers })
}

fn configuration(id: MemberId, max_connections: u32) -> String {
    let (min, max) = (SESSION_TIMEOUTS_MS.start(), SESSION_TIMEOUTS_MS.end());
    format!(
        "tickTime={}\nmaxClientCnxns={max_connections}\nminSessionTimeout={min}\n\
         maxSessionTimeout={max}\nserverId={}\n",
        min / 2,
        id.get() >> 1,
    )
}

fn summary(stats: &ServerStats, mode: &str, clients: &str) -> String {
    let (min, average, max) = latency_ms(&stats.traffic);
    format!(
        "Zookeeper version: {VERSION}\n{clients}Latency min/avg/max: {min}/{average:.4}/{max}\n\
         Received: {}\nSent: {}\nConnections: {}\nOutstanding: {}\nZxid: {:#x}\nMode: {mode}\n\
         Node count: {}\n",
        stats.traffic.received,
        stats.traffic.sent(),
        stats.connections.len(),
        stats.outstanding(),
        stats.zxid.get(),
        stats.nodes,
    )
}

fn connections(stats: &ServerStats, has_sessions: bool) -> String {
    let line = |ConnectionStats { address, session, outstanding, traffic }: &ConnectionStats| {
        let (received, sent) = (traffic.received, traffic.sent());
        let session = session.filter(|_| has_sessions).map_or_else(String::new, |(id, timeout)| {
            let (min, average, max) = latency_ms(traffic);
            let (id, timeout) = (id.get(), timeout.as_millis());
            // Parsers need the fields about the last request, which Synod does not track.
            format!(
                ",sid={id:#x},lop=NA,est=0,to={timeout},lcxid=0x0,lzxid=0x0,lresp=0,llat=0,\
                 minlat={min},avglat={average:.0},maxlat={max}"
            )
        });
        format!(" /{address}[1](queued={outstanding},recved={received},sent={sent}{session})\n")
    };
    stats.connections.iter().map(line).chain(["\n".to_owned()]).collect()
}

fn monitoring(stats: &ServerStats, member: &ServingMember, uptime_ms: u128) -> String {
    let (min, average, max) = latency_ms(&stats.traffic);
    let rows: [(&str, &dyn std::fmt::Display); 15] = [
        ("version", &VERSION),
        ("server_state", &member.mode),
        ("avg_latency", &format!("{average:.4}")),
        ("max_latency", &max),
        ("min_latency", &min),
        ("packets_received", &stats.traffic.received),
        ("packets_sent", &stats.traffic.sent()),
        ("num_alive_connections", &stats.connections.len()),
        ("outstanding_requests", &stats.outstanding()),
        ("znode_count", &stats.nodes),
        ("watch_count", &stats.watches),
        ("ephemerals_count", &stats.ephemerals),
        ("approximate_data_size", &stats.data_bytes),
        ("global_sessions", &stats.sessions),
        ("uptime", &uptime_ms),
    ];
    let followers = member.connected_followers.map(|it| format!("zk_synced_followers\t{it}\n"));
    rows.iter().map(|(name, value)| format!("zk_{name}\t{value}\n")).chain(followers).collect()
}

fn latency_ms(traffic: &TrafficStats) -> (u128, f64, u128) {
    let average = traffic.latency_total.as_secs_f64() * 1000.0 / traffic.responses.max(1) as f64;
    (traffic.latency_min.as_millis(), average, traffic.latency_max.as_millis())
}

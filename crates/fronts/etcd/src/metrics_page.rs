//! Renders `/metrics` for Prometheus, with etcd's metric names.

use synod_serve::{Labels, MetricsPage};
use synod_store::{DurationHistogram, MemberMetrics, PeerTraffic};
use tonic::Code;

use crate::Error;
use crate::call::CallContext;
use crate::error::code_name;
use crate::metrics::{CODE_COUNT, GrpcMetrics};

pub(crate) async fn render(ctx: &CallContext) -> Result<String, Error> {
    let status = ctx.cluster.status().await?;
    let stats = ctx.store.stats(ctx.keyspace).await?;
    let (counts, status_cache) = (ctx.hub.count(), &ctx.status_cache);
    let size = stats.live_bytes + stats.history_bytes;
    let mut page = MetricsPage::default();
    let has_leader = u64::from(status.leader.is_some());

    page.gauge("etcd_server_has_leader", "Whether a leader is known.", has_leader);
    let is_leader = u64::from(status.leader == Some(status.id));
    page.gauge("etcd_server_is_leader", "Whether this member is the leader.", is_leader);
    let is_learner = u64::from(status.is_learner);
    page.gauge("etcd_server_is_learner", "Whether this member is a learner.", is_learner);
    let changes = status_cache.leader_changes();
    page.counter("etcd_server_leader_changes_seen_total", "New leaders seen.", changes);
    let (committed, applied) = (status.committed.get(), status.applied.get());
    page.gauge("etcd_server_proposals_committed_total", "The last committed entry.", committed);
    page.gauge("etcd_server_proposals_applied_total", "The last applied entry.", applied);
    let pending = committed.saturating_sub(applied);
    page.gauge("etcd_server_proposals_pending", "Entries committed, not applied yet.", pending);
    let failed = ctx.metrics.failed_proposals();
    page.counter(
        "etcd_server_proposals_failed_total",
        "Writes that did not reach a quorum.",
        failed,
    );
    let quota = stats.quota_bytes;
    page.gauge("etcd_server_quota_backend_bytes", "Storage quota in bytes.", quota);
    page.family("etcd_server_id", "gauge", "The id of this member.");
    page.value("etcd_server_id", &[("server_id", &format!("{:x}", status.id.get()))], 1);
    page.family("etcd_server_version", "gauge", "The version reported to clients.");
    page.value("etcd_server_version", &[("server_version", &ctx.options.version)], 1);
    page.family("etcd_cluster_version", "gauge", "The version that all members have.");
    // Omit the patch version, as etcd's alert rules expect.
    let cluster_version = ctx.options.cluster_version();
    let cluster_version = cluster_version.strip_suffix(".0").unwrap_or(&cluster_version);
    page.value("etcd_cluster_version", &[("cluster_version", cluster_version)], 1);

    page.gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the data in bytes.", size);
    page.gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Bytes in use, always equal to the total size.",
        size,
    );
    for (method, name, help) in [
        ("DeleteRange", "etcd_mvcc_delete_total", "Deletions served."),
        ("Put", "etcd_mvcc_put_total", "Puts served."),
        ("Range", "etcd_mvcc_range_total", "Ranges served."),
        ("Txn", "etcd_mvcc_txn_total", "Transactions served."),
    ] {
        page.counter(name, help, ctx.metrics.success_count("etcdserverpb.KV", method));
    }
    page.gauge("etcd_debugging_mvcc_keys_total", "Keys.", stats.keys);
    let (revision, compaction) = (stats.revision.get(), stats.compaction.get());
    page.gauge("etcd_debugging_mvcc_current_revision", "The newest revision.", revision);
    page.gauge("etcd_debugging_mvcc_compact_revision", "The last compaction.", compaction);
    page.gauge("etcd_debugging_mvcc_watcher_total", "Watchers.", counts.watchers);
    page.gauge("etcd_debugging_mvcc_slow_watcher_total", "Watchers that lag.", counts.lagging);

    if let Some(member_metrics) = ctx.cluster.metrics() {
        render_disk_and_peers(&mut page, &member_metrics);
    }
    page.process();
    let GrpcMetrics { received, sent, .. } = &ctx.metrics;
    let name = "etcd_network_client_grpc_received_bytes_total";
    page.counter(name, "Bytes received from gRPC clients.", received.bytes());
    let name = "etcd_network_client_grpc_sent_bytes_total";
    page.counter(name, "Bytes sent to gRPC clients.", sent.bytes());
    render_calls(&mut page, &ctx.metrics);
    ctx.options.extra_metrics.write(&mut page);
    page.connections(&ctx.options.connections.snapshot());
    Ok(page.into_text())
}

fn render_calls(page: &mut MetricsPage, metrics: &GrpcMetrics) {
    let mut calls: Vec<_> = metrics.calls.iter().collect();
    calls.sort_unstable_by_key(|(name, _)| **name);
    let calls = calls.into_iter().map(|((service, method), calls)| {
        let labels =
            [("grpc_method", *method), ("grpc_service", *service), ("grpc_type", calls.kind)];
        (labels, calls)
    });
    page.family("grpc_server_started_total", "counter", "Calls started.");
    for (labels, calls) in calls.clone() {
        page.value("grpc_server_started_total", &labels, calls.started());
    }
    page.family("grpc_server_handled_total", "counter", "Calls finished, by code.");
    for ([method, service, kind], calls) in calls.clone() {
        for code in (0..).map(Code::from).take(CODE_COUNT) {
            let count = calls.handled(code);
            if count > 0 || code == Code::Ok {
                let labels = [("grpc_code", code_name(code)), method, service, kind];
                page.value("grpc_server_handled_total", &labels, count);
            }
        }
    }
    let name = "grpc_server_handling_seconds";
    page.family(name, "histogram", "Latency of unary calls.");
    for (labels, calls) in calls {
        if let Some(latency) = calls.durations().filter(|_| calls.started() > 0) {
            render_histogram(page, name, &labels, &latency);
        }
    }
}

fn render_disk_and_peers(page: &mut MetricsPage, member_metrics: &MemberMetrics) {
    let syncs = "etcd_disk_wal_fsync_duration_seconds";
    page.family(syncs, "histogram", "Latency of log syncs.");
    render_histogram(page, syncs, &[], &member_metrics.log_syncs);
    let peers = |field: fn(&PeerTraffic) -> u64| {
        let iter = member_metrics.peers.iter();
        iter.map(move |peer| (format!("{:x}", peer.member.get()), field(peer)))
    };
    for (name, help, values) in [
        (
            "etcd_network_peer_sent_bytes_total",
            "Bytes sent to the peer.",
            peers(|peer| peer.sent_bytes),
        ),
        ("etcd_network_peer_sent_failures_total", "Messages dropped.", peers(|peer| peer.dropped)),
    ] {
        page.family(name, "counter", help);
        values.for_each(|(to, value)| page.value(name, &[("To", &to)], value));
    }
}

fn render_histogram(
    page: &mut MetricsPage,
    name: &str,
    labels: Labels<'_>,
    durations: &DurationHistogram,
) {
    let bounds = DurationHistogram::BOUNDS.map(|bound| bound.as_secs_f64());
    page.histogram(name, labels, bounds, &durations.counts, durations.sum.as_secs_f64());
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;
    use crate::routes::CALLS;

    #[test]
    fn counts_failed_proposals() {
        let metrics = GrpcMetrics::new(CALLS);
        for (method, status) in [
            ("Put", Status::unavailable("")),
            ("Put", Status::invalid_argument("")),
            ("Range", Status::unavailable("")),
        ] {
            let _ = metrics.start("etcdserverpb.KV", method).track(status.into_http());
        }
        assert_eq!(metrics.failed_proposals(), 1);
        drop(metrics.start("etcdserverpb.KV", "Txn"));
        assert_eq!(metrics.failed_proposals(), 2, "a cancelled write counts as failed");
    }
}

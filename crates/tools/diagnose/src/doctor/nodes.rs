//! Checks a cluster's nodes: their leases, the ports between them, clocks, versions and disks.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_api::{NodeCheckParams, NodeChecks};
use synod_client::AdminClient;
use tokio::time::timeout;

use super::DoctorFinding;
use super::cluster::NO_QUORUM_REMEDY;
use crate::disks;

pub const NO_SERVERS_REMEDY: &str = "Start the missing servers. If they are permanently lost, run \
     `synod snapshot save --with-key FILE` on a survivor, and restore the cluster from that file";

const CLOCK_OFFSET_MS_MAX: u64 = 500;
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

pub async fn check(client: &AdminClient) -> Vec<DoctorFinding> {
    let (checks, list) = tokio::join!(
        client.check_nodes(&NodeCheckParams { ports: true }),
        timeout(STORE_TIMEOUT, client.list_nodes())
    );
    // The list needs a quorum, whose loss another check reports.
    let nodes = list.into_iter().flatten().flat_map(|list| list.nodes);
    let lost: Vec<_> = nodes.filter(|node| !node.live).map(|node| node.record.name).collect();
    let checks = match checks {
        Ok(checks) => checks,
        Err(error) => return vec![DoctorFinding::bad("nodes", format!("{error:#}"))],
    };
    let versions = vec![versions(&checks)];
    [presence(&checks, &lost), ports(&checks), clocks(&checks), versions, space(&checks)].concat()
}

/// Replaces the commands for standalone members in a finding about the servers' store.
pub fn adapt_remedy(finding: &mut DoctorFinding) {
    for (standalone, for_servers) in [
        (NO_QUORUM_REMEDY, NO_SERVERS_REMEDY),
        (
            "`synod server --force-new-cluster` recovers up to that entry",
            "restore a backup of the cluster",
        ),
        ("`synod server --join ADDRESS`", "`synod cluster token --server`"),
        ("`synod server --join`", "`synod cluster token --server`"),
        ("`synod member remove", "`synod node remove"),
        (
            " on another member; otherwise check its --listen-peer and the firewall",
            "; otherwise check that its peer port is open",
        ),
    ] {
        finding.detail = finding.detail.replace(standalone, for_servers);
    }
    // A node's address is fixed when it joins.
    if let Some((before, rest)) = finding.detail.split_once("run `synod member update ")
        && let Some((node, after)) = rest.split_once(" URL`")
    {
        finding.detail = format!(
            "{before}restore its address, or run `synod node remove {node}`, then `synod cluster \
             leave` and `synod join` on that machine{after}"
        );
    }
}

fn presence(checks: &NodeChecks, lost: &[String]) -> Vec<DoctorFinding> {
    let missing = checks.missing.values().map(|message| {
        format!("{message}; check that its daemon runs and that its API port is open")
    });
    let expired = lost.iter().filter(|node| checks.nodes.contains_key(*node)).map(|node| {
        format!("node {node} responds, but does not renew its lease; see its daemon.log")
    });
    let problems = missing.chain(expired).map(|detail| DoctorFinding::bad("nodes", detail));
    or_good(problems, "nodes", &format!("{0} of {0} respond", checks.nodes.len()))
}

fn ports(checks: &NodeChecks) -> Vec<DoctorFinding> {
    let mut sources = BTreeMap::<_, Vec<&str>>::new();
    for (from, facts) in &checks.nodes {
        // A node that is down has its own finding.
        for port in facts.blocked_ports.iter().filter(|it| !checks.missing.contains_key(&it.node)) {
            let key = (&port.node, &port.purpose, &port.address, &port.error);
            sources.entry(key).or_default().push(from);
        }
    }
    let problems = sources.into_iter().map(|((node, purpose, address, error), from)| {
        let detail = format!(
            "{} cannot connect to the {purpose} port of {node} at {address} ({error}); allow it in \
             the firewall",
            from.join(", ")
        );
        DoctorFinding::bad("node ports", detail)
    });
    or_good(problems, "node ports", "the nodes that respond reach each other")
}

fn clocks(checks: &NodeChecks) -> Vec<DoctorFinding> {
    let problems = checks.nodes.iter().filter_map(|(node, facts)| {
        let offset_ms = facts.clock_offset_ms.unsigned_abs();
        let direction = if facts.clock_offset_ms > 0 { "ahead of" } else { "behind" };
        let detail = format!(
            "{node} is {offset_ms} ms {direction} this server, so logs and spans appear out of \
             order; enable NTP on both"
        );
        (offset_ms > CLOCK_OFFSET_MS_MAX).then(|| DoctorFinding::warning("node clocks", detail))
    });
    or_good(problems, "node clocks", &format!("within {CLOCK_OFFSET_MS_MAX} ms of this server"))
}

fn versions(checks: &NodeChecks) -> DoctorFinding {
    let mut nodes = BTreeMap::<&str, Vec<&str>>::new();
    for (node, facts) in &checks.nodes {
        nodes.entry(&facts.version).or_default().push(node);
    }
    if let [version] = Vec::from_iter(nodes.keys())[..] {
        return DoctorFinding::good("node versions", format!("all run {version}"));
    }
    let groups = nodes.iter().map(|(version, nodes)| format!("{version} on {}", nodes.join(", ")));
    let detail = format!(
        "{}; install one release everywhere, and run `synod daemon restart` on one node at a time",
        Vec::from_iter(groups).join("; ")
    );
    DoctorFinding::warning("node versions", detail)
}

fn space(checks: &NodeChecks) -> Vec<DoctorFinding> {
    let problems = disks::of_nodes(checks).into_iter().filter(disks::is_nearly_full).map(|disk| {
        let detail =
            format!("{} has {} MiB free of {}", disk.path, disk.free >> 20, disk.size >> 20);
        DoctorFinding::warning("node disks", detail)
    });
    or_good(problems, "node disks", "no data directory is nearly full")
}

fn or_good(
    problems: impl Iterator<Item = DoctorFinding>,
    check: &'static str,
    detail: &str,
) -> Vec<DoctorFinding> {
    let problems: Vec<_> = problems.collect();
    if problems.is_empty() { vec![DoctorFinding::good(check, detail)] } else { problems }
}

#[cfg(test)]
mod tests {
    use synod_api::{BlockedPort, NodeFacts};

    use super::*;
    use crate::doctor::cluster::tests::moved_member_findings;

    #[test]
    fn moved_server_is_told_to_join_again() {
        for mut finding in moved_member_findings() {
            assert!(finding.detail.contains("`synod member update n3 URL`"), "{finding:?}");
            adapt_remedy(&mut finding);
            let detail = finding.detail;
            assert!(detail.contains("`synod node remove n3`, then"), "{detail}");
            assert!(!detail.contains("member") && !detail.contains("--listen-peer"), "{detail}");
        }
    }

    #[test]
    fn findings_name_the_nodes() {
        let blocked = |node: &str| BlockedPort {
            node: node.into(),
            purpose: "tunnel".into(),
            address: format!("{node}:7980"),
            error: "timed out".into(),
        };
        let facts = |version: &str, clock_offset_ms| NodeFacts {
            version: version.into(),
            clock_offset_ms,
            blocked_ports: vec![blocked("c"), blocked("down")],
            ..NodeFacts::default()
        };
        let checks = NodeChecks {
            nodes: [("a".into(), facts("1", 500)), ("b".into(), facts("2", -501))].into(),
            missing: [("down".into(), "node down did not respond".into())].into(),
        };
        for (findings, expected) in [
            (presence(&checks, &["down".into()]), "node down did not respond;"),
            (ports(&checks), "a, b cannot connect to the tunnel port of c at c:7980"),
            (clocks(&checks), "b is 501 ms behind"),
            (vec![versions(&checks)], "1 on a; 2 on b;"),
        ] {
            assert!(
                findings.len() == 1 && findings[0].detail.starts_with(expected),
                "{findings:?}"
            );
        }
    }
}

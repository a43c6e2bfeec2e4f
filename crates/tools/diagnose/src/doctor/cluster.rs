//! Checks of a running cluster, through one of its members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::select_ok;
use synod_client::{AdminClient, MemberCandidate};
use synod_member::split_url;
use synod_operation::{Failure, FailureKind};
use tokio::time::timeout;

use super::poll::{self, MemberPollOutcome, PolledMember, responses};
use super::{CheckState, DoctorFinding, maintenance};

/// The maximum skew between members. Clocks matter for comparing logs and validating certificates;
/// the protocol needs none.
const CLOCK_OFFSET_MAX_MS: u64 = 500;

/// The lag in entries beyond which a member is reported.
const LAG_MAX: u64 = 10_000;

/// These limit how long [`describe_lost_quorum`] delays the error of a failed command.
const FIRST_STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_TIMEOUT: Duration = Duration::from_secs(6);

pub const NO_QUORUM_REMEDY: &str = "Start the missing members. If they have moved, see `synod member readdress --help`; if they \
     are permanently lost, `synod server --force-new-cluster` starts a new cluster from one \
     survivor";

/// Checks the cluster of the member behind `client`. `client_at` creates a client for the URL of another member.
pub async fn check(
    client: &AdminClient,
    client_at: &dyn Fn(&str) -> Result<AdminClient>,
) -> Result<Vec<DoctorFinding>> {
    let first = poll::fetch_status(client).await?;
    if first.status.is_pbft() {
        return Err(pbft_error().into());
    }
    let cluster = poll::poll_members(client_at, client, &first).await?;
    let checks = [
        check_quorum,
        check_leader,
        check_versions,
        check_clocks,
        check_states,
        check_size,
        check_hosts,
    ];
    let mut findings: Vec<DoctorFinding> = checks.iter().map(|check| check(&cluster)).collect();
    findings.extend(maintenance::check(&cluster));
    Ok(findings)
}

/// Counts the voters that respond, through the fastest of `candidates`. Returns `None` if they are
/// a quorum, or if that is unknown.
pub async fn describe_lost_quorum(
    candidates: &[MemberCandidate],
    client_at: &dyn Fn(&str) -> Result<AdminClient>,
) -> Option<String> {
    if candidates.is_empty() {
        return None;
    }
    let probes = select_ok(candidates.iter().map(|candidate| Box::pin(probe(candidate))));
    let ((client, first), _) = timeout(FIRST_STATUS_TIMEOUT, probes).await.ok()?.ok()?;
    if first.status.is_pbft() || first.status.leader.is_some() {
        return None;
    }
    let cluster = timeout(POLL_TIMEOUT, poll::poll_members(client_at, client, &first)).await;
    let finding = check_quorum(&cluster.ok()?.ok()?);
    (finding.state == CheckState::Bad).then(|| format!("no quorum: {}", finding.detail))
}

async fn probe(candidate: &MemberCandidate) -> Result<(&AdminClient, poll::StatusSample)> {
    let sample = poll::fetch_status(&candidate.client).await?;
    let is_expected = candidate.cluster.is_none_or(|id| id.to_string() == sample.status.cluster_id);
    ensure!(is_expected, "the address now belongs to another cluster");
    Ok((&candidate.client, sample))
}

/// Returns the error for a member that runs PBFT, which [`check`] cannot judge.
pub fn pbft_error() -> Failure {
    let message = "this member runs PBFT, so its own report cannot be trusted; `synod doctor --roster \
         FILE` checks all members";
    Failure::new(FailureKind::Usage, message)
}

/// Returns the names of the members whose outcome satisfies `predicate`.
fn names_where(
    cluster: &[PolledMember],
    predicate: impl Fn(&MemberPollOutcome) -> bool,
) -> Vec<&str> {
    cluster.iter().filter(|polled| predicate(&polled.outcome)).map(PolledMember::name).collect()
}

fn voters(cluster: &[PolledMember]) -> impl Iterator<Item = &PolledMember> {
    cluster.iter().filter(|polled| !polled.member.is_learner)
}

/// Checks the quorum. A member that this command cannot access still counts toward it.
fn check_quorum(cluster: &[PolledMember]) -> DoctorFinding {
    let count = |predicate: fn(&MemberPollOutcome) -> bool| {
        voters(cluster).filter(|polled| predicate(&polled.outcome)).count()
    };
    let responding_count = count(|outcome| {
        matches!(outcome, MemberPollOutcome::Responded(_) | MemberPollOutcome::Connected)
    });
    let (voters, inaccessible) =
        (count(|_| true), count(|outcome| matches!(outcome, MemberPollOutcome::Inaccessible(_))));
    let needed = voters / 2 + 1;
    let mut summary = format!("{responding_count} of {voters} voters respond, quorum is {needed}");
    let has_quorum = responding_count + inaccessible >= needed;
    let mut all_reachable = true;
    for polled in cluster {
        if let MemberPollOutcome::Inaccessible(reason) = &polled.outcome {
            summary += &format!("; this command cannot query {}: {reason}", polled.name());
            all_reachable = false;
        }
    }
    if !all_reachable {
        summary += ". Query a member instead, with `synod doctor --endpoint URL`";
    }
    let mut unresponsive = Vec::new();
    for polled in
        cluster.iter().filter(|polled| matches!(polled.outcome, MemberPollOutcome::NoResponse))
    {
        match stop_reason(cluster, polled) {
            Some(reason) => summary += &format!("; {} {reason}", polled.name()),
            None => unresponsive.push(polled),
        }
        all_reachable = false;
    }
    if let Some(first) = unresponsive.first() {
        let names = unresponsive.iter().map(|polled| polled.name()).collect::<Vec<_>>().join(", ");
        summary +=
            &format!("; no response from {names}. {}", remedy(first.name_or_id(), has_quorum));
    }
    match (has_quorum, all_reachable) {
        (true, true) => DoctorFinding::good("quorum", summary),
        (true, false) => DoctorFinding::warning("quorum", summary),
        (false, _) => DoctorFinding::bad("quorum", summary),
    }
}

/// Returns why a member cannot simply be started again, if another member knows.
fn stop_reason(cluster: &[PolledMember], stopped: &PolledMember) -> Option<String> {
    let id = &stopped.member.id;
    let (reason, code) = responses(cluster).find_map(|(_, health)| {
        if health.diverged.contains(id) {
            return Some(("has diverged and stopped", "SYN-0020"));
        }
        let reason = "was refused as an old copy or an emptied directory";
        health.refused.contains(id).then_some((reason, "SYN-0017"))
    })?;
    Some(format!("{reason} [{code}]. Keep its directory, and see `synod explain {code}`"))
}

/// Returns the remedy for an unresponsive member.
fn remedy(member: &str, has_quorum: bool) -> String {
    match has_quorum {
        true => format!(
            "Start it. If it has moved, run `synod member update {member} URL`; if it is lost, \
             `synod member remove {member}`"
        ),
        false => NO_QUORUM_REMEDY.to_owned(),
    }
}

fn check_leader(cluster: &[PolledMember]) -> DoctorFinding {
    let leaders: BTreeSet<&str> =
        responses(cluster).filter_map(|(_, health)| health.leader.as_deref()).collect();
    let leaderless = names_where(
        cluster,
        |outcome| matches!(outcome, MemberPollOutcome::Responded(health) if health.leader.is_none()),
    );
    match leaders.into_iter().collect::<Vec<_>>()[..] {
        [] => DoctorFinding::bad(
            "leader",
            "no member knows a leader; writes and reads wait for a quorum",
        ),
        [leader] => {
            let name = cluster.iter().find(|polled| polled.member.id == leader);
            let summary = format!("{} leads", name.map_or(leader, PolledMember::name));
            if leaderless.is_empty() {
                return DoctorFinding::good("leader", summary);
            }
            let leaderless = leaderless.join(", ");
            DoctorFinding::warning("leader", format!("{summary}, but does not reach {leaderless}"))
        }
        _ => DoctorFinding::warning(
            "leader",
            "members report different leaders: one was elected just now. Run `synod doctor` again",
        ),
    }
}

fn check_versions(cluster: &[PolledMember]) -> DoctorFinding {
    let mut by_version = BTreeMap::<&str, Vec<&str>>::new();
    for polled in cluster {
        let version = match &polled.outcome {
            MemberPollOutcome::Responded(health) => health.version.as_str(),
            MemberPollOutcome::Connected => "an unknown release",
            MemberPollOutcome::Inaccessible(_) | MemberPollOutcome::NoResponse => continue,
        };
        by_version.entry(version).or_default().push(polled.name());
    }
    if let [version] = by_version.keys().collect::<Vec<_>>()[..] {
        return DoctorFinding::good("versions", format!("all run {version}"));
    }
    let listing = by_version.iter().map(|(v, names)| format!("{v} on {}", names.join(", ")));
    let listing = listing.collect::<Vec<_>>().join("; ");
    DoctorFinding::warning(
        "versions",
        format!("{listing}: finish the upgrade, one member at a time"),
    )
}

fn check_clocks(cluster: &[PolledMember]) -> DoctorFinding {
    let offsets = responses(cluster).map(|(_, health)| health.clock_offset_ms);
    let (min, max) = (offsets.clone().min().unwrap_or(0), offsets.max().unwrap_or(0));
    let skew_ms = max.abs_diff(min);
    if skew_ms <= CLOCK_OFFSET_MAX_MS {
        return DoctorFinding::good("clocks", format!("they differ by {skew_ms} ms"));
    }
    let listing = responses(cluster)
        .map(|(polled, health)| format!("{} {:+}", polled.name(), health.clock_offset_ms));
    let listing = listing.collect::<Vec<_>>().join(", ");
    let detail = format!(
        "they differ by {skew_ms} ms ({listing}), which confuses logs and certificates; synchronise them, \
         such as with `timedatectl set-ntp true`"
    );
    DoctorFinding::warning("clocks", detail)
}

/// Checks that members at the same applied index have the same digest, and that none lags far
/// behind.
fn check_states(cluster: &[PolledMember]) -> DoctorFinding {
    let mut by_index = BTreeMap::<u64, BTreeMap<&str, Vec<&str>>>::new();
    for (polled, health) in responses(cluster) {
        let by_digest = by_index.entry(health.applied).or_default();
        by_digest.entry(&health.digest).or_default().push(polled.name());
    }
    // Skip index zero, which a member reports with a placeholder state while it loads a snapshot.
    if let Some((index, by_digest)) = by_index.range(1..).find(|(_, digests)| digests.len() > 1) {
        let mut sides: Vec<String> = by_digest.values().map(|names| names.join(", ")).collect();
        sides.sort();
        let detail = format!(
            "members differ after entry {index}: {}. The known cause is an old copy or disk image \
             that was restored on a voter. Each side may hold writes that the other lacks; keep all \
             data directories, and see `synod explain SYN-0020`",
            sides.join(" versus ")
        );
        return DoctorFinding::bad("states", detail);
    }
    let newest = by_index.keys().last().copied().unwrap_or(0);
    let behind =
        responses(cluster).map(|(polled, health)| (newest - health.applied, polled.name()));
    match behind.max().filter(|(entries, _)| *entries > LAG_MAX) {
        Some((entries, name)) => {
            let detail = format!(
                "{name} is {entries} entries behind; if it does not catch up, check its disk with \
                 `synod doctor DIR` there"
            );
            DoctorFinding::warning("states", detail)
        }
        None => DoctorFinding::good("states", "members at the same entry have the same state"),
    }
}

fn check_size(cluster: &[PolledMember]) -> DoctorFinding {
    let voters = voters(cluster).count();
    let summary = format!("{voters} voters tolerate the loss of {}", voters.saturating_sub(1) / 2);
    let add_hint = "`synod server --join ADDRESS` adds one";
    match voters {
        1 => DoctorFinding::warning(
            "size",
            format!("a single voter tolerates no failure; three tolerate one, and {add_hint}"),
        ),
        even if even % 2 == 0 => {
            let fewer = even.saturating_sub(1);
            DoctorFinding::warning(
                "size",
                format!("{summary}, as {fewer} would with a smaller quorum; {add_hint}"),
            )
        }
        _ => DoctorFinding::good("size", summary),
    }
}

/// Checks for voters that share a host, and would fail together.
fn check_hosts(cluster: &[PolledMember]) -> DoctorFinding {
    let mut by_host = BTreeMap::<&str, BTreeSet<&str>>::new();
    for PolledMember { member, .. } in voters(cluster) {
        for url in &member.peer_urls {
            if let Ok((host, _, _)) = split_url(url) {
                by_host.entry(host).or_default().insert(&member.id);
            }
        }
    }
    let busiest_host = by_host.iter().max_by_key(|(_, members)| members.len());
    match busiest_host.filter(|(_, members)| members.len() > 1) {
        Some((host, members)) => {
            let detail = format!(
                "{} voters are on {host} and go down together; add members on other machines with \
                 `synod server --join`, then `synod member remove` these",
                members.len()
            );
            DoctorFinding::warning("hosts", detail)
        }
        None => DoctorFinding::good("hosts", "each voter has a host of its own"),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use synod_api::{ClusterMember, MemberHealthReport};

    use super::*;
    use crate::doctor::CheckState;

    /// Returns members n1, n2 and so on, each on a host of that name.
    fn cluster_with<const N: usize>(outcome: [MemberPollOutcome; N]) -> Vec<PolledMember> {
        let polled = |(outcome, number)| {
            let name = format!("n{number}");
            let member = serde_json::json!({
                "id": name, "name": name, "peer_urls": [format!("http://{name}:1")],
                "client_urls": [], "is_learner": false,
            });
            PolledMember {
                member: serde_json::from_value::<ClusterMember>(member).unwrap(),
                outcome,
            }
        };
        outcome.into_iter().zip(1..=N).map(polled).collect()
    }

    pub(in crate::doctor) fn responding<const N: usize>(
        health: [MemberHealthReport; N],
    ) -> Vec<PolledMember> {
        cluster_with(health.map(|health| MemberPollOutcome::Responded(Box::new(health))))
    }

    /// Returns the findings for a member n3 that is up but unreachable, and for one that is silent.
    pub(in crate::doctor) fn moved_member_findings() -> [DoctorFinding; 2] {
        let healthy = MemberHealthReport::default;
        let witness = MemberHealthReport { missing: vec!["n3".into()], ..healthy() };
        let mut cluster = responding([witness, healthy(), healthy()]);
        let unreachable = maintenance::check(&cluster).remove(0);
        cluster[2].outcome = MemberPollOutcome::NoResponse;
        [unreachable, check_quorum(&cluster)]
    }

    #[test]
    fn compares_digests_only_at_same_index() {
        let report_at = |applied, digest: &str| MemberHealthReport {
            applied,
            digest: digest.into(),
            ..MemberHealthReport::default()
        };
        assert_eq!(
            check_states(&responding([report_at(5, "a"), report_at(6, "b")])).state,
            CheckState::Good
        );
        assert_eq!(
            check_states(&responding([report_at(5, "a"), report_at(5, "b")])).state,
            CheckState::Bad
        );
        assert_eq!(
            check_states(&responding([report_at(5, "a"), report_at(50_000, "b")])).state,
            CheckState::Warning
        );
    }

    #[test]
    fn differing_states_name_both_sides() {
        let report_with_digest = |digest: &str| MemberHealthReport {
            applied: 5,
            digest: digest.into(),
            ..MemberHealthReport::default()
        };
        let detail = check_states(&responding([
            report_with_digest("b"),
            report_with_digest("a"),
            report_with_digest("a"),
        ]))
        .detail;
        assert!(detail.contains("n1 versus n2, n3") && detail.contains("SYN-0020"), "{detail}");
    }

    #[test]
    fn counts_quorum_among_voters() {
        let (up, inaccessible) = (
            || MemberPollOutcome::Responded(Box::default()),
            || MemberPollOutcome::Inaccessible("no".into()),
        );
        let quorum_state =
            |outcome: [MemberPollOutcome; 3]| check_quorum(&cluster_with(outcome)).state;
        assert_eq!(quorum_state([up(), up(), up()]), CheckState::Good);
        assert_eq!(
            quorum_state([up(), MemberPollOutcome::Connected, MemberPollOutcome::Connected]),
            CheckState::Good
        );
        assert_eq!(quorum_state([up(), up(), MemberPollOutcome::NoResponse]), CheckState::Warning);
        assert_eq!(quorum_state([up(), inaccessible(), inaccessible()]), CheckState::Warning);
        assert_eq!(
            quorum_state([up(), MemberPollOutcome::NoResponse, MemberPollOutcome::NoResponse]),
            CheckState::Bad
        );
        assert_eq!(check_size(&cluster_with([up(), up(), up()])).state, CheckState::Good);
        assert_eq!(check_size(&cluster_with([up(), up()])).state, CheckState::Warning);
    }

    #[test]
    fn warns_about_shared_host_and_clock_skew() {
        let ahead = |clock_offset_ms| MemberHealthReport {
            clock_offset_ms,
            ..MemberHealthReport::default()
        };
        let mut cluster = responding([ahead(0), ahead(5)]);
        assert_eq!(
            (check_hosts(&cluster).state, check_clocks(&cluster).state),
            (CheckState::Good, CheckState::Good)
        );
        cluster[1].member.peer_urls = vec!["http://n1:2".into()];
        assert_eq!(check_hosts(&cluster).state, CheckState::Warning);
        assert_eq!(check_clocks(&responding([ahead(0), ahead(-2000)])).state, CheckState::Warning);
    }
}

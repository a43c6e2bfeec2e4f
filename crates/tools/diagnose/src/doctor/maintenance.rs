//! Checks for problems that will soon affect a running cluster.
//!
//! Each check returns one finding per problem, or one good finding. A check that does not apply
//! returns none, such as the certificate check in a cluster without TLS.

use std::collections::{BTreeMap, BTreeSet};

use synod_api::{CertificateExpiry, DiskSpace};
use synod_datadir::access::is_loopback_url;

use super::DoctorFinding;
use super::poll::{MemberPollOutcome, PolledMember, now_ms, responses};

const DAY: u64 = 86_400;

/// The warning period in seconds: long enough to obtain a new certificate.
const EXPIRY_WARNING: u64 = 30 * DAY;

/// Free space that is sufficient on a disk of any size.
const AMPLE_FREE_BYTES: u64 = 10 << 30;

pub(super) fn check(cluster: &[PolledMember]) -> Vec<DoctorFinding> {
    let now = now_ms().unsigned_abs() / 1000;
    let mut findings = check_addresses(cluster);
    findings.extend(check_clones(cluster));
    findings.extend(check_copied_directories(cluster));
    findings.extend(check_other_clusters(cluster));
    findings.extend(duplicate_names(cluster));
    findings.extend(check_disks(cluster));
    findings.extend(check_certificates(cluster, now));
    findings.extend(check_authority(cluster));
    findings
}

/// Returns `problems`, or the `good` finding if there are none.
fn or_good(
    problems: Vec<DoctorFinding>,
    check: &'static str,
    good: Option<String>,
) -> Vec<DoctorFinding> {
    match problems.is_empty() {
        true => good.map(|detail| DoctorFinding::good(check, detail)).into_iter().collect(),
        false => problems,
    }
}

/// Reports members that are up but unreachable for their peers.
fn check_addresses(cluster: &[PolledMember]) -> Vec<DoctorFinding> {
    let up_members = cluster.iter().filter(|polled| {
        matches!(polled.outcome, MemberPollOutcome::Responded(_) | MemberPollOutcome::Connected)
    });
    let unreached = up_members.clone().filter_map(|polled| {
        let missing = responses(cluster).filter(|(_, health)| health.missing.contains(&polled.member.id));
        let others: Vec<&str> = missing.map(|(other, _)| other.name()).collect();
        let detail = format!(
            "{} is up, but {} cannot reach it at {}. If it has moved, run `synod member update {} URL` \
             on another member; otherwise check its --listen-peer and the firewall",
            polled.name(),
            others.join(", "),
            polled.member.peer_urls.join(" "),
            polled.name_or_id(),
        );
        (!others.is_empty()).then(|| DoctorFinding::warning("addresses", detail))
    });
    let mut good = "the members that are up reach each other".to_owned();
    let loopback_only = cluster.iter().filter(|polled| serves_loopback_only(polled));
    let loopback_only: Vec<&str> = loopback_only.map(PolledMember::name).collect();
    if !loopback_only.is_empty() {
        good += &format!("; clients reach {} on loopback only", loopback_only.join(", "));
    }
    or_good(unreached.collect(), "addresses", (up_members.count() > 1).then_some(good))
}

/// Returns whether a remote member serves clients only on loopback. That is valid if each client
/// runs next to a member.
fn serves_loopback_only(PolledMember { member, .. }: &PolledMember) -> bool {
    let are_loopback = |urls: &[String]| urls.iter().all(|url| is_loopback_url(url));
    !member.client_urls.is_empty()
        && are_loopback(&member.client_urls)
        && !are_loopback(&member.peer_urls)
}

/// Reports member ids that two processes have used, as happens when a machine is cloned with its
/// data directory.
fn check_clones(cluster: &[PolledMember]) -> impl Iterator<Item = DoctorFinding> {
    cluster.iter().filter_map(move |polled| {
        let seen =
            responses(cluster).filter(|(_, health)| health.duplicated.contains(&polled.member.id));
        let others: Vec<&str> = seen.map(|(other, _)| other.name()).collect();
        let detail = format!(
            "{} is running twice: two processes have connected to {} with its identity in the \
             last ten minutes, so its data directory was cloned. Stop the one that is not at {} \
             and empty its directory; see `synod explain SYN-0017`",
            polled.name(),
            others.join(", "),
            polled.member.peer_urls.join(" "),
        );
        (!others.is_empty()).then(|| DoctorFinding::warning("clones", detail))
    })
}

/// Reports members that run from a copied directory. They respond, but do not vote yet.
fn check_copied_directories(cluster: &[PolledMember]) -> impl Iterator<Item = DoctorFinding> {
    responses(cluster).filter(|(_, health)| !health.awaited.is_empty()).map(
        move |(polled, health)| {
            let awaited = health.awaited.iter().map(|id| {
                cluster
                    .iter()
                    .find(|other| other.member.id == *id)
                    .map_or(&**id, PolledMember::name)
            });
            let detail = format!(
                "{} runs from a copy of its directory, and does not vote until it has been in \
             contact with {}. Start or remove those, or see `synod explain SYN-0018` about \
             --moved",
                polled.name(),
                awaited.collect::<Vec<_>>().join(", "),
            );
            DoctorFinding::warning("copies", detail)
        },
    )
}

/// Reports contact with another cluster, as when old members return after a restore or a forced
/// start.
fn check_other_clusters(cluster: &[PolledMember]) -> Option<DoctorFinding> {
    let hosts: BTreeSet<&str> = responses(cluster)
        .flat_map(|(_, health)| &health.foreign_hosts)
        .map(String::as_str)
        .collect();
    let inbound_symptom = (!hosts.is_empty()).then(|| {
        let hosts = Vec::from_iter(hosts).join(", ");
        format!("members of another cluster have connected from {hosts} in the last ten seconds")
    });
    let is_displaced = |polled: &&PolledMember| {
        responses(cluster).any(|(_, health)| health.displaced.contains(&polled.member.id))
    };
    let displaced = cluster.iter().filter(is_displaced).map(|polled| {
        let urls = polled.member.peer_urls.join(" ");
        format!("another cluster responds at {urls}, the address of {}", polled.name())
    });
    let symptoms: Vec<String> = inbound_symptom.into_iter().chain(displaced).collect();
    let detail = format!(
        "{}. If one cluster was restored or forced from the other, stop the members of the old one \
         before anything else: the new one never sees their writes. See `synod explain SYN-0019`",
        symptoms.join("; ")
    );
    (!symptoms.is_empty()).then(|| DoctorFinding::bad("clusters", detail))
}

/// Reports duplicate names, which are ambiguous in commands.
fn duplicate_names(cluster: &[PolledMember]) -> impl Iterator<Item = DoctorFinding> {
    let mut ids = BTreeMap::<&str, Vec<&str>>::new();
    for PolledMember { member, .. } in
        cluster.iter().filter(|polled| !polled.member.name.is_empty())
    {
        ids.entry(&member.name).or_default().push(&member.id);
    }
    ids.into_iter().filter(|(_, ids)| ids.len() > 1).map(|(name, ids)| {
        let detail = format!(
            "the members {} are all called {name}. Restart one with another --name, or remove it if it \
             is lost: `synod member remove ID`",
            ids.join(" and ")
        );
        DoctorFinding::warning("names", detail)
    })
}

fn check_disks(cluster: &[PolledMember]) -> Vec<DoctorFinding> {
    let disks =
        responses(cluster).filter_map(|(polled, health)| Some((polled.name(), health.disk?)));
    let full = disks.clone().filter(|(_, disk)| is_nearly_full(*disk)).map(|(name, disk)| {
        let detail = format!(
            "the disk of {name} is nearly full: {} of {} are free, and its log and next snapshot need \
             {}. A member stops when its log cannot grow. Free space there, or enlarge the disk; `df -h \
             DIR` shows it",
            format_bytes(disk.free_bytes),
            format_bytes(disk.size_bytes),
            format_bytes(disk.needed_bytes),
        );
        DoctorFinding::warning("disks", detail)
    });
    let min_free_bytes = disks.map(|(_, disk)| disk.free_bytes).min();
    or_good(
        full.collect(),
        "disks",
        min_free_bytes.map(|free| format!("each has {} or more free", format_bytes(free))),
    )
}

fn is_nearly_full(disk: DiskSpace) -> bool {
    disk.free_bytes < disk.needed_bytes.max((disk.size_bytes / 10).min(AMPLE_FREE_BYTES))
}

fn format_bytes(count: u64) -> String {
    if count < 10 << 30 { format!("{} MiB", count >> 20) } else { format!("{} GiB", count >> 30) }
}

fn check_certificates(cluster: &[PolledMember], now: u64) -> Vec<DoctorFinding> {
    let all_certificates = responses(cluster).flat_map(|(polled, health)| {
        health.certificates.iter().map(move |expiry| (polled.name(), expiry))
    });
    let expiring =
        all_certificates.clone().filter(|(_, expiry)| expiry.expires_at < now + EXPIRY_WARNING);
    let expiring = expiring.map(|(name, expiry)| expiry_finding(name, expiry, now)).collect();
    let first = all_certificates.map(|(_, expiry)| expiry.expires_at.saturating_sub(now)).min();
    or_good(
        expiring,
        "certificates",
        first.map(|seconds_left| format!("the first expires in {}", format_seconds(seconds_left))),
    )
}

fn expiry_finding(
    name: &str,
    CertificateExpiry { purpose, expires_at }: &CertificateExpiry,
    now: u64,
) -> DoctorFinding {
    let (certificate, time) =
        (format!("the {purpose} of {name}"), format_seconds(expires_at.abs_diff(now)));
    let remedy = "Replace its file, then send the member SIGHUP: `systemctl reload synod-server`";
    match *expires_at > now {
        true => DoctorFinding::warning(
            "certificates",
            format!("{certificate} expires in {time}; new connections fail after that. {remedy}"),
        ),
        false => DoctorFinding::bad(
            "certificates",
            format!("{certificate} expired {time} ago, so new connections fail. {remedy}"),
        ),
    }
}

fn format_seconds(seconds: u64) -> String {
    match seconds {
        ..7200 => format!("{} minutes", seconds / 60),
        _ if seconds < 2 * DAY => format!("{} hours", seconds / 3600),
        _ => format!("{} days", seconds / DAY),
    }
}

/// Checks that several members hold the certificate authority. Without it no member can join, so a
/// lost one can't be replaced.
fn check_authority(cluster: &[PolledMember]) -> Option<DoctorFinding> {
    let members_by_authority = |has| {
        let matching =
            responses(cluster).filter(move |(_, health)| health.has_authority == Some(has));
        matching.map(|(polled, _)| polled).collect::<Vec<_>>()
    };
    let (holders, others) = (members_by_authority(true), members_by_authority(false));
    // A member that did not respond may hold the authority too.
    let is_certain = holders.len() + others.len() == cluster.len();
    match (&holders[..], others.first()) {
        ([], Some(_)) => Some(DoctorFinding::warning(
            "authority",
            "no member that responds has it, so no new member can join. Start the member that \
             has it, or put your copy of authority.pem into a member's data directory and send \
             that member SIGHUP",
        )),
        ([only], Some(other)) if is_certain => {
            let detail = format!(
                "only {0} has it; if {0} is lost, no new member can join. Run `synod member \
                 share-authority {1}` on {0}",
                only.name(),
                other.name_or_id(),
            );
            Some(DoctorFinding::warning("authority", detail))
        }
        ([], _) | ([_], _) => None,
        _ => {
            let names: Vec<&str> = holders.iter().copied().map(PolledMember::name).collect();
            Some(DoctorFinding::good("authority", format!("{} have it", names.join(", "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_api::MemberHealthReport;

    use super::*;
    use crate::doctor::CheckState;
    use crate::doctor::cluster::tests::responding;

    #[test]
    fn warns_about_nearly_full_disk() {
        for (free, size, needed, state) in [
            (80, 150, 64, CheckState::Good),
            (60, 150, 64, CheckState::Warning),
            (900, 10_000, 64, CheckState::Warning),
            (1100, 10_000, 64, CheckState::Good),
            (1100, 10_000, 2000, CheckState::Warning),
            (20_000, 1_000_000, 64, CheckState::Good),
        ] {
            let [free_bytes, size_bytes, needed_bytes] =
                [free, size, needed].map(|mib: u64| mib << 20);
            let disk = Some(DiskSpace { free_bytes, size_bytes, needed_bytes });
            let found = check_disks(&responding([MemberHealthReport {
                disk,
                ..MemberHealthReport::default()
            }]));
            assert_eq!(found[0].state, state, "{}", found[0].detail);
        }
    }

    #[test]
    fn warns_a_month_before_certificate_expiry() {
        let certificates_at = |day| {
            let expiry = CertificateExpiry { purpose: "peer CA".into(), expires_at: 100 * DAY };
            let cluster = responding([MemberHealthReport {
                certificates: vec![expiry],
                ..MemberHealthReport::default()
            }]);
            check_certificates(&cluster, day * DAY)[0].state
        };
        let (good, warning) = (CheckState::Good, CheckState::Warning);
        assert_eq!(
            [70, 71, 99, 100].map(certificates_at),
            [good, warning, warning, CheckState::Bad]
        );
    }

    #[test]
    fn reports_cloned_member() {
        let witness =
            MemberHealthReport { duplicated: vec!["n2".into()], ..MemberHealthReport::default() };
        let found: Vec<DoctorFinding> =
            check_clones(&responding([witness, MemberHealthReport::default()])).collect();
        assert_eq!(found.len(), 1);
        assert!(found[0].detail.starts_with("n2 is running twice"), "{}", found[0].detail);
    }

    #[test]
    fn reports_duplicate_names() {
        let mut cluster =
            responding([MemberHealthReport::default(), MemberHealthReport::default()]);
        assert_eq!(duplicate_names(&cluster).count(), 0);
        cluster[1].member.name = "n1".into();
        let found: Vec<String> = duplicate_names(&cluster).map(|finding| finding.detail).collect();
        assert!(found[0].starts_with("the members n1 and n2 are all called n1"), "{found:?}");
    }

    #[test]
    fn checks_authority_only_if_cluster_has_one() {
        let found = |has: [Option<bool>; 2]| {
            let health = has.map(|has_authority| MemberHealthReport {
                has_authority,
                ..MemberHealthReport::default()
            });
            check_authority(&responding(health)).map(|finding| finding.state)
        };
        assert_eq!(found([None, None]), None);
        assert_eq!(found([Some(true), None]), None);
        assert_eq!(found([Some(true), Some(true)]), Some(CheckState::Good));
        assert_eq!(found([Some(true), Some(false)]), Some(CheckState::Warning));
        assert_eq!(found([Some(false), Some(false)]), Some(CheckState::Warning));
    }
}

//! What will hurt a running cluster soon, unless somebody sees to it.
//!
//! A check gives one finding for each trouble, or one that says that all is well. It gives none where it does not
//! apply, as for the certificates of a cluster without any.

use std::collections::{BTreeMap, BTreeSet};

use synod_api::{CertificateExpiry, DiskSpace};
use synod_datadir::access::is_loopback_url;

use super::Finding;
use super::survey::{Heard, Surveyed, answers, now_ms};

const DAY: u64 = 86_400;

/// Time enough to get a new certificate from whoever makes them.
const NOTICE: u64 = 30 * DAY;

/// So much free space is no worry, however large the disk is.
const PLENTY: u64 = 10 << 30;

pub(super) fn check(all: &[Surveyed]) -> Vec<Finding> {
    let now = now_ms().unsigned_abs() / 1000;
    let mut findings = addresses(all);
    findings.extend(twins(all));
    findings.extend(copies(all));
    findings.extend(other_clusters(all));
    findings.extend(names(all));
    findings.extend(disks(all));
    findings.extend(certificates(all, now));
    findings.extend(authority(all));
    findings
}

/// The troubles, or else what is good.
fn or_good(troubles: Vec<Finding>, check: &'static str, good: Option<String>) -> Vec<Finding> {
    match troubles.is_empty() {
        true => good.map(|detail| Finding::good(check, detail)).into_iter().collect(),
        false => troubles,
    }
}

/// Members that are up, and that others cannot connect to.
fn addresses(all: &[Surveyed]) -> Vec<Finding> {
    let up = all.iter().filter(|one| matches!(one.heard, Heard::Answer(_) | Heard::Connected));
    let unreached = up.clone().filter_map(|one| {
        let missing = answers(all).filter(|(_, vitals)| vitals.missing.contains(&one.member.id));
        let others: Vec<&str> = missing.map(|(other, _)| other.name()).collect();
        let detail = format!(
            "{} is up, but {} cannot reach it at {}. If it has moved, run `synod member update {} URL` \
             on another member; otherwise check its --listen-peer and the firewall",
            one.name(),
            others.join(", "),
            one.member.peer_urls.join(" "),
            one.handle(),
        );
        (!others.is_empty()).then(|| Finding::warning("addresses", detail))
    });
    let mut good = "the members that are up reach each other".to_owned();
    let hidden = all.iter().filter(|one| serves_own_machine_only(one));
    let hidden: Vec<&str> = hidden.map(Surveyed::name).collect();
    if !hidden.is_empty() {
        good += &format!("; clients reach {} on loopback only", hidden.join(", "));
    }
    or_good(unreached.collect(), "addresses", (up.count() > 1).then_some(good))
}

/// That is a sound set-up where each client runs beside a member.
fn serves_own_machine_only(Surveyed { member, .. }: &Surveyed) -> bool {
    let are_loopback = |urls: &[String]| urls.iter().all(|url| is_loopback_url(url));
    !member.client_urls.is_empty()
        && are_loopback(&member.client_urls)
        && !are_loopback(&member.peer_urls)
}

/// Members as which two processes have called: a machine was cloned with its data directory.
fn twins(all: &[Surveyed]) -> impl Iterator<Item = Finding> {
    all.iter().filter_map(move |one| {
        let seen = answers(all).filter(|(_, vitals)| vitals.duplicated.contains(&one.member.id));
        let others: Vec<&str> = seen.map(|(other, _)| other.name()).collect();
        let detail = format!(
            "{} is there twice: two processes have called {} in its name in the last ten minutes, so \
             its data directory was cloned. Stop the one that is not at {} and empty its directory; see \
             `synod explain SYN-0017`",
            one.name(),
            others.join(", "),
            one.member.peer_urls.join(" "),
        );
        (!others.is_empty()).then(|| Finding::warning("clones", detail))
    })
}

/// A member that waits answers, but is of no use to a quorum.
fn copies(all: &[Surveyed]) -> impl Iterator<Item = Finding> {
    answers(all).filter(|(_, vitals)| !vitals.awaited.is_empty()).map(move |(one, vitals)| {
        let awaited = vitals.awaited.iter().map(|id| {
            all.iter().find(|other| other.member.id == *id).map_or(&**id, Surveyed::name)
        });
        let detail = format!(
            "{} runs from a copy of its directory, and does not vote until it has heard from {}. Start \
             or remove those, or see `synod explain SYN-0018` about --moved",
            one.name(),
            awaited.collect::<Vec<_>>().join(", "),
        );
        Finding::warning("copies", detail)
    })
}

/// After a restore or a forced start, members of the old cluster that come back meet the new one.
fn other_clusters(all: &[Surveyed]) -> Option<Finding> {
    let hosts: BTreeSet<&str> =
        answers(all).flat_map(|(_, vitals)| &vitals.foreign_hosts).map(String::as_str).collect();
    let calling = (!hosts.is_empty()).then(|| {
        let hosts = Vec::from_iter(hosts).join(", ");
        format!("members of another cluster have called from {hosts} in the last ten seconds")
    });
    let is_displaced =
        |one: &&Surveyed| answers(all).any(|(_, vitals)| vitals.displaced.contains(&one.member.id));
    let displaced = all.iter().filter(is_displaced).map(|one| {
        let urls = one.member.peer_urls.join(" ");
        format!("another cluster answers at {urls}, the address of {}", one.name())
    });
    let signs: Vec<String> = calling.into_iter().chain(displaced).collect();
    let detail = format!(
        "{}. If one cluster was restored or forced from the other, stop the members of the old one \
         before anything else: the new one never sees their writes. See `synod explain SYN-0019`",
        signs.join("; ")
    );
    (!signs.is_empty()).then(|| Finding::bad("clusters", detail))
}

/// Commands can't tell members of one name apart.
fn names(all: &[Surveyed]) -> impl Iterator<Item = Finding> {
    let mut ids = BTreeMap::<&str, Vec<&str>>::new();
    for Surveyed { member, .. } in all.iter().filter(|one| !one.member.name.is_empty()) {
        ids.entry(&member.name).or_default().push(&member.id);
    }
    ids.into_iter().filter(|(_, ids)| ids.len() > 1).map(|(name, ids)| {
        let detail = format!(
            "the members {} are all called {name}. Restart one with another --name, or remove it if it \
             is lost: `synod member remove ID`",
            ids.join(" and ")
        );
        Finding::warning("names", detail)
    })
}

fn disks(all: &[Surveyed]) -> Vec<Finding> {
    let disks = answers(all).filter_map(|(one, vitals)| Some((one.name(), vitals.disk?)));
    let full = disks.clone().filter(|(_, disk)| is_nearly_full(*disk)).map(|(name, disk)| {
        let detail = format!(
            "the disk of {name} is nearly full: {} of {} are free, and its log and next snapshot need \
             {}. A member stops when its log cannot grow. Free space there, or enlarge the disk; `df -h \
             DIR` shows it",
            bytes(disk.free_bytes),
            bytes(disk.size_bytes),
            bytes(disk.needed_bytes),
        );
        Finding::warning("disks", detail)
    });
    let least = disks.map(|(_, disk)| disk.free_bytes).min();
    or_good(
        full.collect(),
        "disks",
        least.map(|free| format!("each has {} or more free", bytes(free))),
    )
}

fn is_nearly_full(disk: DiskSpace) -> bool {
    disk.free_bytes < disk.needed_bytes.max((disk.size_bytes / 10).min(PLENTY))
}

fn bytes(count: u64) -> String {
    if count < 10 << 30 { format!("{} MiB", count >> 20) } else { format!("{} GiB", count >> 30) }
}

fn certificates(all: &[Surveyed], now: u64) -> Vec<Finding> {
    let each = answers(all)
        .flat_map(|(one, vitals)| vitals.certificates.iter().map(move |end| (one.name(), end)));
    let soon = each.clone().filter(|(_, end)| end.expires_at < now + NOTICE);
    let soon = soon.map(|(name, end)| ending(name, end, now)).collect();
    let first = each.map(|(_, end)| end.expires_at.saturating_sub(now)).min();
    or_good(soon, "certificates", first.map(|left| format!("the first ends in {}", span(left))))
}

fn ending(
    name: &str,
    CertificateExpiry { purpose, expires_at: ends }: &CertificateExpiry,
    now: u64,
) -> Finding {
    let (what, time) = (format!("the {purpose} of {name}"), span(ends.abs_diff(now)));
    let remedy = "Replace its file, then send the member SIGHUP: `systemctl reload synod-server`";
    match *ends > now {
        true => Finding::warning(
            "certificates",
            format!("{what} ends in {time}; new connections fail after that. {remedy}"),
        ),
        false => Finding::bad(
            "certificates",
            format!("{what} ended {time} ago, so new connections fail. {remedy}"),
        ),
    }
}

fn span(seconds: u64) -> String {
    match seconds {
        ..7200 => format!("{} minutes", seconds / 60),
        _ if seconds < 2 * DAY => format!("{} hours", seconds / 3600),
        _ => format!("{} days", seconds / DAY),
    }
}

/// Without the authority no new member can join, so no lost one can be replaced.
fn authority(all: &[Surveyed]) -> Option<Finding> {
    let having = |has| {
        let such = answers(all).filter(move |(_, vitals)| vitals.has_authority == Some(has));
        such.map(|(one, _)| one).collect::<Vec<_>>()
    };
    let (holders, others) = (having(true), having(false));
    // A member that has not said may have it.
    let is_certain = holders.len() + others.len() == all.len();
    match (&holders[..], others.first()) {
        ([], Some(_)) => Some(Finding::warning(
            "authority",
            "no member that answers has it, so no new member can join. Start the member that has it, or \
             put your copy of authority.pem into a member's data directory and send that member SIGHUP",
        )),
        ([only], Some(other)) if is_certain => {
            let detail = format!(
                "only {0} has it; if {0} is lost, no new member can join. Run `synod member \
                 share-authority {1}` on {0}",
                only.name(),
                other.handle(),
            );
            Some(Finding::warning("authority", detail))
        }
        ([], _) | ([_], _) => None,
        _ => {
            let names: Vec<&str> = holders.iter().copied().map(Surveyed::name).collect();
            Some(Finding::good("authority", format!("{} have it", names.join(", "))))
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_api::MemberHealthReport;

    use super::*;
    use crate::doctor::State;
    use crate::doctor::cluster::tests::answering;

    #[test]
    fn a_disk_is_nearly_full_by_its_share_or_by_what_the_member_needs() {
        for (free, size, needed, state) in [
            (80, 150, 64, State::Good),
            (60, 150, 64, State::Warning),
            (900, 10_000, 64, State::Warning),
            (1100, 10_000, 64, State::Good),
            (1100, 10_000, 2000, State::Warning),
            (20_000, 1_000_000, 64, State::Good),
        ] {
            let [free_bytes, size_bytes, needed_bytes] =
                [free, size, needed].map(|mib: u64| mib << 20);
            let disk = Some(DiskSpace { free_bytes, size_bytes, needed_bytes });
            let found =
                disks(&answering([MemberHealthReport { disk, ..MemberHealthReport::default() }]));
            assert_eq!(found[0].state, state, "{}", found[0].detail);
        }
    }

    #[test]
    fn a_certificate_is_a_warning_for_a_month_and_then_bad() {
        let certificates_at = |day| {
            let end = CertificateExpiry { purpose: "peer CA".into(), expires_at: 100 * DAY };
            let all = answering([MemberHealthReport {
                certificates: vec![end],
                ..MemberHealthReport::default()
            }]);
            certificates(&all, day * DAY)[0].state
        };
        let (good, warning) = (State::Good, State::Warning);
        assert_eq!([70, 71, 99, 100].map(certificates_at), [good, warning, warning, State::Bad]);
    }

    #[test]
    fn a_member_that_another_has_seen_twice_is_named() {
        let witness =
            MemberHealthReport { duplicated: vec!["n2".into()], ..MemberHealthReport::default() };
        let found: Vec<Finding> =
            twins(&answering([witness, MemberHealthReport::default()])).collect();
        assert_eq!(found.len(), 1);
        assert!(found[0].detail.starts_with("n2 is there twice"), "{}", found[0].detail);
    }

    #[test]
    fn members_of_one_name_are_told() {
        let mut all = answering([MemberHealthReport::default(), MemberHealthReport::default()]);
        assert_eq!(names(&all).count(), 0);
        all[1].member.name = "n1".into();
        let found: Vec<String> = names(&all).map(|finding| finding.detail).collect();
        assert!(found[0].starts_with("the members n1 and n2 are all called n1"), "{found:?}");
    }

    #[test]
    fn the_authority_is_missed_only_where_the_cluster_has_one() {
        let found = |has: [Option<bool>; 2]| {
            let vitals = has.map(|has_authority| MemberHealthReport {
                has_authority,
                ..MemberHealthReport::default()
            });
            authority(&answering(vitals)).map(|finding| finding.state)
        };
        assert_eq!(found([None, None]), None);
        assert_eq!(found([Some(true), None]), None);
        assert_eq!(found([Some(true), Some(true)]), Some(State::Good));
        assert_eq!(found([Some(true), Some(false)]), Some(State::Warning));
        assert_eq!(found([Some(false), Some(false)]), Some(State::Warning));
    }
}

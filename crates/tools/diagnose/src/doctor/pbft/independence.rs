//! Checks that members fail independently. PBFT tolerates f faulty members. A compromised host,
//! operator or key compromises every member that depends on it, so none may be shared by more than
//! f members.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use synod_pbft::{AccessLevel, Roster, RosterMember};
use synod_toml::TomlNode;

use crate::doctor::DoctorFinding;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Member names, grouped by host, operator or key.
type MemberGroups<'a> = BTreeMap<String, BTreeSet<&'a str>>;

/// Resolves each member's host, in roster order. A failed lookup gives no addresses.
pub(super) async fn resolve(roster: &Roster) -> Vec<Vec<IpAddr>> {
    let lookup = async |member: &RosterMember| {
        let found =
            tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(&member.peer_address))
                .await;
        found.into_iter().flatten().flatten().map(|address| address.ip().to_canonical()).collect()
    };
    join_all(roster.members().iter().map(lookup)).await
}

pub(super) fn check_hosts(roster: &Roster, addresses: &[Vec<IpAddr>]) -> DoctorFinding {
    let (mut groups, mut unknown) = (MemberGroups::new(), Vec::new());
    for (member, addresses) in roster.members().iter().zip(addresses) {
        // All of 127.0.0.0/8 is one machine.
        let host =
            |ip: &IpAddr| if ip.is_loopback() { "localhost".to_owned() } else { ip.to_string() };
        let mut hosts: Vec<String> = addresses.iter().map(host).collect();
        if hosts.is_empty() {
            unknown.push(&*member.name);
            hosts.extend(member.peer_address.rsplit_once(':').map(|(name, _)| name.to_lowercase()));
        }
        for host in hosts {
            groups.entry(host).or_default().insert(&member.name);
        }
    }
    check_shared("hosts", "host", &groups, roster).unwrap_or_else(|| match unknown.is_empty() {
        true => DoctorFinding::good("hosts", "each member has a host of its own"),
        false => DoctorFinding::warning(
            "hosts",
            format!("the peer address of {} does not resolve here", unknown.join(", ")),
        ),
    })
}

pub(super) fn check_operators(roster: &Roster) -> DoctorFinding {
    let mut groups = MemberGroups::new();
    for member in roster.members() {
        groups.entry(member.operator.trim().to_lowercase()).or_default().insert(&member.name);
    }
    let unnamed = groups.remove("");
    check_shared("operators", "operator", &groups, roster).unwrap_or_else(|| match unnamed {
        None => DoctorFinding::good("operators", "each member has an operator of its own"),
        Some(names) => {
            let detail = format!(
                "the roster names no operator for {}, so one person may run several members",
                join_names(&names)
            );
            DoctorFinding::warning("operators", detail)
        }
    })
}

pub(super) fn check_keys(roster: &Roster) -> DoctorFinding {
    let shared = roster.clients().iter().filter_map(|client| {
        let (member, name) = (&roster.member_by_key(client.key)?.name, &client.name);
        Some(match client.access {
            AccessLevel::Write => format!("{member} shares its key with the client {name}, so {member} alone can write \
                 arbitrary data"),
            AccessLevel::Read => format!("{member} shares its key with the client {name}, so that client can vote as {member}"),
        })
    });
    match &*shared.collect::<Vec<_>>() {
        [] => DoctorFinding::good("keys", "each member has a key of its own"),
        shared => DoctorFinding::warning("keys", shared.join("; ")),
    }
}

/// Explains an invalid roster file, if several of its members have the same key.
pub(super) fn duplicate_key(path: &Path) -> Option<DoctorFinding> {
    let text = std::fs::read_to_string(path).ok()?;
    let document = TomlNode::parse(&text).ok()?;
    let mut groups = MemberGroups::new();
    for member in document.get("member")?.entries() {
        if let Some(key) = member.node.get("key").and_then(TomlNode::as_str) {
            groups.entry(key.to_lowercase()).or_default().insert(member.key.as_str());
        }
    }
    let names = groups.values().find(|names| names.len() > 1)?;
    let detail = format!(
        "{} have the same key, so its holder would cast {} votes; no member starts with this roster. \
         Have each operator make its own key with `synod keygen`",
        join_names(names),
        names.len()
    );
    Some(DoctorFinding::bad("keys", detail))
}

/// Reports members that share a `resource`. Returns `None` if none do.
fn check_shared(
    check: &'static str,
    resource: &str,
    groups: &MemberGroups<'_>,
    roster: &Roster,
) -> Option<DoctorFinding> {
    // A host with several addresses counts once.
    let shared_groups: BTreeMap<_, _> = groups
        .iter()
        .filter(|(_, names)| names.len() > 1)
        .map(|(resource_name, names)| (names, resource_name))
        .collect();
    let largest = shared_groups.keys().map(|names| names.len()).max()?;
    let summary = shared_groups.iter().map(|(names, resource_name)| {
        format!("{} share the {resource} {resource_name}", join_names(names))
    });
    let (summary, f) = (summary.collect::<Vec<_>>().join("; "), roster.max_faulty());
    Some(if largest > f {
        DoctorFinding::bad(
            check,
            format!("{summary}; that is more than f = {f}, so one {resource} can forge responses"),
        )
    } else {
        DoctorFinding::warning(
            check,
            format!(
                "{summary}; one {resource} takes {largest} of the f = {f} faults that the store \
                 survives"
            ),
        )
    })
}

fn join_names(names: &BTreeSet<&str>) -> String {
    names.iter().copied().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use synod_pbft::{PublicKey, RosterClient};

    use super::*;
    use crate::doctor::CheckState;

    /// Returns a roster with one member per operator.
    fn roster(operators: &[&str], clients: Vec<RosterClient>) -> Roster {
        let member = |(number, operator): (u8, &&str)| {
            let name = format!("n{number}");
            RosterMember {
                id: RosterMember::id_of(&name),
                key: PublicKey([number; 32]),
                peer_address: format!("{name}.example:1"),
                client_address: format!("{name}.example:2"),
                operator: (*operator).to_owned(),
                name,
            }
        };
        Roster::new("test".into(), (1..).zip(operators).map(member).collect(), clients).unwrap()
    }

    #[track_caller]
    fn expect(finding: &DoctorFinding, state: CheckState, part: &str) {
        assert!(finding.state == state && finding.detail.contains(part), "{finding:?}");
    }

    #[test]
    fn shared_operator_is_bad_above_f() {
        let check = |names: &[&str]| check_operators(&roster(names, Vec::new()));
        expect(&check(&["a", "b", "c", "d"]), CheckState::Good, "of its own");
        expect(&check(&["a", "b", "A ", "d"]), CheckState::Bad, "n1, n3 share the operator a");
        expect(&check(&["a", "a", "c", "d", "e", "f", "g"]), CheckState::Warning, "2 of the f = 2");
        expect(&check(&["a", "", "", "d"]), CheckState::Warning, "no operator for n2, n3");
    }

    #[test]
    fn compares_hosts_by_address() {
        let check = |last: &[&str]| {
            let hosts = [&["192.0.2.1", "2001:db8::1"], &["192.0.2.2"][..], &["127.0.0.3"], last];
            let addresses = hosts.map(|ips| ips.iter().map(|ip| ip.parse().unwrap()).collect());
            super::check_hosts(&roster(&[""; 4], Vec::new()), &addresses)
        };
        expect(&check(&["192.0.2.4"]), CheckState::Good, "of its own");
        expect(
            &check(&["192.0.2.4", "2001:db8::1"]),
            CheckState::Bad,
            "n1, n4 share the host 2001:db8::1",
        );
        expect(&check(&["::1"]), CheckState::Bad, "n3, n4 share the host localhost");
        expect(&check(&[]), CheckState::Warning, "n4 does not resolve");
    }

    #[test]
    fn warns_about_key_shared_with_client() {
        let check = |number| {
            let client = RosterClient {
                name: "front".into(),
                key: PublicKey([number; 32]),
                access: AccessLevel::Write,
            };
            check_keys(&roster(&[""; 4], vec![client]))
        };
        expect(&check(9), CheckState::Good, "of its own");
        expect(&check(2), CheckState::Warning, "n2 alone can write");
    }
}

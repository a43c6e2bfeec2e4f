//! Checks of a running cluster, through one of its members.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use synod_client::AdminClient;
use synod_member::split_url;
use synod_operation::{Failure, FailureKind};

use super::survey::{self, Heard, Surveyed, answers};
use super::{Finding, upkeep};

/// Clocks of members should differ by less: log lines are compared by them, and certificates looked
/// at. The protocol itself needs no clock.
const CLOCK_OFFSET_MAX_MS: u64 = 500;

/// A member that is so many entries behind does not just lag by a moment.
const BEHIND_MAX: u64 = 10_000;

pub const NO_QUORUM_REMEDY: &str = "Start the missing members. If they have moved, see `synod \
    member readdress --help`; if they are lost for good, `synod server --force-new-cluster` begins anew \
    from one survivor";

/// Checks the cluster of the member behind `client`. `client_at` creates a client for the URL of another member.
pub async fn check(
    client: &AdminClient,
    client_at: &dyn Fn(&str) -> Result<AdminClient>,
) -> Result<Vec<Finding>> {
    let first = survey::ask(client).await?;
    if first.status.is_pbft() {
        return Err(runs_pbft().into());
    }
    let all = survey::survey(client_at, client, &first).await?;
    let checks = [quorum, leader, versions, clocks, states, size, hosts];
    let mut findings: Vec<Finding> = checks.iter().map(|check| check(&all)).collect();
    findings.extend(upkeep::check(&all));
    Ok(findings)
}

/// Returns the error for a member that runs PBFT, which [`check`] cannot judge.
pub fn runs_pbft() -> Failure {
    let message = "this member runs PBFT, so its word alone proves nothing; `synod doctor --roster \
                   FILE` asks all members";
    Failure::new(FailureKind::Usage, message)
}

/// The names of the members of which such was heard.
fn named(all: &[Surveyed], is_such: impl Fn(&Heard) -> bool) -> Vec<&str> {
    all.iter().filter(|one| is_such(&one.heard)).map(Surveyed::name).collect()
}

fn voters(all: &[Surveyed]) -> impl Iterator<Item = &Surveyed> {
    all.iter().filter(|one| !one.member.is_learner)
}

/// A member that does not let this command in is there all the same.
fn quorum(all: &[Surveyed]) -> Finding {
    let count = |is_such: fn(&Heard) -> bool| voters(all).filter(|one| is_such(&one.heard)).count();
    let up = count(|heard| matches!(heard, Heard::Answer(_) | Heard::Connected));
    let (voters, closed) = (count(|_| true), count(|heard| matches!(heard, Heard::Closed(_))));
    let needed = voters / 2 + 1;
    let mut told = format!("{up} of {voters} voters answer, {needed} are needed");
    let has_quorum = up + closed >= needed;
    let mut is_whole = true;
    for one in all {
        if let Heard::Closed(reason) = &one.heard {
            told += &format!("; this command cannot ask {}: {reason}", one.name());
            is_whole = false;
        }
    }
    if !is_whole {
        told += ". Ask a member instead, with `synod doctor --endpoint URL`";
    }
    let mut silent = Vec::new();
    for one in all.iter().filter(|one| matches!(one.heard, Heard::Nothing)) {
        match stop_reason(all, one) {
            Some(reason) => told += &format!("; {} {reason}", one.name()),
            None => silent.push(one),
        }
        is_whole = false;
    }
    if let Some(first) = silent.first() {
        let names = silent.iter().map(|one| one.name()).collect::<Vec<_>>().join(", ");
        told += &format!("; no answer from {names}. {}", remedy(first.handle(), has_quorum));
    }
    match (has_quorum, is_whole) {
        (true, true) => Finding::good("quorum", told),
        (true, false) => Finding::warning("quorum", told),
        (false, _) => Finding::bad("quorum", told),
    }
}

/// Returns why a member cannot simply be started again, if another member knows.
fn stop_reason(all: &[Surveyed], stopped: &Surveyed) -> Option<String> {
    let id = &stopped.member.id;
    let (reason, code) = answers(all).find_map(|(_, vitals)| {
        if vitals.diverged.contains(id) {
            return Some(("has diverged and stopped", "SYN-0020"));
        }
        let reason = "was refused as an old copy or an emptied directory";
        vitals.refused.contains(id).then_some((reason, "SYN-0017"))
    })?;
    Some(format!("{reason} [{code}]. Keep its directory, and see `synod explain {code}`"))
}

/// What to do about a member that is silent.
fn remedy(member: &str, has_quorum: bool) -> String {
    match has_quorum {
        true => format!(
            "Start it. If it has moved, run `synod member update {member} URL`; if it is lost, \
             `synod member remove {member}`"
        ),
        false => NO_QUORUM_REMEDY.to_owned(),
    }
}

fn leader(all: &[Surveyed]) -> Finding {
    let leaders: BTreeSet<&str> =
        answers(all).filter_map(|(_, vitals)| vitals.leader.as_deref()).collect();
    let without =
        named(all, |heard| matches!(heard, Heard::Answer(vitals) if vitals.leader.is_none()));
    match leaders.into_iter().collect::<Vec<_>>()[..] {
        [] => {
            Finding::bad("leader", "no member knows a leader; writes and reads wait for a quorum")
        }
        [leader] => {
            let name = all.iter().find(|one| one.member.id == leader);
            let told = format!("{} leads", name.map_or(leader, Surveyed::name));
            if without.is_empty() {
                return Finding::good("leader", told);
            }
            let without = without.join(", ");
            Finding::warning("leader", format!("{told}, but is not heard by {without}"))
        }
        _ => Finding::warning(
            "leader",
            "members name different leaders: one was elected just now. Run `synod doctor` again",
        ),
    }
}

fn versions(all: &[Surveyed]) -> Finding {
    let mut by_version = BTreeMap::<&str, Vec<&str>>::new();
    for one in all {
        let version = match &one.heard {
            Heard::Answer(vitals) => vitals.version.as_str(),
            Heard::Connected => "an unknown release",
            Heard::Closed(_) | Heard::Nothing => continue,
        };
        by_version.entry(version).or_default().push(one.name());
    }
    if let [version] = by_version.keys().collect::<Vec<_>>()[..] {
        return Finding::good("versions", format!("all run {version}"));
    }
    let each = by_version.iter().map(|(v, names)| format!("{v} on {}", names.join(", ")));
    let each = each.collect::<Vec<_>>().join("; ");
    Finding::warning("versions", format!("{each}: finish the upgrade, one member at a time"))
}

fn clocks(all: &[Surveyed]) -> Finding {
    let offsets = answers(all).map(|(_, vitals)| vitals.clock_offset_ms);
    let (min, max) = (offsets.clone().min().unwrap_or(0), offsets.max().unwrap_or(0));
    let apart = max.abs_diff(min);
    if apart <= CLOCK_OFFSET_MAX_MS {
        return Finding::good("clocks", format!("they differ by {apart} ms"));
    }
    let each =
        answers(all).map(|(one, vitals)| format!("{} {:+}", one.name(), vitals.clock_offset_ms));
    let each = each.collect::<Vec<_>>().join(", ");
    let detail = format!(
        "they differ by {apart} ms ({each}), which confuses logs and certificates; synchronise them, \
         such as with `timedatectl set-ntp true`"
    );
    Finding::warning("clocks", detail)
}

/// Members that have applied the same hold the same.
fn states(all: &[Surveyed]) -> Finding {
    let mut by_index = BTreeMap::<u64, BTreeMap<&str, Vec<&str>>>::new();
    for (one, vitals) in answers(all) {
        let by_digest = by_index.entry(vitals.applied).or_default();
        by_digest.entry(&vitals.digest).or_default().push(one.name());
    }
    // A member that loads a snapshot reports index zero with a placeholder state.
    if let Some((index, by_digest)) = by_index.range(1..).find(|(_, digests)| digests.len() > 1) {
        let mut sides: Vec<String> = by_digest.values().map(|names| names.join(", ")).collect();
        sides.sort();
        let detail = format!(
            "members differ after entry {index}: {}. The known cause is an old copy or disk image \
             that was restored on a voter. Each side may hold writes that the other lacks; keep all \
             data directories, and see `synod explain SYN-0020`",
            sides.join(" versus ")
        );
        return Finding::bad("states", detail);
    }
    let newest = by_index.keys().last().copied().unwrap_or(0);
    let behind = answers(all).map(|(one, vitals)| (newest - vitals.applied, one.name()));
    match behind.max().filter(|(entries, _)| *entries > BEHIND_MAX) {
        Some((entries, name)) => {
            let detail = format!(
                "{name} is {entries} entries behind; if it does not catch up, check its disk with \
                 `synod doctor DIR` there"
            );
            Finding::warning("states", detail)
        }
        None => Finding::good("states", "members that have applied the same hold the same"),
    }
}

fn size(all: &[Surveyed]) -> Finding {
    let voters = voters(all).count();
    let told = format!("{voters} voters bear the loss of {}", voters.saturating_sub(1) / 2);
    let add = "`synod server --join ADDRESS` adds one";
    match voters {
        1 => Finding::warning("size", format!("{told}; three bear the loss of one, and {add}")),
        even if even % 2 == 0 => {
            let fewer = even.saturating_sub(1);
            Finding::warning(
                "size",
                format!("{told}, as {fewer} would with less to wait for; {add}"),
            )
        }
        _ => Finding::good("size", told),
    }
}

/// Members on one host go down together.
fn hosts(all: &[Surveyed]) -> Finding {
    let mut by_host = BTreeMap::<&str, BTreeSet<&str>>::new();
    for Surveyed { member, .. } in voters(all) {
        for url in &member.peer_urls {
            if let Ok((host, _, _)) = split_url(url) {
                by_host.entry(host).or_default().insert(&member.id);
            }
        }
    }
    let crowded = by_host.iter().max_by_key(|(_, members)| members.len());
    match crowded.filter(|(_, members)| members.len() > 1) {
        Some((host, members)) => {
            let detail = format!(
                "{} voters are on {host} and go down together; add members on other machines with \
                 `synod server --join`, then `synod member remove` these",
                members.len()
            );
            Finding::warning("hosts", detail)
        }
        None => Finding::good("hosts", "each voter has a host of its own"),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use synod_api::{ClusterMember, MemberHealthReport};

    use super::*;
    use crate::doctor::State;

    /// Members n1, n2 and so on, each on a host of that name.
    fn cluster<const N: usize>(heard: [Heard; N]) -> Vec<Surveyed> {
        let one = |(heard, number)| {
            let name = format!("n{number}");
            let member = serde_json::json!({
                "id": name, "name": name, "peer_urls": [format!("http://{name}:1")],
                "client_urls": [], "is_learner": false,
            });
            Surveyed { member: serde_json::from_value::<ClusterMember>(member).unwrap(), heard }
        };
        heard.into_iter().zip(1..=N).map(one).collect()
    }

    pub(in crate::doctor) fn answering<const N: usize>(
        vitals: [MemberHealthReport; N],
    ) -> Vec<Surveyed> {
        cluster(vitals.map(|vitals| Heard::Answer(Box::new(vitals))))
    }

    #[test]
    fn differing_states_are_found_only_at_the_same_entry() {
        let at = |applied, digest: &str| MemberHealthReport {
            applied,
            digest: digest.into(),
            ..MemberHealthReport::default()
        };
        assert_eq!(states(&answering([at(5, "a"), at(6, "b")])).state, State::Good);
        assert_eq!(states(&answering([at(5, "a"), at(5, "b")])).state, State::Bad);
        assert_eq!(states(&answering([at(5, "a"), at(50_000, "b")])).state, State::Warning);
    }

    #[test]
    fn differing_states_name_both_sides() {
        let with = |digest: &str| MemberHealthReport {
            applied: 5,
            digest: digest.into(),
            ..MemberHealthReport::default()
        };
        let detail = states(&answering([with("b"), with("a"), with("a")])).detail;
        assert!(detail.contains("n1 versus n2, n3") && detail.contains("SYN-0020"), "{detail}");
    }

    #[test]
    fn a_quorum_is_counted_among_voters() {
        let (up, closed) = (|| Heard::Answer(Box::default()), || Heard::Closed("no".into()));
        let found = |heard: [Heard; 3]| quorum(&cluster(heard)).state;
        assert_eq!(found([up(), up(), up()]), State::Good);
        assert_eq!(found([up(), Heard::Connected, Heard::Connected]), State::Good);
        assert_eq!(found([up(), up(), Heard::Nothing]), State::Warning);
        assert_eq!(found([up(), closed(), closed()]), State::Warning);
        assert_eq!(found([up(), Heard::Nothing, Heard::Nothing]), State::Bad);
        assert_eq!(size(&cluster([up(), up(), up()])).state, State::Good);
        assert_eq!(size(&cluster([up(), up()])).state, State::Warning);
    }

    #[test]
    fn voters_on_one_host_and_clocks_apart_are_told() {
        let ahead = |clock_offset_ms| MemberHealthReport {
            clock_offset_ms,
            ..MemberHealthReport::default()
        };
        let mut all = answering([ahead(0), ahead(5)]);
        assert_eq!((hosts(&all).state, clocks(&all).state), (State::Good, State::Good));
        all[1].member.peer_urls = vec!["http://n1:2".into()];
        assert_eq!(hosts(&all).state, State::Warning);
        assert_eq!(clocks(&answering([ahead(0), ahead(-2000)])).state, State::Warning);
    }
}

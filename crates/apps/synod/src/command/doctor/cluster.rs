//! Checks of a running cluster, through one of its members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use futures_util::future::join_all;
use serde::Deserialize;
use synod_http::{Member, Status};
use synod_member::split_url;

use super::Finding;
use crate::client::Client;
use crate::command::Session;
use crate::command::endpoint::EndpointArgs;
use crate::outcome::{Exit, Failure, exit_of};

/// Clocks of members should differ by less: log lines are compared by them, and certificates looked
/// at. The protocol itself needs no clock.
const CLOCK_OFFSET_MAX_MS: i64 = 500;

/// How long a member may take to say how it stands, which it knows by itself.
const ANSWER_MAX: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
struct Listing {
    members: Vec<Member>,
}

/// A member that answered.
#[derive(Clone)]
struct Answer {
    name: String,
    status: Status,
    /// Its clock against this machine's, in milliseconds.
    clock_offset_ms: i64,
}

/// What became of the members that did not answer.
#[derive(Default)]
struct Others {
    /// Their names, and why the first of them would not answer.
    closed: Vec<String>,
    reason: Option<String>,
    silent: Vec<String>,
}

/// Looks at the cluster of the member that `asked` names.
pub(super) async fn check(session: &Session, asked: &EndpointArgs) -> Result<Vec<Finding>> {
    if !asked.is_named() && session.data_dir.pbft().is_dir() {
        return Err(runs_pbft().into());
    }
    let client = asked.client(session)?;
    // What this member knows, since there may be no quorum to ask.
    let listing: Listing = client.get("/v1/members?local=true").await?;
    let first = ask(&client, "the member asked").await?;
    if first.status.is_pbft() {
        return Err(runs_pbft().into());
    }
    let (mut answers, mut others) = (Vec::new(), Others::default());
    let at = |url: &str| asked.client_at(url, session);
    let each = join_all(listing.members.iter().map(|member| ask_any(member, &first, at))).await;
    for (member, answer) in listing.members.iter().zip(each) {
        match answer {
            Ok(answer) => answers.push(answer),
            Err(None) => others.silent.push(member.called().to_owned()),
            Err(Some(reason)) => {
                others.closed.push(member.called().to_owned());
                others.reason.get_or_insert(reason);
            }
        }
    }
    Ok(vec![
        quorum(&listing.members, &answers, &others),
        leader(&listing.members, &answers),
        versions(&answers),
        clocks(&answers),
        states(&answers),
        size(&listing.members),
        hosts(&listing.members),
    ])
}

fn runs_pbft() -> Failure {
    let message = "this member runs PBFT, so its word alone proves nothing; `synod doctor --roster \
                   FILE` asks all members";
    Failure::new(Exit::Usage, message)
}

/// Asks a member wherever its clients connect, unless it was the first to answer. One that is there and
/// would not answer has said why.
async fn ask_any(
    member: &Member,
    first: &Answer,
    at: impl Fn(&str) -> Result<Client>,
) -> Result<Answer, Option<String>> {
    let name = member.called();
    if member.id == first.status.id {
        return Ok(Answer { name: name.to_owned(), ..first.clone() });
    }
    let mut refused = None;
    let is_connected = |missing: &Vec<String>| !missing.contains(&member.id);
    if member.client_urls.is_empty() && first.status.missing.as_ref().is_some_and(is_connected) {
        refused = Some("where clients reach it is known once there was a quorum".to_owned());
    }
    for url in &member.client_urls {
        let answer = async { ask(&at(url)?, name).await };
        match tokio::time::timeout(ANSWER_MAX, answer).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) if exit_of(&error) == Exit::Denied => refused = Some(error.to_string()),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Err(refused)
}

/// The clock is compared with the middle of the time that the answer took.
async fn ask(client: &Client, name: &str) -> Result<Answer> {
    let before = now_ms();
    let status: Status = client.get("/v1/status").await?;
    let middle = i64::midpoint(before, now_ms());
    let clock_offset_ms = i64::try_from(status.clock_ms).unwrap_or(i64::MAX) - middle;
    Ok(Answer { name: name.to_owned(), status, clock_offset_ms })
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// A member that does not let this command in is there all the same.
fn quorum(members: &[Member], answers: &[Answer], others: &Others) -> Finding {
    let voters: Vec<&Member> = members.iter().filter(|member| !member.is_learner).collect();
    let answers = |voter: &&&Member| answers.iter().any(|answer| answer.status.id == voter.id);
    let is_closed = |voter: &&&Member| others.closed.iter().any(|name| name == voter.called());
    let (up, closed) =
        (voters.iter().filter(answers).count(), voters.iter().filter(is_closed).count());
    let needed = voters.len() / 2 + 1;
    let mut told = format!("{up} of {} voters answer, {needed} are needed", voters.len());
    if !others.silent.is_empty() {
        told += &format!("; no answer from {}", others.silent.join(", "));
    }
    if let Some(reason) = &others.reason {
        told += &format!("; {} would not answer this command: {reason}", others.closed.join(", "));
    }
    match up + closed >= needed {
        true if others.silent.is_empty() && others.closed.is_empty() => {
            Finding::good("quorum", told)
        }
        true => Finding::warning("quorum", told),
        false => Finding::bad("quorum", told),
    }
}

fn leader(members: &[Member], answers: &[Answer]) -> Finding {
    let leaders: BTreeSet<Option<&str>> =
        answers.iter().map(|answer| answer.status.leader.as_deref()).collect();
    match leaders.into_iter().collect::<Vec<_>>()[..] {
        [Some(leader)] => {
            let name = members.iter().find(|member| member.id == leader);
            let name = name.map_or(leader, Member::called);
            Finding::good("leader", format!("{name} leads"))
        }
        [None] => Finding::bad("leader", "no member knows a leader; writes and reads wait"),
        _ => Finding::warning("leader", "members name different leaders: one was elected just now"),
    }
}

fn versions(answers: &[Answer]) -> Finding {
    let mut by_version = BTreeMap::<&str, Vec<&str>>::new();
    for answer in answers {
        by_version.entry(&answer.status.version).or_default().push(&answer.name);
    }
    match by_version.len() {
        1 => Finding::good("versions", format!("all run {}", answers[0].status.version)),
        _ => {
            let each = by_version.iter().map(|(v, names)| format!("{v} on {}", names.join(", ")));
            let each = each.collect::<Vec<_>>().join("; ");
            Finding::warning("versions", format!("{each}: finish the upgrade"))
        }
    }
}

fn clocks(answers: &[Answer]) -> Finding {
    let offsets = answers.iter().map(|answer| answer.clock_offset_ms);
    let (min, max) = (offsets.clone().min().unwrap_or(0), offsets.max().unwrap_or(0));
    let apart = max - min;
    if apart <= CLOCK_OFFSET_MAX_MS {
        return Finding::good("clocks", format!("they differ by {apart} ms"));
    }
    let each = answers.iter().map(|answer| format!("{} {:+}", answer.name, answer.clock_offset_ms));
    let each = each.collect::<Vec<_>>().join(", ");
    Finding::warning("clocks", format!("they differ by {apart} ms ({each}); synchronise them"))
}

/// Members that have applied the same hold the same.
fn states(answers: &[Answer]) -> Finding {
    let mut by_index = BTreeMap::<u64, BTreeSet<&str>>::new();
    for Answer { status, .. } in answers {
        by_index.entry(status.applied).or_default().insert(&status.digest);
    }
    if let Some((index, _)) = by_index.iter().find(|(_, digests)| digests.len() > 1) {
        let detail = format!(
            "members differ after entry {index}: that must never be; keep their data directories \
             and report it"
        );
        return Finding::bad("states", detail);
    }
    let newest = answers.iter().map(|answer| answer.status.applied).max().unwrap_or(0);
    let behind = |answer: &Answer| newest - answer.status.applied;
    let far = answers.iter().max_by_key(|answer| behind(answer)).filter(|a| behind(a) > 10_000);
    match far {
        Some(answer) => {
            let detail = format!("{} is {} entries behind", answer.name, behind(answer));
            Finding::warning("states", detail)
        }
        None => Finding::good("states", "members that have applied the same hold the same"),
    }
}

fn size(members: &[Member]) -> Finding {
    let voters = members.iter().filter(|member| !member.is_learner).count();
    let told = format!("{voters} voters bear the loss of {}", voters.saturating_sub(1) / 2);
    match voters {
        1 => Finding::warning("size", format!("{told}; three bear the loss of one")),
        even if even % 2 == 0 => {
            let detail = format!("{told}, as {} would with less to wait for", even - 1);
            Finding::warning("size", detail)
        }
        _ => Finding::good("size", told),
    }
}

/// Members on one host go down together.
fn hosts(members: &[Member]) -> Finding {
    let mut by_host = BTreeMap::<&str, BTreeSet<&str>>::new();
    for member in members.iter().filter(|member| !member.is_learner) {
        for url in &member.peer_urls {
            if let Ok((host, _, _)) = split_url(url) {
                by_host.entry(host).or_default().insert(&member.id);
            }
        }
    }
    let crowded = by_host.iter().max_by_key(|(_, members)| members.len());
    match crowded.filter(|(_, members)| members.len() > 1) {
        Some((host, members)) => {
            let detail = format!("{} voters are on {host} and go down together", members.len());
            Finding::warning("hosts", detail)
        }
        None => Finding::good("hosts", "each voter has a host of its own"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::doctor::State;

    fn answer(name: &str, applied: u64, digest: &str) -> Answer {
        let status = Status {
            version: "1".into(),
            consensus: None,
            cluster_id: "c".into(),
            id: name.into(),
            leader: Some("n1".into()),
            term: 1,
            committed: applied,
            applied,
            digest: digest.into(),
            is_learner: false,
            feature_level: 1,
            clock_ms: 0,
            missing: None,
            twice: Vec::new(),
            slow_writes: Vec::new(),
        };
        Answer { name: name.into(), status, clock_offset_ms: 0 }
    }

    fn member(id: &str, url: &str) -> Member {
        let (name, peer_urls) = (id.to_owned(), vec![url.to_owned()]);
        Member { id: id.into(), name, peer_urls, client_urls: vec![], is_learner: false }
    }

    #[test]
    fn differing_states_are_found_only_at_the_same_entry() {
        let (one, two) = (answer("n1", 5, "a"), answer("n2", 6, "b"));
        assert_eq!(states(&[one, two]).state, State::Good);
        let (one, two) = (answer("n1", 5, "a"), answer("n2", 5, "b"));
        assert_eq!(states(&[one, two]).state, State::Bad);
        let (one, two) = (answer("n1", 5, "a"), answer("n2", 50_000, "b"));
        assert_eq!(states(&[one, two]).state, State::Warning);
    }

    #[test]
    fn a_quorum_is_counted_among_voters() {
        let members = ["n1", "n2", "n3"].map(|id| member(id, &format!("http://{id}:1")));
        let found = |up: &[&str], closed: &[&str], silent: &[&str]| {
            let answers: Vec<Answer> = up.iter().map(|name| answer(name, 1, "a")).collect();
            let [closed, silent] =
                [closed, silent].map(|names| names.iter().copied().map(str::to_owned).collect());
            quorum(&members, &answers, &Others { closed, silent, reason: None }).state
        };
        assert_eq!(found(&["n1", "n2", "n3"], &[], &[]), State::Good);
        assert_eq!(found(&["n1", "n2"], &[], &["n3"]), State::Warning);
        assert_eq!(found(&["n1"], &["n2", "n3"], &[]), State::Warning);
        assert_eq!(found(&["n1"], &[], &["n2", "n3"]), State::Bad);
        assert_eq!(size(&members).state, State::Good);
        assert_eq!(size(&members[..2]).state, State::Warning);
    }

    #[test]
    fn voters_on_one_host_and_clocks_apart_are_told() {
        let apart = [member("n1", "http://a:1"), member("n2", "http://b:1")];
        assert_eq!(hosts(&apart).state, State::Good);
        let together = [member("n1", "http://a:1"), member("n2", "http://a:2")];
        assert_eq!(hosts(&together).state, State::Warning);
        let mut answers = [answer("n1", 1, "a"), answer("n2", 1, "a")];
        assert_eq!(clocks(&answers).state, State::Good);
        answers[1].clock_offset_ms = -2000;
        assert_eq!(clocks(&answers).state, State::Warning);
    }
}

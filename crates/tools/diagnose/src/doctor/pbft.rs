//! Checks the status and the independence of a PBFT store's members.

mod clocks;
mod independence;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use synod_client::roster::{poll_members, read_roster};
use synod_crypto::Ed25519;
use synod_pbft_client::{MemberCondition, PbftClusterStatus};

use super::DoctorFinding;
use clocks::ClockReadings;

/// The longest acceptable silence of a peer. Members exchange their status ten times a second.
const SILENCE_MAX: Duration = Duration::from_secs(5);

pub async fn check(path: &Path) -> Result<Vec<DoctorFinding>> {
    let epochs = match read_roster(path) {
        Ok(epochs) => epochs,
        Err(failure) => return Ok(vec![independence::duplicate_key(path).ok_or(failure)?]),
    };
    let start = Instant::now();
    let statuses = poll_members(epochs).await;
    let clocks = ClockReadings::new(&statuses, start);
    let roster = &statuses.epochs.current().roster;
    Ok(vec![
        check_quorum(&statuses, &clocks),
        check_members(&statuses),
        check_view(&statuses),
        clocks.finding(),
        check_evidence(&statuses),
        independence::check_hosts(roster, &independence::resolve(roster).await),
        independence::check_operators(roster),
        independence::check_keys(roster),
    ])
}

fn check_quorum(statuses: &PbftClusterStatus, clocks: &ClockReadings<'_>) -> DoctorFinding {
    let roster = &statuses.epochs.current().roster;
    let healthy = roster
        .members()
        .iter()
        .filter(|member| statuses.is_healthy(member) && !clocks.is_skewed(&member.name));
    let (healthy, total, needed) = (healthy.count(), roster.members().len(), roster.quorum());
    let summary = format!("{healthy} of {total} members are healthy, {needed} are needed");
    match healthy.checked_sub(needed) {
        None => DoctorFinding::bad("quorum", format!("{summary}; the store may be unavailable")),
        Some(0) => DoctorFinding::warning(
            "quorum",
            format!("{summary}; no margin is left, and one more fault stops the store"),
        ),
        Some(margin) => DoctorFinding::good("quorum", format!("{summary}; {margin} more may fail")),
    }
}

fn check_members(statuses: &PbftClusterStatus) -> DoctorFinding {
    let mut problems = Vec::new();
    for (member, response) in &statuses.members {
        let name = &member.name;
        problems.extend(match (response, statuses.condition(member)) {
            (Err(reason), _) => Some(format!("{name} does not respond ({reason})")),
            (Ok(overview), MemberCondition::Behind) => {
                let (epoch, view, executed) =
                    (overview.status.epoch, overview.status.view, overview.status.executed);
                Some(format!(
                    "{name} is behind, at position {executed} in epoch {epoch}, view {view}"
                ))
            }
            (Ok(_), MemberCondition::NonVoter) => Some(format!(
                "{name} has no vote, since it runs with an old key: restart it with the key {:?}",
                member.key
            )),
            (Ok(_), _) => {
                statuses.silent_for(member).filter(|time| *time > SILENCE_MAX).map(|time| {
                    format!(
                        "{name} responds here, but its peers have received nothing from it for \
                         {} s",
                        time.as_secs()
                    )
                })
            }
        });
    }
    match problems.is_empty() {
        true => DoctorFinding::good("members", "all respond, vote and keep up"),
        false => DoctorFinding::warning("members", problems.join("; ")),
    }
}

fn check_view(statuses: &PbftClusterStatus) -> DoctorFinding {
    let Some(view) = statuses.view() else {
        return DoctorFinding::warning("view", "too few members respond to determine the view");
    };
    let members = statuses.members.iter().map(|(member, _)| member);
    let changing =
        members.filter(|member| statuses.condition(member) == MemberCondition::ChangingView);
    let changing: Vec<&str> = changing.map(|member| &*member.name).collect();
    let primary = statuses.epochs.current().roster.primary(view);
    let summary = format!("{} is the primary of view {view}", primary.name);
    if !changing.is_empty() {
        DoctorFinding::warning("view", format!("{summary}; changing view: {}", changing.join(", ")))
    } else if statuses.condition(primary) != MemberCondition::Primary {
        DoctorFinding::warning(
            "view",
            format!(
                "{summary}, and is {}; the next request replaces it",
                statuses.condition(primary)
            ),
        )
    } else {
        DoctorFinding::good("view", summary)
    }
}

/// Checks for evidence of conflicting votes. Evidence against a retired key needs no action.
fn check_evidence(statuses: &PbftClusterStatus) -> DoctorFinding {
    let members = statuses.members.iter().map(|(member, _)| member);
    let equivocators: Vec<&str> =
        members.filter(|it| statuses.has_equivocated(it)).map(|it| &*it.name).collect();
    if !equivocators.is_empty() {
        let detail = format!(
            "{} signed votes that contradict each other; `synod evidence list` shows them, and `synod \
             roster replace-member` or `set-key` retires a key",
            equivocators.join(", ")
        );
        return DoctorFinding::bad("evidence", detail);
    }
    match statuses.evidence.iter().find_map(|it| it.culprit(&Ed25519, &statuses.epochs)) {
        Some(former) => DoctorFinding::good(
            "evidence",
            format!("only against retired keys, such as that of {}", former.name),
        ),
        None => {
            DoctorFinding::good("evidence", "no member is known to have signed conflicting votes")
        }
    }
}

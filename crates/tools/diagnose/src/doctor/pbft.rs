//! Checks of a PBFT store: how its members stand, and whether they are independent.

mod clocks;
mod independence;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use synod_client::roster::{poll_members, read_roster};
use synod_crypto::Ed25519;
use synod_pbft_client::{MemberCondition, PbftClusterStatus};

use super::Finding;
use clocks::Clocks;

/// Members tell each other how they stand ten times a second.
const UNHEARD_MAX: Duration = Duration::from_secs(5);

pub async fn check(path: &Path) -> Result<Vec<Finding>> {
    let epochs = match read_roster(path) {
        Ok(epochs) => epochs,
        Err(failure) => return Ok(vec![independence::duplicate_key(path).ok_or(failure)?]),
    };
    let start = Instant::now();
    let survey = poll_members(epochs).await;
    let clocks = Clocks::of(&survey, start);
    let roster = &survey.epochs.current().roster;
    Ok(vec![
        quorum(&survey, &clocks),
        members(&survey),
        view(&survey),
        clocks.finding(),
        evidence(&survey),
        independence::hosts(roster, &independence::resolve(roster).await),
        independence::operators(roster),
        independence::keys(roster),
    ])
}

fn quorum(survey: &PbftClusterStatus, clocks: &Clocks<'_>) -> Finding {
    let roster = &survey.epochs.current().roster;
    let sound =
        roster.members().iter().filter(|it| survey.is_healthy(it) && !clocks.is_wrong(&it.name));
    let (sound, all, needed) = (sound.count(), roster.members().len(), roster.quorum());
    let told = format!("{sound} of {all} members are sound, {needed} are needed");
    match sound.checked_sub(needed) {
        None => Finding::bad("quorum", format!("{told}; the store may not answer")),
        Some(0) => Finding::warning(
            "quorum",
            format!("{told}; no margin is left, and one more fault stops the store"),
        ),
        Some(margin) => Finding::good("quorum", format!("{told}; {margin} more may fail")),
    }
}

fn members(survey: &PbftClusterStatus) -> Finding {
    let mut troubles = Vec::new();
    for (member, said) in &survey.members {
        let name = &member.name;
        troubles.extend(match (said, survey.condition(member)) {
            (Err(reason), _) => Some(format!("{name} is silent ({reason})")),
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
                survey.silent_for(member).filter(|time| *time > UNHEARD_MAX).map(|time| {
                    format!(
                        "{name} answers here, and its peers have not heard it for {} s",
                        time.as_secs()
                    )
                })
            }
        });
    }
    match troubles.is_empty() {
        true => Finding::good("members", "all answer, vote and keep up"),
        false => Finding::warning("members", troubles.join("; ")),
    }
}

fn view(survey: &PbftClusterStatus) -> Finding {
    let Some(view) = survey.view() else {
        return Finding::warning("view", "too few members answer to tell");
    };
    let members = survey.members.iter().map(|(member, _)| member);
    let changing =
        members.filter(|member| survey.condition(member) == MemberCondition::ChangingView);
    let changing: Vec<&str> = changing.map(|member| &*member.name).collect();
    let primary = survey.epochs.current().roster.primary(view);
    let told = format!("{} is the primary of view {view}", primary.name);
    if !changing.is_empty() {
        Finding::warning("view", format!("{told}; changing view: {}", changing.join(", ")))
    } else if survey.condition(primary) != MemberCondition::Primary {
        Finding::warning(
            "view",
            format!("{told}, and is {}; the next request replaces it", survey.condition(primary)),
        )
    } else {
        Finding::good("view", told)
    }
}

/// Evidence against a key that is retired needs no more action.
fn evidence(survey: &PbftClusterStatus) -> Finding {
    let members = survey.members.iter().map(|(member, _)| member);
    let liars: Vec<&str> =
        members.filter(|it| survey.has_equivocated(it)).map(|it| &*it.name).collect();
    if !liars.is_empty() {
        let detail = format!(
            "{} signed votes that contradict each other; `synod evidence list` shows them, and `synod \
             roster replace-member` or `set-key` retires a key",
            liars.join(", ")
        );
        return Finding::bad("evidence", detail);
    }
    match survey.evidence.iter().find_map(|it| it.culprit(&Ed25519, &survey.epochs)) {
        Some(former) => Finding::good(
            "evidence",
            format!("only against retired keys, such as that of {}", former.name),
        ),
        None => Finding::good("evidence", "no member is known to have lied"),
    }
}

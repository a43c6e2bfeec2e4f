//! One operator's consent to a change of the roster.

use anyhow::Result;
use serde_json::json;
use synod_cli_session::Session;
use synod_client::roster::poll_members;
use synod_operation::{Failure, FailureKind};
use synod_pbft::{EpochChain, Hash, PublicKey, Roster, RosterMember};
use synod_pbft_client::{Endorsement, EndorsementCount, MemberCondition, PbftClusterStatus};
use synod_term::{Exit, Output};

use super::RosterArgs;
use super::change::Change;
use crate::trust::{store_failure, witnessed};
use crate::vouchers::Vouchers;

/// How a change stands after this command.
enum Standing {
    /// This endorsement was counted, and may have been the last one needed.
    Endorsed(EndorsementCount, Vouchers),
    InForceAlready,
}

pub(super) async fn run(session: &Session, args: &RosterArgs, change: &Change) -> Result<Exit> {
    let before = witnessed(args.roster.survey().await?)?;
    let next = change.applied(&before.epochs)?;
    // The key is looked at later: the change may have retired it.
    let (standing, notes) = match next == before.epochs.current().roster {
        true => (Standing::InForceAlready, Vec::new()),
        false => {
            let own = own_name(args, &before.epochs)?;
            if !args.force {
                check_quorum(&before, &next)?;
            }
            let standing = endorse(args, change, before.epochs.clone(), &next).await?;
            (standing, rivals(&before.endorsements(), own, next.digest()))
        }
    };
    match args.output {
        Output::Json => session.terminal.data(&standing.json(&next).to_string())?,
        Output::Table => session.terminal.say(&standing.text(change, &next)),
    }
    if let Standing::Endorsed(_, vouchers) = &standing {
        for note in &notes {
            session.terminal.say(note);
        }
        vouchers.tell(&session.terminal);
    }
    Ok(Exit::Done)
}

/// The name of the member whose key signs.
fn own_name<'a>(args: &RosterArgs, epochs: &'a EpochChain) -> Result<&'a str, Failure> {
    let key = PublicKey(args.signing.key()?.public_key());
    let Some(member) = epochs.current().roster.member_by_key(key) else {
        let message = format!(
            "nothing was endorsed: the key {key} is no member's. Each operator runs this command with \
             the --signing-key of its own member"
        );
        return Err(Failure::new(FailureKind::Denied, message));
    };
    Ok(&member.name)
}

/// A store without a quorum cannot take a change back. Only members that run as `next` lists them count.
fn check_quorum(survey: &PbftClusterStatus, next: &Roster) -> Result<(), Failure> {
    let current = &survey.epochs.current().roster;
    let absence = |member: &RosterMember| {
        let why = match (current.member(member.id), survey.condition(member)) {
            (None, _) => "is new",
            (Some(now), _) if now != member => "must be restarted after the change",
            (_, MemberCondition::Silent) => "does not answer",
            (_, MemberCondition::NonVoter) => "runs with an old key",
            _ => return None,
        };
        Some(format!("{} {why}", member.name))
    };
    let missing: Vec<String> = next.members().iter().filter_map(absence).collect();
    let (all, needed) = (next.members().len(), next.quorum());
    let left = all - missing.len();
    if left >= needed {
        return Ok(());
    }
    let message = format!(
        "nothing was endorsed: after this change {left} of {all} members would vote, and the store \
         stops with fewer than {needed} ({}). First bring back the members that are away, or replace \
         one that is lost with `synod roster replace-member`; --force endorses all the same",
        missing.join("; ")
    );
    let kind = if survey.response_count() < current.quorum() {
        FailureKind::Unreachable
    } else {
        FailureKind::Conflict
    };
    Err(Failure::new(kind, message))
}

/// What an endorsement of `next` by the member `own` means for the other changes under way.
fn rivals(under_way: &[Endorsement], own: &str, next: Hash) -> Vec<String> {
    let mut notes = Vec::new();
    for Endorsement { roster, members } in under_way.iter().filter(|it| it.roster != next) {
        let others: Vec<&str> =
            members.iter().map(String::as_str).filter(|it| *it != own).collect();
        if others.len() < members.len() {
            notes.push(format!("this replaces the endorsement of roster {roster:?} by {own}"));
        }
        if !others.is_empty() {
            notes.push(format!(
                "another change, roster {roster:?}, was endorsed by {}; when one change takes effect, \
                 the others lapse",
                others.join(", ")
            ));
        }
    }
    notes
}

async fn endorse(
    args: &RosterArgs,
    change: &Change,
    epochs: EpochChain,
    next: &Roster,
) -> Result<Standing> {
    let quorum = args.signing.connect(epochs.clone()).await?;
    // The next roster was computed from this one. On top of a later one it would undo a change.
    let answer = match quorum.epochs() == epochs {
        true => quorum.endorse(next.clone()).await.map_err(|error| store_failure(&error)),
        false => Err(Failure::new(
            FailureKind::Conflict,
            "nothing was endorsed: the roster has changed meanwhile; try again",
        )),
    };
    match answer.map(Vouchers::split) {
        Ok((endorsed, vouchers)) => Ok(Standing::Endorsed(endorsed, vouchers)),
        // Other operators may have completed the change meanwhile.
        Err(_) if is_in_force(change, &poll_members(epochs).await.epochs) => {
            Ok(Standing::InForceAlready)
        }
        Err(failure) => Err(failure.into()),
    }
}

fn is_in_force(change: &Change, epochs: &EpochChain) -> bool {
    change.applied(epochs).is_ok_and(|next| next == epochs.current().roster)
}

impl Standing {
    fn json(&self, next: &Roster) -> serde_json::Value {
        let roster = next.digest().to_string();
        match self {
            Self::InForceAlready => json!({ "in_force": true, "roster": roster }),
            Self::Endorsed(EndorsementCount { count, needed }, vouchers) => vouchers.beside(json!({
                "in_force": count >= needed, "roster": roster, "endorsed": count, "needed": needed,
            })),
        }
    }

    fn text(&self, change: &Change, next: &Roster) -> String {
        let step = |word: &str| {
            change.next_step().map(|step| format!("\n{word}: {step}")).unwrap_or_default()
        };
        let Self::Endorsed(EndorsementCount { count, needed }, _) = self else {
            return format!("the change is in force already{}", step("next"));
        };
        let counted = format!("roster {:?} has {count} of {needed} endorsements", next.digest());
        match needed.saturating_sub(*count) {
            0 => format!("{counted}; the change is in force{}", step("next")),
            missing => format!(
                "{counted}; the change is not in force yet\nnext: {missing} more must run this command, \
                 each with its own member's key{}",
                step("then")
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_changes_and_a_replaced_endorsement_are_told() {
        let (one, other) = (Hash([1; 32]), Hash([2; 32]));
        let under_way = [Endorsement { roster: one, members: vec!["n1".into(), "n2".into()] }];
        assert!(rivals(&under_way, "n1", one).is_empty());
        let notes = rivals(&under_way, "n1", other);
        assert!(notes[0].contains("replaces") && notes[1].contains("by n2;"), "{notes:?}");
        let notes = rivals(&under_way, "n3", other);
        assert!(notes.len() == 1 && notes[0].contains("by n1, n2;"), "{notes:?}");
    }
}

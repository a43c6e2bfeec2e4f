//! Submits one operator's endorsement (signed approval) of a roster change. The change takes effect
//! once a quorum of members has endorsed the same next roster.

use anyhow::Result;
use serde_json::json;
use synod_cli_session::CliSession;
use synod_client::roster::poll_members;
use synod_operation::{Failure, FailureKind};
use synod_pbft::{EpochChain, Hash, PublicKey, Roster, RosterMember};
use synod_pbft_client::{Endorsement, EndorsementCount, MemberCondition, PbftClusterStatus};
use synod_term::{Exit, OutputFormat};

use super::RosterArgs;
use super::change::RosterChangeCommand;
use crate::pbft_args::{require_weak_quorum, store_failure};
use crate::signers::ResponseSigners;

enum EndorseOutcome {
    /// This endorsement was counted, and may have been the last one needed.
    Endorsed(EndorsementCount, ResponseSigners),
    AlreadyInForce,
}

pub(super) async fn run(
    session: &CliSession,
    args: &RosterArgs,
    change: &RosterChangeCommand,
) -> Result<Exit> {
    let cluster_status = require_weak_quorum(args.roster.query_members().await?)?;
    let next = change.next_roster(&cluster_status.epochs)?;
    // Check whether the change is already in force before validating the signing key, which the
    // change may have retired.
    let (outcome, notes) = match next == cluster_status.epochs.current().roster {
        true => (EndorseOutcome::AlreadyInForce, Vec::new()),
        false => {
            let signer = signer_name(args, &cluster_status.epochs)?;
            if !args.force {
                check_quorum(&cluster_status, &next)?;
            }
            let outcome = endorse(args, change, cluster_status.epochs.clone(), &next).await?;
            (outcome, competing_change_notes(&cluster_status.endorsements(), signer, next.digest()))
        }
    };
    match args.output {
        OutputFormat::Json => session.terminal.print(&outcome.to_json(&next).to_string())?,
        OutputFormat::Table => session.terminal.info(&outcome.to_text(change, &next)),
    }
    if let EndorseOutcome::Endorsed(_, signers) = &outcome {
        for note in &notes {
            session.terminal.info(note);
        }
        signers.print(&session.terminal);
    }
    Ok(Exit::Success)
}

/// Returns the name of the member that owns the signing key.
fn signer_name<'a>(args: &RosterArgs, epochs: &'a EpochChain) -> Result<&'a str, Failure> {
    let key = PublicKey(args.signing.key()?.public_key());
    let Some(member) = epochs.current().roster.member_by_key(key) else {
        let message = format!(
            "nothing was endorsed: the key {key} belongs to no member. Each operator runs this \
             command with the --signing-key of its own member"
        );
        return Err(Failure::new(FailureKind::Denied, message));
    };
    Ok(&member.name)
}

/// Fails if `next` would lack a quorum, since the change could then never be reverted. Counts only
/// members that already run with the key and addresses that `next` gives them.
fn check_quorum(cluster_status: &PbftClusterStatus, next: &Roster) -> Result<(), Failure> {
    let current = &cluster_status.epochs.current().roster;
    let unavailable_reason = |member: &RosterMember| {
        let reason = match (current.member(member.id), cluster_status.condition(member)) {
            (None, _) => "is new",
            (Some(existing), _) if existing != member => "must be restarted after the change",
            (_, MemberCondition::Unresponsive) => "does not respond",
            (_, MemberCondition::NonVoter) => "runs with an old key",
            _ => return None,
        };
        Some(format!("{} {reason}", member.name))
    };
    let missing: Vec<String> = next.members().iter().filter_map(unavailable_reason).collect();
    let (total, needed) = (next.members().len(), next.quorum());
    let voting = total - missing.len();
    if voting >= needed {
        return Ok(());
    }
    let message = format!(
        "nothing was endorsed: after this change {voting} of {total} members would vote, and the \
         store stops with fewer than {needed} ({}). First bring back the members that are down, \
         or replace one that is lost with `synod roster replace-member`; --force endorses anyway",
        missing.join("; ")
    );
    let kind = if cluster_status.response_count() < current.quorum() {
        FailureKind::Unreachable
    } else {
        FailureKind::Conflict
    };
    Err(Failure::new(kind, message))
}

/// Describes how the endorsement of `next` by `signer` affects other pending changes.
fn competing_change_notes(pending: &[Endorsement], signer: &str, next: Hash) -> Vec<String> {
    let mut notes = Vec::new();
    for Endorsement { roster, members } in pending.iter().filter(|entry| entry.roster != next) {
        let others: Vec<&str> =
            members.iter().map(String::as_str).filter(|entry| *entry != signer).collect();
        if others.len() < members.len() {
            notes.push(format!("this replaces the endorsement of roster {roster:?} by {signer}"));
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
    change: &RosterChangeCommand,
    epochs: EpochChain,
    next: &Roster,
) -> Result<EndorseOutcome> {
    let client = args.signing.connect(epochs.clone()).await?;
    // `next` is based on `epochs`. Endorsing it in a later epoch would revert another change.
    let response = match client.epochs() == epochs {
        true => client.endorse(next.clone()).await.map_err(|error| store_failure(&error)),
        false => Err(Failure::new(
            FailureKind::Conflict,
            "nothing was endorsed: the roster has changed meanwhile; try again",
        )),
    };
    match response.map(ResponseSigners::split) {
        Ok((endorsed, signers)) => Ok(EndorseOutcome::Endorsed(endorsed, signers)),
        // Other operators may have completed the change meanwhile.
        Err(_) if is_in_force(change, &poll_members(epochs).await.epochs) => {
            Ok(EndorseOutcome::AlreadyInForce)
        }
        Err(failure) => Err(failure.into()),
    }
}

fn is_in_force(change: &RosterChangeCommand, epochs: &EpochChain) -> bool {
    change.next_roster(epochs).is_ok_and(|next| next == epochs.current().roster)
}

impl EndorseOutcome {
    fn to_json(&self, next: &Roster) -> serde_json::Value {
        let roster = next.digest().to_string();
        match self {
            Self::AlreadyInForce => json!({ "in_force": true, "roster": roster }),
            Self::Endorsed(EndorsementCount { count, needed }, signers) => signers.add_to_json(json!({
                "in_force": count >= needed, "roster": roster, "endorsed": count, "needed": needed,
            })),
        }
    }

    fn to_text(&self, change: &RosterChangeCommand, next: &Roster) -> String {
        let step = |label: &str| {
            change.next_step().map(|step| format!("\n{label}: {step}")).unwrap_or_default()
        };
        let Self::Endorsed(EndorsementCount { count, needed }, _) = self else {
            return format!("the change is in force already{}", step("next"));
        };
        let summary = format!("roster {:?} has {count} of {needed} endorsements", next.digest());
        match needed.saturating_sub(*count) {
            0 => format!("{summary}; the change is in force{}", step("next")),
            missing => format!(
                "{summary}; the change is not in force yet\nnext: {missing} more must run this command, \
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
    fn reports_competing_and_replaced_endorsements() {
        let (one, other) = (Hash([1; 32]), Hash([2; 32]));
        let pending = [Endorsement { roster: one, members: vec!["n1".into(), "n2".into()] }];
        assert!(competing_change_notes(&pending, "n1", one).is_empty());
        let notes = competing_change_notes(&pending, "n1", other);
        assert!(notes[0].contains("replaces") && notes[1].contains("by n2;"), "{notes:?}");
        let notes = competing_change_notes(&pending, "n3", other);
        assert!(notes.len() == 1 && notes[0].contains("by n1, n2;"), "{notes:?}");
    }
}

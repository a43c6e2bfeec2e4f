//! `synod roster show`.

use anyhow::Result;
use serde_json::{Value, json};
use synod_cli_session::CliSession;
use synod_pbft::{AccessLevel, PbftOverview, RosterClient, RosterMember, View};
use synod_pbft_client::{Endorsement, MemberCondition, PbftClusterStatus};
use synod_term::{Exit, OutputFormat, Table, TableCell, Terminal, Tone};

use crate::evidence;

/// Prints the roster. Exits with 1 if no quorum responds, like `synod doctor`.
pub(super) fn run(
    session: &CliSession,
    cluster_status: &PbftClusterStatus,
    output: OutputFormat,
) -> Result<Exit> {
    let terminal = session.terminal;
    match output {
        OutputFormat::Json => {
            terminal.print(&serde_json::to_string_pretty(&to_json(cluster_status))?)?;
        }
        OutputFormat::Table => terminal.print(&to_text(cluster_status, &terminal.for_stdout()))?,
    }
    let (responses, needed) =
        (cluster_status.response_count(), cluster_status.epochs.current().roster.quorum());
    if responses < needed {
        terminal.error(&format!(
            "no quorum: only {responses} of the required {needed} members responded"
        ));
        return Ok(Exit::Failed);
    }
    Ok(Exit::Success)
}

fn to_text(cluster_status: &PbftClusterStatus, terminal: &Terminal) -> String {
    let committee = cluster_status.epochs.current();
    let roster = &committee.roster;
    let header = format!(
        "cluster {} ({:?}), epoch {}: {} members, f = {}, quorum {}",
        synod_term::printable(roster.cluster(), false),
        committee.cluster,
        committee.epoch,
        roster.members().len(),
        roster.max_faulty(),
        roster.quorum()
    );
    let mut parts =
        vec![header, member_table(cluster_status).render(terminal, usize::MAX).join("\n")];
    if !roster.clients().is_empty() {
        parts.push(client_table(roster.clients()).render(terminal, usize::MAX).join("\n"));
    }
    if let pending @ [_, ..] = &*cluster_status.endorsements() {
        parts.push(
            endorsement_table(pending, roster.quorum()).render(terminal, usize::MAX).join("\n"),
        );
    }
    if !cluster_status.evidence.is_empty() {
        parts.push(evidence::table(cluster_status).render(terminal, usize::MAX).join("\n"));
    }
    parts.join("\n\n")
}

fn member_table(cluster_status: &PbftClusterStatus) -> Table<9> {
    let header =
        ["MEMBER", "STATE", "VIEW", "EXECUTED", "STABLE", "KEY", "OPERATOR", "ADDRESS", "NOTE"];
    let mut table = Table::new(header);
    for (member, response) in &cluster_status.members {
        let status = response.as_ref().ok().map(|overview| overview.status);
        let counters =
            status.map(|status| [status.view.get(), status.executed.get(), status.stable.get()]);
        let counter = |index: usize| {
            counters.map_or("-".into(), |counters| counters[index].to_string().into())
        };
        table.add_row([
            member.name.as_str().into(),
            state_cell(cluster_status.condition(member)),
            counter(0),
            counter(1),
            counter(2),
            format!("{:?}", member.key).into(),
            if member.operator.is_empty() { "-" } else { &member.operator }.into(),
            member.client_address.as_str().into(),
            member_note(cluster_status, member, response).into(),
        ]);
    }
    table
}

fn state_cell(condition: MemberCondition) -> TableCell {
    let tone = match condition {
        MemberCondition::Backup | MemberCondition::Primary => Tone::Success,
        MemberCondition::Behind | MemberCondition::ChangingView | MemberCondition::NonVoter => {
            Tone::Warning
        }
        MemberCondition::Unresponsive => Tone::Error,
    };
    TableCell::styled(condition.to_string(), tone)
}

fn member_note(
    cluster_status: &PbftClusterStatus,
    member: &RosterMember,
    response: &Result<PbftOverview, String>,
) -> String {
    let equivocation_note = cluster_status.has_equivocated(member).then(|| "has lied".to_owned());
    let silence = cluster_status.silent_for(member).filter(|time| time.as_secs() > 0);
    let silence = silence.map(|time| format!("not seen by its peers for {} s", time.as_secs()));
    [equivocation_note, silence, response.as_ref().err().cloned()]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join("; ")
}

fn client_table(clients: &[RosterClient]) -> Table<3> {
    let mut table = Table::new(["CLIENT", "ACCESS", "KEY"]);
    for RosterClient { name, key, access } in clients {
        table.add_row([
            name.as_str().into(),
            access_name(*access).into(),
            format!("{key:?}").into(),
        ]);
    }
    table
}

fn endorsement_table(pending: &[Endorsement], needed: usize) -> Table<3> {
    let mut table = Table::new(["NEXT ROSTER", "ENDORSEMENTS", "BY"]);
    for Endorsement { roster, members } in pending {
        let count = format!("{} of {needed}", members.len());
        table.add_row([format!("{roster:?}").into(), count.into(), members.join(", ").into()]);
    }
    table
}

fn access_name(access: AccessLevel) -> &'static str {
    match access {
        AccessLevel::Read => "read",
        AccessLevel::Write => "write",
    }
}

fn to_json(cluster_status: &PbftClusterStatus) -> Value {
    let committee = cluster_status.epochs.current();
    let roster = &committee.roster;
    let client = |RosterClient { name, key, access }: &RosterClient| json!({ "name": name, "key": key.to_string(), "access": access_name(*access) });
    let endorsement =
        |Endorsement { roster, members }| json!({ "roster": roster.to_string(), "by": members });
    json!({
        "cluster": roster.cluster(),
        "id": committee.cluster.to_string(),
        "epoch": committee.epoch.get(),
        "f": roster.max_faulty(),
        "quorum": roster.quorum(),
        "view": cluster_status.view().map(View::get),
        "primary": cluster_status.view().map(|view| &roster.primary(view).name),
        "members": Value::from_iter(cluster_status.members.iter().map(|(member, response)| member_json(cluster_status, member, response))),
        "clients": Value::from_iter(roster.clients().iter().map(client)),
        "endorsements": Value::from_iter(cluster_status.endorsements().into_iter().map(endorsement)),
        "evidence": evidence::list_json(cluster_status),
    })
}

fn member_json(
    cluster_status: &PbftClusterStatus,
    member: &RosterMember,
    response: &Result<PbftOverview, String>,
) -> Value {
    let status = response.as_ref().ok().map(|overview| overview.status);
    json!({
        "name": member.name,
        "id": member.id.to_string(),
        "key": member.key.to_string(),
        "peer": member.peer_address,
        "client": member.client_address,
        "operator": Some(&member.operator).filter(|operator| !operator.is_empty()),
        "state": cluster_status.condition(member).to_string().replace(' ', "-"),
        "view": status.map(|status| status.view.get()),
        "executed": status.map(|status| status.executed.get()),
        "stable": status.map(|status| status.stable.get()),
        "unheard_ms": cluster_status.silent_for(member).and_then(|time| u64::try_from(time.as_millis()).ok()),
        "error": response.as_ref().err(),
    })
}

//! `synod member`: lists and changes the members of a cluster.

mod readdress;

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_api::{ClusterMember, MemberAddition, MemberList, MemberStatus, MemberUpdate};
use synod_cli_session::{CliSession, block_on};
use synod_client::AdminClient;
use synod_diagnose::doctor::cluster::NO_QUORUM_REMEDY;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_term::{Exit, OutputFormat, Table};

use crate::endpoint::EndpointArgs;
use crate::lost_quorum;

/// List and change the members of a cluster.
///
/// Name any member with --endpoint, or run the command on a member's machine with its --data-dir. A
/// removal that would leave too few running voters for a quorum is refused. To replace a lost
/// member, remove it, then start a new member with `synod server --join`.
#[derive(Debug, Args)]
pub struct MemberArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,

    #[command(subcommand)]
    command: MemberCommand,
}

/// The timeout for a quorum read of the member list. It allows for a quorum that is just
/// re-forming.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Subcommand)]
enum MemberCommand {
    /// List the members
    List {
        /// Show the view of the contacted member alone, which needs no quorum
        #[arg(long)]
        local: bool,
    },
    /// Add a member; start it afterwards with `synod server --join`
    Add {
        /// The URL at which other members will reach the new member, such as http://10.0.0.4:2380
        #[arg(value_name = "PEER_URL", required = true)]
        peer_urls: Vec<String>,
        /// Add the member as a learner, which receives the log but does not vote
        #[arg(long)]
        learner: bool,
    },
    /// Print a join token for one new member, valid for an hour; for clusters started with --init
    Invite,
    /// Hand the certificate authority to another member, which can then invite and admit members
    ///
    /// Contact a member that has authority.pem. It sends the key over the members' encrypted
    /// connection, and the receiver needs no restart.
    ShareAuthority {
        /// The receiving member's name or id
        member: String,
    },
    /// Remove a member
    Remove {
        /// The member's name or id
        member: String,
    },
    /// Promote a learner that has caught up to a voter
    Promote {
        /// The learner's name or id
        member: String,
    },
    /// Change a member's peer URLs
    Update {
        /// The member's name or id
        member: String,
        /// The new URLs at which other members reach this member
        #[arg(value_name = "PEER_URL", required = true)]
        peer_urls: Vec<String>,
    },
    /// Give members new peer URLs when so many have moved that there is no quorum
    ///
    /// Stop all members. Run this command with the same arguments on the --data-dir of each, then
    /// start each with its new --listen-peer. While there is a quorum, use `synod member update`.
    Readdress {
        /// A member's name, id or former URL, and its new URL, such as n1=http://10.0.1.1:2380
        #[arg(value_name = "NAME=URL", required = true)]
        moves: Vec<String>,
    },
    /// Transfer leadership to another voter
    Transfer {
        /// The name or id of the new leader [default: the most up-to-date voter]
        member: Option<String>,
    },
}

pub fn run(session: &CliSession, args: &MemberArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &CliSession, args: &MemberArgs) -> Result<Exit> {
    if let MemberCommand::Readdress { moves } = &args.command {
        return readdress::run(session, moves, args.output);
    }
    let client = args.endpoint.member_client(session)?;
    let status = client.show_status().await?;
    if status.is_pbft() {
        check_pbft_command(session, &args.command)?;
    }
    match dispatch(session, args, &client, &status).await {
        Err(error) if kind_of(&error) == FailureKind::Unreachable => {
            let cause = match tokio::time::timeout(QUORUM_TIMEOUT, diagnose_quorum(&client)).await {
                Ok(None) => lost_quorum::describe(session, &args.endpoint).await,
                cause => cause.unwrap_or_default(),
            };
            let cause = cause.map(|cause| lost_quorum::adapt_remedy(session, &cause));
            Err(cause.map(|cause| lost_quorum::with_cause(&cause, &error)).unwrap_or(error))
        }
        result => result,
    }
}

/// Returns the missing voters and the next step, if the contacted member reaches too few voters for a quorum.
async fn diagnose_quorum(client: &AdminClient) -> Option<String> {
    let status = client.show_status().await.ok()?;
    let MemberList { members } = client.list_members_locally().await.ok()?;
    describe_missing_voters(&members, &status)
}

fn describe_missing_voters(members: &[ClusterMember], status: &MemberStatus) -> Option<String> {
    let missing = voters_blocking_quorum(members, status)?;
    let voters = members.iter().filter(|member| !member.is_learner).count();
    Some(format!(
        "no quorum: {} of {voters} voters respond; there is no connection to {}. {NO_QUORUM_REMEDY}",
        voters - missing.len(),
        missing.join(", ")
    ))
}

/// Returns the names of the missing voters, unless the others are a quorum.
fn voters_blocking_quorum<'a>(
    members: &'a [ClusterMember],
    status: &MemberStatus,
) -> Option<Vec<&'a str>> {
    let voters = || members.iter().filter(|member| !member.is_learner);
    let mut missing: Vec<&str> = voters()
        .filter(|voter| is_missing(voter, status))
        .map(ClusterMember::display_name)
        .collect();
    missing.sort_unstable();
    (!missing.is_empty() && missing.len() * 2 >= voters().count()).then_some(missing)
}

async fn dispatch(
    session: &CliSession,
    args: &MemberArgs,
    client: &AdminClient,
    status: &MemberStatus,
) -> Result<Exit> {
    let report = match &args.command {
        MemberCommand::List { local } => {
            return list(session, client, status, args, *local).await;
        }
        MemberCommand::Add { peer_urls, learner } => {
            let member = MemberAddition { peer_urls: peer_urls.clone(), learner: *learner };
            let added = client.add_member(&member).await?;
            let id = &added.id;
            let next = "start it with `synod server --join`";
            MemberChangeReport { json: json!(added), text: format!("member {id} is added; {next}") }
        }
        MemberCommand::Invite => {
            let invitation = client.create_invitation().await?;
            if args.output == OutputFormat::Table {
                // Print the token to stdout, so that scripts can capture it.
                session.terminal.print(&invitation.token)?;
            }
            let text = format!("valid for {} s and one member", invitation.seconds);
            MemberChangeReport { json: json!(invitation), text }
        }
        MemberCommand::Readdress { .. } => unreachable!("handled before connecting"),
        MemberCommand::ShareAuthority { member } => {
            let id = resolve_member_id(client, member).await?;
            client.share_authority(&id).await?;
            let text =
                format!("member {id} holds the authority now, and can invite and admit members");
            MemberChangeReport { json: json!({ "id": id, "done": "shared" }), text }
        }
        MemberCommand::Remove { member } => {
            let id = resolve_member_id(client, member).await?;
            client.remove_member(&id).await?;
            MemberChangeReport::new(&id, "removed")
        }
        MemberCommand::Promote { member } => {
            let id = resolve_member_id(client, member).await?;
            client.promote_member(&id).await?;
            MemberChangeReport::new(&id, "promoted")
        }
        MemberCommand::Update { member, peer_urls } => {
            let id = resolve_member_id(client, member).await?;
            client.update_member(&id, &MemberUpdate { peer_urls: peer_urls.clone() }).await?;
            let mut report = MemberChangeReport::new(&id, "updated");
            report.text +=
                "; it counts as down until it runs there, so start it before you update another";
            report
        }
        MemberCommand::Transfer { member } => {
            let to = match member {
                Some(member) => Some(resolve_member_id(client, member).await?),
                None => None,
            };
            let leader = client.transfer_leadership(to).await?;
            let text = format!("member {} is the leader", leader.leader);
            MemberChangeReport { json: json!(leader), text }
        }
    };
    match args.output {
        OutputFormat::Json => session.terminal.print(&report.json.to_string())?,
        OutputFormat::Table => session.terminal.info(&report.text),
    }
    Ok(Exit::Success)
}

/// Points to `synod roster` for a PBFT store. Only `list` is allowed, and shows one member's
/// unverified view.
fn check_pbft_command(session: &CliSession, command: &MemberCommand) -> Result<(), Failure> {
    let hint = match command {
        MemberCommand::List { .. } => {
            session
                .terminal
                .info("unverified: this member runs PBFT; `synod roster show` queries all members");
            return Ok(());
        }
        MemberCommand::Add { .. }
        | MemberCommand::Invite
        | MemberCommand::Promote { .. }
        | MemberCommand::ShareAuthority { .. } => {
            "A quorum of operators adds a member with `synod roster add-member`"
        }
        MemberCommand::Remove { .. } => {
            "A quorum of operators removes a member with `synod roster remove-member`"
        }
        MemberCommand::Readdress { .. } | MemberCommand::Update { .. } => {
            "A quorum of operators moves a member with `synod roster set-address`"
        }
        MemberCommand::Transfer { .. } => {
            "Its members take turns as the primary, which `synod roster show` names"
        }
    };
    Err(Failure::new(
        FailureKind::Failed,
        format!("this store runs PBFT, and nothing was changed. {hint}"),
    ))
}

/// The result of a change, as JSON and as text.
struct MemberChangeReport {
    json: Value,
    text: String,
}

impl MemberChangeReport {
    fn new(id: &str, action: &str) -> Self {
        Self { json: json!({ "id": id, "done": action }), text: format!("member {id} is {action}") }
    }
}

/// Lists the members. Without a quorum, prints the contacted member's view and exits with 1, like
/// `synod doctor`.
async fn list(
    session: &CliSession,
    client: &AdminClient,
    status: &MemberStatus,
    args: &MemberArgs,
    local: bool,
) -> Result<Exit> {
    let MemberList { mut members } = client.list_members_locally().await?;
    let mut exit = Exit::Success;
    if !local {
        match quorum_members(client, &members, status).await? {
            Some(confirmed) => members = confirmed,
            None => exit = Exit::Failed,
        }
    }
    if exit == Exit::Failed {
        let cause = match describe_missing_voters(&members, status) {
            None => lost_quorum::describe(session, &args.endpoint).await,
            cause => cause,
        };
        let cause = lost_quorum::adapt_remedy(session, cause.as_deref().unwrap_or("no quorum"));
        session.terminal.error(&format!("{cause}\nshowing the local view of the contacted member"));
    }
    match args.output {
        OutputFormat::Json => {
            let value = json!({ "members": members, "leader": status.leader });
            session.terminal.print(&serde_json::to_string_pretty(&value)?)?;
        }
        OutputFormat::Table => print_table(session, &members, status)?,
    }
    Ok(exit)
}

/// Returns the member list confirmed by a quorum. Returns `None` without waiting if too many voters
/// are missing.
async fn quorum_members(
    client: &AdminClient,
    members: &[ClusterMember],
    status: &MemberStatus,
) -> Result<Option<Vec<ClusterMember>>> {
    if voters_blocking_quorum(members, status).is_some() {
        return Ok(None);
    }
    match tokio::time::timeout(QUORUM_TIMEOUT, client.list_members()).await {
        Ok(Ok(listing)) => Ok(Some(listing.members)),
        Ok(Err(error)) if kind_of(&error) != FailureKind::Unreachable => Err(error),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}

fn is_missing(member: &ClusterMember, status: &MemberStatus) -> bool {
    status.missing.iter().flatten().any(|id| *id == member.id)
}

fn print_table(
    session: &CliSession,
    members: &[ClusterMember],
    status: &MemberStatus,
) -> Result<()> {
    let mut table = Table::new(["MEMBER", "NAME", "ROLE", "PEERS", "CLIENTS"]);
    for member in members {
        let is_leader = status.leader.as_ref() == Some(&member.id);
        let role = match (is_leader, member.is_learner) {
            (true, _) => "leader",
            (false, true) => "learner",
            (false, false) => "voter",
        };
        table.add_row([
            member.id.as_str().into(),
            display_name(member, status).into(),
            role.into(),
            member.peer_urls.join(" ").into(),
            member.client_urls.join(" ").into(),
        ]);
    }
    let lines = table.render(&session.terminal.for_stdout(), usize::MAX);
    Ok(session.terminal.print(&lines.join("\n"))?)
}

fn display_name<'a>(member: &'a ClusterMember, status: &MemberStatus) -> &'a str {
    match &*member.name {
        // A member publishes its name through consensus, so without a leader even a running member
        // may have none.
        "" if status.leader.is_none() => "(not known yet)",
        "" => "(not started)",
        name => name,
    }
}

async fn resolve_member_id(client: &AdminClient, name_or_id: &str) -> Result<String> {
    let listing = client.list_members().await?;
    let id = name_or_id.trim_start_matches("0x");
    let id = format!("{id:0>16}").to_ascii_lowercase();
    let matches = |member: &&ClusterMember| member.name == name_or_id || member.id == id;
    let found: Vec<&ClusterMember> = listing.members.iter().filter(matches).collect();
    match found[..] {
        [member] => Ok(member.id.clone()),
        [] => {
            let message =
                format!("there is no member {name_or_id}; `synod member list` shows them");
            Err(Failure::new(FailureKind::NotFound, message).into())
        }
        _ => {
            let message = format!("several members are called {name_or_id}; use an id");
            Err(Failure::new(FailureKind::Conflict, message).into())
        }
    }
}

//! `synod evidence`: proofs that a member has signed two conflicting votes.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_cli_session::{CliSession, block_on};
use synod_crypto::Ed25519;
use synod_operation::{Failure, FailureKind};
use synod_pbft::{Epoch, Evidence, RosterMember};
use synod_pbft_client::PbftClusterStatus;
use synod_pbft_client::evidence::{self, phase_name};
use synod_term::{Exit, OutputFormat, Table};

use crate::pbft_args::{RosterFileArgs, read_proof, require_weak_quorum};

/// Get the proof that a member of a PBFT store has lied, or check one offline.
///
/// Evidence is a pair of votes that one member has signed and that contradict each other. Members
/// collect it and pass it on. None of these commands needs a key.
#[derive(Debug, Args)]
pub struct EvidenceArgs {
    #[command(flatten)]
    roster: RosterFileArgs,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,

    #[command(subcommand)]
    command: EvidenceCommand,
}

#[derive(Debug, Subcommand)]
enum EvidenceCommand {
    /// List the evidence that the members hold
    List,
    /// Print the newest evidence against a member, as JSON
    Get {
        /// The member's name
        member: String,
    },
    /// Check evidence against the roster, without contacting any member
    Verify {
        /// The output of `synod evidence get`, or - for stdin
        file: PathBuf,
    },
}

pub fn run(session: &CliSession, args: &EvidenceArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &CliSession, args: &EvidenceArgs) -> Result<Exit> {
    match &args.command {
        EvidenceCommand::List => {
            list(session, &require_weak_quorum(args.roster.query_members().await?)?, args.output)?;
        }
        EvidenceCommand::Get { member } => {
            get(session, args.roster.query_members().await?, member)?;
        }
        EvidenceCommand::Verify { file } => verify(session, args, file)?,
    }
    Ok(Exit::Success)
}

fn list(
    session: &CliSession,
    cluster_status: &PbftClusterStatus,
    output: OutputFormat,
) -> Result<()> {
    let terminal = session.terminal;
    match output {
        OutputFormat::Json => {
            terminal.print(&serde_json::to_string_pretty(&list_json(cluster_status))?)?;
        }
        OutputFormat::Table if cluster_status.evidence.is_empty() => {
            terminal.info(&format!(
                "the {} members that responded hold no evidence",
                cluster_status.response_count()
            ));
        }
        OutputFormat::Table => {
            terminal.print(
                &table(cluster_status).render(&terminal.for_stdout(), usize::MAX).join("\n"),
            )?;
        }
    }
    Ok(())
}

/// Prints the newest evidence against `name`. Evidence is self-verifying, so one responding member
/// suffices.
fn get(session: &CliSession, cluster_status: PbftClusterStatus, name: &str) -> Result<()> {
    if let Some((_, newest)) =
        verified_evidence(&cluster_status).into_iter().rfind(|(member, _)| member.name == name)
    {
        return Ok(session.terminal.print(&evidence::to_json(newest, &cluster_status.epochs))?);
    }
    let epochs = require_weak_quorum(cluster_status)?.epochs;
    let committees = (0..).map_while(|epoch| epochs.get(Epoch::new(epoch)));
    let mut members = committees.flat_map(|committee| committee.roster.members());
    let message = match members.any(|member| member.name == name) {
        true => format!("there is no evidence against {name}; `synod evidence list` shows all"),
        false => format!("there is no member {name}; `synod roster show` lists them"),
    };
    Err(Failure::new(FailureKind::NotFound, message).into())
}

fn verify(session: &CliSession, args: &EvidenceArgs, file: &Path) -> Result<()> {
    let (epochs, text) = (args.roster.read()?, read_proof(file)?);
    let invalid = |error| {
        Failure::new(
            FailureKind::Failed,
            format!("{} is not valid evidence: {error}", file.display()),
        )
    };
    let evidence::Equivocation { member, key, epoch, view, sequence, phase, digests } =
        evidence::verify(&text, &epochs).map_err(invalid)?;
    let phase = phase_name(phase);
    let text = match args.output {
        OutputFormat::Json => serde_json::to_string_pretty(&json!({
            "member": member,
            "key": key.to_string(),
            "vote": phase,
            "epoch": epoch.get(),
            "view": view.get(),
            "position": sequence.get(),
            "digests": digests.map(|digest| digest.to_string()),
        }))?,
        OutputFormat::Table => format!(
            "{member} has lied: its key {key} signed two {phase} votes for position {sequence} in epoch \
             {epoch}, view {view}, with the digests\n  {}\n  {}",
            digests[0], digests[1]
        ),
    };
    Ok(session.terminal.print(&text)?)
}

pub(crate) fn table(cluster_status: &PbftClusterStatus) -> Table<6> {
    let mut table = Table::new(["EVIDENCE AGAINST", "KEY", "VOTE", "EPOCH", "VIEW", "POSITION"]);
    for (member, Evidence { first, .. }) in verified_evidence(cluster_status) {
        table.add_row([
            member.name.as_str().into(),
            format!("{:?}", member.key).into(),
            phase_name(first.vote.phase).into(),
            first.vote.epoch.to_string().into(),
            first.vote.view.to_string().into(),
            first.vote.sequence.to_string().into(),
        ]);
    }
    table
}

pub(crate) fn list_json(cluster_status: &PbftClusterStatus) -> Value {
    let entry = |(member, Evidence { first, second }): (&RosterMember, &Evidence)| {
        json!({
            "member": member.name,
            "key": member.key.to_string(),
            "vote": phase_name(first.vote.phase),
            "epoch": first.vote.epoch.get(),
            "view": first.vote.view.get(),
            "position": first.vote.sequence.get(),
            "digests": [first.vote.digest.to_string(), second.vote.digest.to_string()],
        })
    };
    verified_evidence(cluster_status).into_iter().map(entry).collect()
}

/// Returns the valid evidence, oldest first, each with the member that signed the conflicting
/// votes.
fn verified_evidence(cluster_status: &PbftClusterStatus) -> Vec<(&RosterMember, &Evidence)> {
    let all = cluster_status.evidence.iter();
    let mut all: Vec<_> = all
        .filter_map(|proof| Some((proof.culprit(&Ed25519, &cluster_status.epochs)?, proof)))
        .collect();
    all.sort_by_key(|(_, proof)| {
        (proof.first.vote.epoch, proof.first.vote.sequence, proof.first.voter)
    });
    all
}

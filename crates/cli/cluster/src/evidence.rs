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

use crate::trust::{RosterFileArgs, read_proof, require_witnesses};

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
            list(session, &require_witnesses(args.roster.query_members().await?)?, args.output)?
        }
        EvidenceCommand::Get { member } => {
            get(session, args.roster.query_members().await?, member)?
        }
        EvidenceCommand::Verify { file } => verify(session, args, file)?,
    }
    Ok(Exit::Success)
}

fn list(session: &CliSession, survey: &PbftClusterStatus, output: OutputFormat) -> Result<()> {
    let terminal = session.terminal;
    match output {
        OutputFormat::Json => terminal.print(&serde_json::to_string_pretty(&list_json(survey))?)?,
        OutputFormat::Table if survey.evidence.is_empty() => {
            terminal.info(&format!(
                "the {} members that responded hold no evidence",
                survey.response_count()
            ));
        }
        OutputFormat::Table => {
            terminal.print(&table(survey).render(&terminal.for_stdout(), usize::MAX).join("\n"))?;
        }
    }
    Ok(())
}

/// Prints the newest evidence against `name`. Evidence is self-verifying, so one responding member
/// suffices.
fn get(session: &CliSession, survey: PbftClusterStatus, name: &str) -> Result<()> {
    if let Some((_, newest)) =
        convictions(&survey).into_iter().rfind(|(member, _)| member.name == name)
    {
        return Ok(session.terminal.print(&evidence::to_json(newest, &survey.epochs))?);
    }
    let epochs = require_witnesses(survey)?.epochs;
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

pub(crate) fn table(survey: &PbftClusterStatus) -> Table<6> {
    let mut table = Table::new(["EVIDENCE AGAINST", "KEY", "VOTE", "EPOCH", "VIEW", "POSITION"]);
    for (member, Evidence { first, .. }) in convictions(survey) {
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

pub(crate) fn list_json(survey: &PbftClusterStatus) -> Value {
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
    convictions(survey).into_iter().map(entry).collect()
}

/// Returns the valid evidence with each culprit, oldest first.
fn convictions(survey: &PbftClusterStatus) -> Vec<(&RosterMember, &Evidence)> {
    let all = survey.evidence.iter();
    let mut all: Vec<_> =
        all.filter_map(|proof| Some((proof.culprit(&Ed25519, &survey.epochs)?, proof))).collect();
    all.sort_by_key(|(_, proof)| {
        (proof.first.vote.epoch, proof.first.vote.sequence, proof.first.voter)
    });
    all
}

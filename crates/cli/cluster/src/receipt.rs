//! `synod receipt`: proofs of a key's value that can be verified offline.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_cli_session::{CliSession, block_on};
use synod_client::roster::poll_members;
use synod_datadir::access::ClusterAccess;
use synod_operation::{Failure, FailureKind};
use synod_pbft::Epoch;
use synod_pbft_client::RosterFile;
use synod_pbft_client::receipt::{self, Receipt, ReceiptError, VerifiedReceipt};
use synod_remote::{RemoteSecurity, RemoteStore};
use synod_store::{Bytes, Error as StoreError, Revision, Store};
use synod_term::{Exit, OutputFormat};

use crate::bytes;
use crate::kv::{VerifiedKvClient, checked_key};
use crate::pbft_args::{
    RosterFileArgs, SigningArgs, read_proof, require_weak_quorum, store_failure,
};
use crate::signers::warn_about_faulty_members;

/// The timeout for connecting to any member of a Raft store.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Get a signed proof of a key's value, or check one offline.
///
/// A receipt holds a key, its value, a position and signatures: of f + 1 members under PBFT, and of
/// a majority under Raft. It proves what the key held at that position, not what it holds now.
#[derive(Debug, Args)]
pub struct ReceiptArgs {
    #[command(flatten)]
    roster: RosterFileArgs,

    /// The output format of `verify`; a receipt is always JSON
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,

    #[command(subcommand)]
    command: ReceiptCommand,
}

#[derive(Debug, Subcommand)]
enum ReceiptCommand {
    /// Print a receipt for a key's value, or for its absence; under Raft this needs no key
    Get(ReceiptGetArgs),
    /// Check a receipt against the roster, without a key and without contacting any member
    Verify {
        /// The output of `synod receipt get`, or - for stdin
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
struct ReceiptGetArgs {
    /// The key, as `synod kv` and the etcd API name it
    #[arg(value_name = "KEY")]
    wanted: OsString,

    #[command(flatten)]
    signing: SigningArgs,

    /// Under Raft, connect with TLS and verify members against this CA certificate (PEM)
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,

    /// The client certificate to present to members (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["key", "cacert"])]
    cert: Option<PathBuf>,

    /// The private key of --cert
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

pub fn run(session: &CliSession, args: &ReceiptArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &CliSession, args: &ReceiptArgs) -> Result<Exit> {
    let roster = RosterFile::read(args.roster.path()?)
        .map_err(|error| Failure::from_error(FailureKind::Usage, error))?;
    let terminal = session.terminal;
    match &args.command {
        ReceiptCommand::Get(get_args) => {
            let receipt = get(session, get_args, &roster).await?;
            let verified = receipt.verify(&roster)?;
            terminal.print(&receipt.to_json())?;
            let absent = if verified.value.is_none() { "; the key does not exist" } else { "" };
            let (signers, position) = (verified.signers.join(", "), verified.position);
            terminal.info(&format!("signed by {signers} at position {position}{absent}"));
        }
        ReceiptCommand::Verify { file } => {
            let verified = verify(file, &roster)?;
            terminal.print(&match args.output {
                OutputFormat::Json => serde_json::to_string_pretty(&to_json(&verified))?,
                OutputFormat::Table => to_text(&verified),
            })?;
            terminal.info("the receipt is valid");
        }
    }
    Ok(Exit::Success)
}

/// Fetches a receipt. A roster does not name its protocol, so this uses PBFT if f + 1 members
/// respond to it, and Raft otherwise.
async fn get(session: &CliSession, args: &ReceiptGetArgs, roster: &RosterFile) -> Result<Receipt> {
    let key = checked_key(&args.wanted)?;
    let pbft_status = match roster.epochs() {
        Ok(epochs) => require_weak_quorum(poll_members(epochs).await),
        Err(error) => Err(Failure::from_error(FailureKind::Usage, error)),
    };
    let epochs = match pbft_status {
        Ok(cluster_status) => cluster_status.epochs,
        Err(pbft_error) => return get_under_raft(args, roster, key, pbft_error).await,
    };
    let VerifiedKvClient { client, keyspace } =
        VerifiedKvClient::open(args.signing.connect(epochs).await?).await?;
    let receipt = receipt::get(&client, keyspace, key).await.map_err(|error| store_failure(&error));
    warn_about_faulty_members(&session.terminal, &client.faulty_members());
    Ok(receipt?)
}

/// Fetches a receipt from a Raft store. Fails with `pbft_error` if the store runs PBFT after all.
async fn get_under_raft(
    args: &ReceiptGetArgs,
    roster: &RosterFile,
    key: Bytes,
    pbft_error: Failure,
) -> Result<Receipt> {
    let access = ClusterAccess {
        cacert: args.cacert.clone(),
        cert: args.cert.clone().zip(args.key.clone()),
        user: None,
    };
    let security = access.tls(&[])?.map_or(RemoteSecurity::Plain, RemoteSecurity::Tls);
    let addresses: Vec<String> =
        roster.members().iter().map(|member| member.client_address.clone()).collect();
    let mut options = synod_remote::RemoteOptions::new(&addresses);
    (options.security, options.timeout) = (security.clone(), CONNECT_TIMEOUT);
    let unavailable =
        |error| Failure::new(FailureKind::Unreachable, format!("failed to get a receipt: {error}"));
    let store = match RemoteStore::connect(options).await {
        Err(StoreError::Unsupported { .. }) => return Err(pbft_error.into()),
        connected => connected.map_err(unavailable)?,
    };
    let synod_etcd::EtcdFrontOptions { keyspace, quota_bytes, .. } =
        synod_etcd::EtcdFrontOptions::default();
    let keyspace = store.create_keyspace(&keyspace, quota_bytes).await.map_err(unavailable)?;
    Ok(receipt::get_under_raft(roster, &security, keyspace, key, args.signing.wait)
        .await
        .map_err(unavailable)?)
}

fn verify(file: &Path, roster: &RosterFile) -> Result<VerifiedReceipt, Failure> {
    let verified =
        Receipt::from_json(&read_proof(file)?).and_then(|receipt| receipt.verify(roster));
    verified.map_err(|error| match error {
        ReceiptError::Roster(error) => Failure::from_error(FailureKind::Usage, error),
        _ => Failure::new(
            FailureKind::Failed,
            format!("{} is not a valid receipt: {error}", file.display()),
        ),
    })
}

fn to_text(verified: &VerifiedReceipt) -> String {
    let VerifiedReceipt {
        consensus,
        cluster,
        keyspace,
        key,
        value,
        modified,
        revision,
        position,
        epoch,
        signers,
    } = verified;
    let value_lines = match (value, modified) {
        (Some(value), Some(modified)) => {
            format!("value      {}\nwritten    at revision {modified}", bytes::escape_line(value))
        }
        _ => "absent     the key did not exist".to_owned(),
    };
    let epoch = epoch.map(|epoch| format!(", epoch {epoch}")).unwrap_or_default();
    format!(
        "key        {}\n{value_lines}\nread       at revision {revision} of keyspace {keyspace}\n\
         position   {position}\ncluster    {cluster} ({consensus}{epoch})\nsigned by  {}",
        bytes::escape_line(key),
        signers.join(", ")
    )
}

fn to_json(verified: &VerifiedReceipt) -> Value {
    let mut object = json!({
        "consensus": verified.consensus,
        "cluster": verified.cluster,
        "keyspace": verified.keyspace.get(),
        "exists": verified.value.is_some(),
        "mod_revision": verified.modified.map(Revision::get),
        "revision": verified.revision.get(),
        "position": verified.position,
        "epoch": verified.epoch.map(Epoch::get),
        "signers": verified.signers,
    });
    bytes::set_field(&mut object, "key", &verified.key);
    if let Some(value) = &verified.value {
        bytes::set_field(&mut object, "value", value);
    }
    object
}

//! `synod receipt …`: proofs of what a key held, which anyone can check offline.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_cli_session::{Session, block_on};
use synod_client::roster::poll_members;
use synod_datadir::access::ClusterAccess;
use synod_operation::{Failure, FailureKind};
use synod_pbft::Epoch;
use synod_pbft_client::RosterFile;
use synod_pbft_client::receipt::{self, Receipt, ReceiptError, VerifiedReceipt};
use synod_remote::{RemoteSecurity, RemoteStore};
use synod_store::{Bytes, Error as StoreError, Revision, Store};
use synod_term::{Exit, Output};

use crate::bytes;
use crate::kv::{Keys, checked_key};
use crate::trust::{RosterFileArgs, SigningArgs, read_proof, store_failure, witnessed};
use crate::vouchers::tell_liars;

/// How long the first member of a Raft store may take to accept a connection.
const CONNECT_MAX: Duration = Duration::from_secs(3);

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
    output: Output,

    #[command(subcommand)]
    verb: ReceiptVerb,
}

#[derive(Debug, Subcommand)]
enum ReceiptVerb {
    /// Print a receipt for a key's value, or for its absence; under Raft this needs no key
    Get(GetArgs),
    /// Check a receipt against the roster, without a key and without contacting any member
    Verify {
        /// The output of `synod receipt get`, or - for stdin
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
struct GetArgs {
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

pub fn run(session: &Session, args: &ReceiptArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &Session, args: &ReceiptArgs) -> Result<Exit> {
    let roster = RosterFile::read(args.roster.path()?)
        .map_err(|error| Failure::from_error(FailureKind::Usage, error))?;
    let terminal = session.terminal;
    match &args.verb {
        ReceiptVerb::Get(asked) => {
            let receipt = get(session, asked, &roster).await?;
            let verified = receipt.verify(&roster)?;
            terminal.data(&receipt.to_json())?;
            let absent = if verified.value.is_none() { "; the key does not exist" } else { "" };
            let (signers, position) = (verified.signers.join(", "), verified.position);
            terminal.say(&format!("signed by {signers} at position {position}{absent}"));
        }
        ReceiptVerb::Verify { file } => {
            let verified = verify(file, &roster)?;
            terminal.data(&match args.output {
                Output::Json => serde_json::to_string_pretty(&json(&verified))?,
                Output::Table => text(&verified),
            })?;
            terminal.say("the receipt holds");
        }
    }
    Ok(Exit::Done)
}

/// A roster does not say which protocol its store runs. It is PBFT if f + 1 members answer so.
async fn get(session: &Session, args: &GetArgs, roster: &RosterFile) -> Result<Receipt> {
    let key = checked_key(&args.wanted)?;
    let surveyed = match roster.epochs() {
        Ok(epochs) => witnessed(poll_members(epochs).await),
        Err(error) => Err(Failure::from_error(FailureKind::Usage, error)),
    };
    let epochs = match surveyed {
        Ok(survey) => survey.epochs,
        Err(not_pbft) => return get_under_raft(args, roster, key, not_pbft).await,
    };
    let Keys { quorum, keyspace } = Keys::open(args.signing.connect(epochs).await?).await?;
    let receipt = receipt::get(&quorum, keyspace, key).await.map_err(|error| store_failure(&error));
    tell_liars(&session.terminal, &quorum.faulty_members());
    Ok(receipt?)
}

/// `not_pbft` is the error if the store runs PBFT after all.
async fn get_under_raft(
    args: &GetArgs,
    roster: &RosterFile,
    key: Bytes,
    not_pbft: Failure,
) -> Result<Receipt> {
    let access = ClusterAccess {
        cacert: args.cacert.clone(),
        cert: args.cert.clone().zip(args.key.clone()),
        user: None,
    };
    let security = access.tls(&[])?.map_or(RemoteSecurity::Plain, RemoteSecurity::Tls);
    let addresses: Vec<String> =
        roster.members().iter().map(|it| it.client_address.clone()).collect();
    let mut options = synod_remote::RemoteOptions::new(&addresses);
    (options.security, options.timeout) = (security.clone(), CONNECT_MAX);
    let unsigned =
        |error| Failure::new(FailureKind::Unreachable, format!("there is no receipt: {error}"));
    let store = match RemoteStore::connect(options).await {
        Err(StoreError::Unsupported { .. }) => return Err(not_pbft.into()),
        connected => connected.map_err(unsigned)?,
    };
    let synod_etcd::EtcdFrontOptions { keyspace, quota_bytes, .. } =
        synod_etcd::EtcdFrontOptions::default();
    let keyspace = store.create_keyspace(&keyspace, quota_bytes).await.map_err(unsigned)?;
    Ok(receipt::get_under_raft(roster, &security, keyspace, key, args.signing.wait)
        .await
        .map_err(unsigned)?)
}

fn verify(file: &Path, roster: &RosterFile) -> Result<VerifiedReceipt, Failure> {
    let verified =
        Receipt::from_json(&read_proof(file)?).and_then(|receipt| receipt.verify(roster));
    verified.map_err(|error| match error {
        ReceiptError::Roster(error) => Failure::from_error(FailureKind::Usage, error),
        _ => {
            Failure::new(FailureKind::Failed, format!("{} proves nothing: {error}", file.display()))
        }
    })
}

fn text(verified: &VerifiedReceipt) -> String {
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
    let held = match (value, modified) {
        (Some(value), Some(modified)) => {
            format!("value      {}\nwritten    at revision {modified}", bytes::line(value))
        }
        _ => "absent     the key did not exist".to_owned(),
    };
    let epoch = epoch.map(|epoch| format!(", epoch {epoch}")).unwrap_or_default();
    format!(
        "key        {}\n{held}\nread       at revision {revision} of keyspace {keyspace}\n\
         position   {position}\ncluster    {cluster} ({consensus}{epoch})\nsigned by  {}",
        bytes::line(key),
        signers.join(", ")
    )
}

fn json(verified: &VerifiedReceipt) -> Value {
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

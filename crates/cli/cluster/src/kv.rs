//! `synod kv`: reads and writes a PBFT store, accepting only responses that f + 1 members have
//! signed.

mod client;
mod watch;

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_cli_session::{CliSession, block_on};
use synod_operation::{Failure, FailureKind};
use synod_store::{Bytes, KeyRange, KeyValue, Revision};
use synod_term::{Exit, OutputFormat, Terminal};

use crate::bytes;
use crate::pbft_args::{RosterFileArgs, SigningArgs};
use crate::signers::ResponseSigners;
pub(crate) use client::VerifiedKvClient;

/// Read and write the keys of a PBFT store, and verify every response.
///
/// Each request is signed and sent to all members. A response counts once f + 1 members have signed
/// it, and stderr names them. These are the keys that the members' etcd API serves unverified.
#[derive(Debug, Args)]
pub struct KvArgs {
    #[command(flatten)]
    roster: RosterFileArgs,

    #[command(flatten)]
    signing: SigningArgs,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: OutputFormat,

    #[command(subcommand)]
    command: KvCommand,
}

#[derive(Debug, Subcommand)]
enum KvCommand {
    /// Print a key's value, or with --prefix each key and its value on a line
    Get(KeySelection),
    /// Set a key
    Put {
        /// The key
        key: OsString,
        /// The value [default: everything on stdin]
        #[arg(allow_negative_numbers = true)]
        value: Option<OsString>,
        /// Delete the key after this time, such as 30s
        #[arg(long, value_parser = parse_ttl, value_name = "TIME")]
        ttl: Option<Duration>,
    },
    /// Delete a key, or with --prefix all keys that begin with it
    Delete(KeySelection),
    /// Print the changes of a key as they happen
    Watch {
        #[command(flatten)]
        selection: KeySelection,
        /// Begin with this revision [default: the next one]
        #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
        from: Option<u64>,
    },
}

#[derive(Debug, Args)]
struct KeySelection {
    /// The key, or with --prefix the beginning of the keys
    key: OsString,

    /// Take all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
}

/// Prints results in the selected format.
#[derive(Clone, Copy)]
struct KvPrinter {
    terminal: Terminal,
    output: OutputFormat,
}

pub fn run(session: &CliSession, args: &KvArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &CliSession, args: &KvArgs) -> Result<Exit> {
    let (epochs, printer) =
        (args.roster.read()?, KvPrinter { terminal: session.terminal, output: args.output });
    let open = async || VerifiedKvClient::open(args.signing.connect(epochs.clone()).await?).await;
    match &args.command {
        KvCommand::Get(selection) => {
            get(printer, selection, selection.range()?, &open().await?).await?;
        }
        KvCommand::Put { key, value, ttl } => {
            let (key, value) =
                (checked_key(key)?, read_value(value.as_deref(), &session.terminal)?);
            let (revision, signers) = open().await?.put(key, value, *ttl).await?;
            let text = format!("written at revision {revision}");
            printer.report_write(json!({ "revision": revision.get() }), &text, &signers)?;
        }
        KvCommand::Delete(selection) => {
            let range = selection.range()?;
            let (deleted, signers) = open().await?.delete(range).await?;
            let text = format!("deleted {deleted} {}", if deleted == 1 { "key" } else { "keys" });
            printer.report_write(json!({ "deleted": deleted }), &text, &signers)?;
        }
        KvCommand::Watch { selection, from } => {
            watch::run(printer, selection.range()?, from.map(Revision::new), &open().await?)
                .await?;
        }
    }
    Ok(Exit::Success)
}

async fn get(
    printer: KvPrinter,
    selection: &KeySelection,
    range: KeyRange,
    store: &VerifiedKvClient,
) -> Result<()> {
    let (response, signers) = store.read(range).await?;
    let terminal = printer.terminal;
    match (printer.output, response.kvs.first()) {
        (OutputFormat::Json, _) => {
            let kvs: Vec<Value> = response.kvs.iter().map(|kv| kv_json(kv)).collect();
            let object =
                signers.add_to_json(json!({ "keys": kvs, "revision": response.revision.get() }));
            terminal.print(&serde_json::to_string_pretty(&object)?)?;
        }
        (OutputFormat::Table, _) if selection.prefix => {
            response.kvs.iter().try_for_each(|kv| terminal.print(&kv_line(kv)))?;
        }
        (OutputFormat::Table, Some(kv)) => {
            // Print the signers first, because the value may lack a final newline.
            signers.print(&terminal);
            return Ok(print_value(&terminal, &kv.value)?);
        }
        (OutputFormat::Table, None) => {}
    }
    signers.print(&terminal);
    if response.kvs.is_empty() && !selection.prefix {
        let key = bytes::escape_line(selection.key.as_bytes());
        let message = format!("key {key} not found; --prefix lists the keys with this prefix");
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    Ok(())
}

/// Prints a value: escaped on a terminal, and raw to a file or pipe.
fn print_value(terminal: &Terminal, value: &[u8]) -> io::Result<()> {
    if terminal.stdout_is_terminal() {
        return terminal.print(&bytes::escape_multiline(value));
    }
    let mut stdout = io::stdout();
    stdout.write_all(value).and_then(|()| stdout.flush())
}

fn kv_line(kv: &KeyValue) -> String {
    format!("{}\t{}", bytes::escape_line(&kv.key), bytes::escape_line(&kv.value))
}

fn kv_json(kv: &KeyValue) -> Value {
    let mut object = json!({
        "create_revision": kv.create_revision.get(),
        "mod_revision": kv.mod_revision.get(),
        "version": kv.version,
        "lease": kv.lease.map(|lease| lease.to_string()),
    });
    bytes::set_field(&mut object, "key", &kv.key);
    bytes::set_field(&mut object, "value", &kv.value);
    object
}

fn read_value(arg: Option<&OsStr>, terminal: &Terminal) -> Result<Bytes> {
    if let Some(value) = arg {
        return Ok(value.as_bytes().into());
    }
    if io::stdin().is_terminal() {
        terminal.info("type the value, and end it with Ctrl-D");
    }
    let (mut value, max) = (Vec::new(), synod_pbft::PbftOptions::default().batch_bytes_max);
    io::stdin().take(max as u64 + 1).read_to_end(&mut value).context("cannot read stdin")?;
    if value.len() > max {
        let message =
            format!("stdin exceeds the request limit of {max} bytes; nothing was written");
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    Ok(value.into())
}

pub(crate) fn checked_key(key: &OsStr) -> Result<Bytes, Failure> {
    if key.is_empty() {
        return Err(Failure::new(FailureKind::Usage, "a key must not be empty; nothing was done"));
    }
    Ok(key.as_bytes().into())
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if ttl < Duration::from_secs(1) { Err("the TTL must be at least 1s".into()) } else { Ok(ttl) }
}

impl KeySelection {
    fn range(&self) -> Result<KeyRange, Failure> {
        if self.prefix {
            return Ok(KeyRange::prefix(self.key.as_bytes()));
        }
        checked_key(&self.key).map(KeyRange::Key)
    }
}

impl KvPrinter {
    fn report_write(self, object: Value, text: &str, signers: &ResponseSigners) -> io::Result<()> {
        match self.output {
            OutputFormat::Json => self.terminal.print(&signers.add_to_json(object).to_string())?,
            OutputFormat::Table => self.terminal.info(text),
        }
        signers.print(&self.terminal);
        Ok(())
    }
}

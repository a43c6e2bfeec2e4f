//! `synod kv …`: the keys of a PBFT store, with answers that f + 1 members have signed.

mod keys;
mod watch;

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_cli_session::{Session, block_on};
use synod_operation::{Failure, FailureKind};
use synod_store::{Bytes, KeyRange, KeyValue, Revision};
use synod_term::{Exit, Output, Terminal};

use crate::bytes;
use crate::trust::{RosterFileArgs, SigningArgs};
use crate::vouchers::Vouchers;
pub(crate) use keys::Keys;

/// Read and write the keys of a PBFT store, and verify every answer.
///
/// Each request is signed and sent to all members. An answer counts once f + 1 members have signed
/// it, and stderr names them. These are the keys that the members' etcd API serves unverified.
#[derive(Debug, Args)]
pub struct KvArgs {
    #[command(flatten)]
    roster: RosterFileArgs,

    #[command(flatten)]
    signing: SigningArgs,

    /// The output format
    #[arg(long, value_enum, default_value_t, global = true)]
    output: Output,

    #[command(subcommand)]
    verb: KvVerb,
}

#[derive(Debug, Subcommand)]
enum KvVerb {
    /// Print a key's value, or with --prefix each key and its value on a line
    Get(Chosen),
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
    Delete(Chosen),
    /// Print the changes of a key as they happen
    Watch {
        #[command(flatten)]
        chosen: Chosen,
        /// Begin with this revision [default: the next one]
        #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
        from: Option<u64>,
    },
}

#[derive(Debug, Args)]
struct Chosen {
    /// The key, or with --prefix the beginning of the keys
    key: OsString,

    /// Take all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
}

/// Where the results go.
#[derive(Clone, Copy)]
struct Printer {
    terminal: Terminal,
    output: Output,
}

pub fn run(session: &Session, args: &KvArgs) -> Result<Exit> {
    block_on(execute(session, args))
}

async fn execute(session: &Session, args: &KvArgs) -> Result<Exit> {
    let (epochs, printer) =
        (args.roster.read()?, Printer { terminal: session.terminal, output: args.output });
    let open = async || Keys::open(args.signing.connect(epochs.clone()).await?).await;
    match &args.verb {
        KvVerb::Get(chosen) => get(printer, chosen, chosen.range()?, &open().await?).await?,
        KvVerb::Put { key, value, ttl } => {
            let (key, value) =
                (checked_key(key)?, read_value(value.as_deref(), &session.terminal)?);
            let (revision, vouchers) = open().await?.put(key, value, *ttl).await?;
            let text = format!("written at revision {revision}");
            printer.done(json!({ "revision": revision.get() }), &text, &vouchers)?;
        }
        KvVerb::Delete(chosen) => {
            let range = chosen.range()?;
            let (deleted, vouchers) = open().await?.delete(range).await?;
            let text = format!("deleted {deleted} {}", if deleted == 1 { "key" } else { "keys" });
            printer.done(json!({ "deleted": deleted }), &text, &vouchers)?;
        }
        KvVerb::Watch { chosen, from } => {
            watch::run(printer, chosen.range()?, from.map(Revision::new), &open().await?).await?;
        }
    }
    Ok(Exit::Done)
}

async fn get(printer: Printer, chosen: &Chosen, range: KeyRange, keys: &Keys) -> Result<()> {
    let (found, vouchers) = keys.read(range).await?;
    let terminal = printer.terminal;
    match (printer.output, found.kvs.first()) {
        (Output::Json, _) => {
            let kvs: Vec<Value> = found.kvs.iter().map(|kv| kv_json(kv)).collect();
            let object = vouchers.beside(json!({ "keys": kvs, "revision": found.revision.get() }));
            terminal.data(&serde_json::to_string_pretty(&object)?)?;
        }
        (Output::Table, _) if chosen.prefix => {
            found.kvs.iter().try_for_each(|kv| terminal.data(&kv_line(kv)))?;
        }
        (Output::Table, Some(kv)) => {
            // The value may end without a line break, so nothing follows it.
            vouchers.tell(&terminal);
            return Ok(print_value(&terminal, &kv.value)?);
        }
        (Output::Table, None) => {}
    }
    vouchers.tell(&terminal);
    if found.kvs.is_empty() && !chosen.prefix {
        let key = bytes::line(chosen.key.as_bytes());
        let message = format!("there is no key {key}; --prefix lists the keys that begin so");
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    Ok(())
}

/// A file or a pipe gets the bytes as they are.
fn print_value(terminal: &Terminal, value: &[u8]) -> io::Result<()> {
    if terminal.shows_data() {
        return terminal.data(&bytes::lines(value));
    }
    let mut stdout = io::stdout();
    stdout.write_all(value).and_then(|()| stdout.flush())
}

fn kv_line(kv: &KeyValue) -> String {
    format!("{}\t{}", bytes::line(&kv.key), bytes::line(&kv.value))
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

fn read_value(given: Option<&OsStr>, terminal: &Terminal) -> Result<Bytes> {
    if let Some(value) = given {
        return Ok(value.as_bytes().into());
    }
    if io::stdin().is_terminal() {
        terminal.say("type the value, and end it with Ctrl-D");
    }
    let (mut value, max) = (Vec::new(), synod_pbft::PbftOptions::default().batch_bytes_max);
    io::stdin().take(max as u64 + 1).read_to_end(&mut value).context("cannot read stdin")?;
    if value.len() > max {
        let message =
            format!("stdin has more than the {max} bytes of a request; nothing was written");
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    Ok(value.into())
}

pub(crate) fn checked_key(key: &OsStr) -> Result<Bytes, Failure> {
    if key.is_empty() {
        return Err(Failure::new(
            FailureKind::Usage,
            "a key has at least one byte; nothing was done",
        ));
    }
    Ok(key.as_bytes().into())
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if ttl < Duration::from_secs(1) { Err("a key lives for at least 1s".into()) } else { Ok(ttl) }
}

impl Chosen {
    fn range(&self) -> Result<KeyRange, Failure> {
        if self.prefix {
            return Ok(KeyRange::prefix(self.key.as_bytes()));
        }
        checked_key(&self.key).map(KeyRange::Key)
    }
}

impl Printer {
    /// Reports a write.
    fn done(self, object: Value, text: &str, vouchers: &Vouchers) -> io::Result<()> {
        match self.output {
            Output::Json => self.terminal.data(&vouchers.beside(object).to_string())?,
            Output::Table => self.terminal.say(text),
        }
        vouchers.tell(&self.terminal);
        Ok(())
    }
}

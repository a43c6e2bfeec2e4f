//! `synod keygen`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use serde_json::json;
use synod_cli_session::CliSession;
use synod_crypto::ed25519::{SigningKey, to_hex};
use synod_term::{Exit, OutputFormat};

use crate::pbft_args::key_failure;

/// Make a signing key for a member or a client.
///
/// Writes the secret key to FILE, which only you can read, and prints the public key. An existing
/// file is never overwritten. Each party makes its own key and shares only the public key.
#[derive(Debug, Args)]
pub struct KeygenArgs {
    /// The file of the secret key
    file: PathBuf,

    /// Print the public key of an existing file, instead of making a key
    #[arg(long)]
    show: bool,

    /// The output format
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,
}

pub fn run(session: &CliSession, args: &KeygenArgs) -> Result<Exit> {
    let key = if args.show {
        SigningKey::read(&args.file).map_err(key_failure)?
    } else {
        let key = SigningKey::generate()?;
        key.write_new(&args.file).map_err(key_failure)?;
        key
    };
    let (public_key, terminal) = (to_hex(&key.public_key()), session.terminal);
    match args.output {
        OutputFormat::Json => terminal.print(&json!({ "public_key": public_key }).to_string())?,
        OutputFormat::Table => terminal.print(&public_key)?,
    }
    if !args.show && args.output == OutputFormat::Table {
        terminal.info(&roster_hint(args, &public_key));
    }
    Ok(Exit::Success)
}

fn roster_hint(args: &KeygenArgs, public_key: &str) -> String {
    let is_bare_key =
        |name: &&str| name.chars().all(|ch| ch.is_ascii_alphanumeric() || "-_".contains(ch));
    let name =
        args.file.file_stem().and_then(|stem| stem.to_str()).filter(is_bare_key).unwrap_or("NAME");
    format!(
        "wrote the secret key to {}; keep it private. In a roster, list its owner as a \
         member:\n\n\
         [member.{name}]\n\
         key = \"{public_key}\"\n\
         peer = \"HOST:2380\"\n\
         client = \"HOST:7979\"\n\
         operator = \"WHO RUNS IT\"\n\n\
         or as a client:\n\n\
         [client.{name}]\n\
         key = \"{public_key}\"\n\
         access = \"write\"",
        args.file.display()
    )
}

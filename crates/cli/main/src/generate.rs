//! `synod completions` and `synod man`.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Command, CommandFactory};
use clap_complete::Shell;
use synod_cli_session::CliSession;
use synod_term::Exit;

use crate::Cli;

/// Print a completion script for a shell.
///
/// The packages install these scripts. After `cargo install`, put `source <(synod completions bash)`
/// into ~/.bashrc, or the like for your shell.
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

/// Write the manual pages to a directory.
///
/// The packages install these pages. After `cargo install`, `synod man ~/.cargo/share/man/man1` makes
/// `man synod-up` work.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// The directory, which is created if it is missing
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

pub(crate) fn completions(args: &CompletionsArgs) -> Result<Exit> {
    // Buffer the script, because the generator panics on write errors such as a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut public_cli(), "synod", &mut script);
    std::io::stdout().write_all(&script)?;
    Ok(Exit::Success)
}

pub(crate) fn man(session: &CliSession, args: &ManArgs) -> Result<Exit> {
    let dir = args.dir.display();
    fs::create_dir_all(&args.dir)
        .and_then(|()| clap_mangen::generate_to(public_cli(), &args.dir))
        .with_context(|| format!("cannot write the manual pages to {dir}"))?;
    session.terminal.info(&format!("wrote the manual pages to {dir}"));
    Ok(Exit::Success)
}

/// Returns the CLI without its hidden commands, which completion scripts would otherwise offer.
fn public_cli() -> Command {
    let all = Cli::command();
    Command::new("synod")
        .version(env!("CARGO_PKG_VERSION"))
        .about(all.get_about().cloned().unwrap_or_default())
        .after_help(crate::EXIT_CODES)
        .args(all.get_arguments())
        .subcommands(all.get_subcommands().filter(|command| !command.is_hide_set()))
}

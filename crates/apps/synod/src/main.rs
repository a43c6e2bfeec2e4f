//! The synod binary: command line and daemon.
//!
//! One binary plays every part: the command line that people type, the daemon that outlives it,
//! the shim between the daemon and each instance, and the member of a cluster, also under the name
//! `etcd`. `main` only reads the command line and
//! hands over; the shim is told apart first, since it must stay single-threaded.

mod access;
mod builds;
mod client;
mod command;
mod daemon;
mod data_dir;
mod disks;
mod follow;
mod group;
mod interrupts;
mod launch;
mod log_lines;
mod lost_data;
mod manifest_file;
mod needs;
mod outcome;
mod outside_store;
mod patience;
mod server;
mod sources;
mod store_choice;
mod store_members;
mod store_url;
mod surroundings;
mod systemd;
mod terminal;
mod test_only;
mod test_sandbox;
mod view;
mod watcher;

use std::process::ExitCode;

use clap::Parser;
use mimalloc::MiMalloc;

use crate::command::Cli;
use crate::outcome::{Exit, exit_of};
use crate::terminal::Terminal;

/// A store is millions of small values that threads hand to each other. The system's allocator needs
/// a third more memory for them.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    // Before anything starts a thread.
    if std::env::args_os().nth(1).is_some_and(|word| word == "shim") {
        return synod_agent::shim::main();
    }
    if server::is_called_etcd() {
        return server::run_as_etcd();
    }
    let cli = Cli::parse();
    let terminal = Terminal::new(cli.color, cli.quiet);
    let exit = match command::run(cli, terminal) {
        Ok(exit) => exit,
        // Whoever read the data has read enough.
        Err(error) if is_broken_pipe(&error) => Exit::Done,
        Err(error) => {
            terminal.error(&format!("{} {error:#}", terminal.paint(terminal::Tone::Bad, "error:")));
            exit_of(&error)
        }
    };
    ExitCode::from(exit.code())
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let io = error.downcast_ref::<std::io::Error>();
    io.is_some_and(|io| io.kind() == std::io::ErrorKind::BrokenPipe)
}

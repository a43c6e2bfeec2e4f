//! A member of a cluster as a process: the store with its fronts, without apps, agent or gateway.
//!
//! It decides nothing: it reads its configuration, opens the member, joins it to the others, serves
//! clients, and waits for a reason to end.

mod args;
mod budgets;
mod certificates;
mod config;
mod etcd;
mod etcd_flags;
mod force;
mod fronts;
mod identity;
mod joined;
mod native_urls;
mod party;
mod probes;
pub(crate) mod restored;
mod run;
mod whereabouts;

pub(crate) use args::ServerArgs;
pub(crate) use identity::{authority_file, certify, credentials_file, keep_name, tls_of_member};
pub(crate) use whereabouts::is_loopback;

use std::io::Write;
use std::process::ExitCode;

use crate::outcome::Exit;

pub(crate) fn run(data_dir: std::path::PathBuf, args: &ServerArgs) -> anyhow::Result<Exit> {
    let party = args.party()?;
    run::run(&args.config(data_dir, party.as_ref())?, party)
}

/// Runs the program when it was started as `etcd`.
pub(crate) fn run_as_etcd() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if matches!(args.first().map(String::as_str), Some("--version" | "-version")) {
        println!("{}", etcd::version());
        return ExitCode::SUCCESS;
    }
    if args.iter().any(|arg| matches!(&**arg, "--help" | "-help" | "--h" | "-h")) {
        // Whoever reads it may have read enough.
        let _ = std::io::stdout().write_all(etcd_flags::help().as_bytes());
        return ExitCode::SUCCESS;
    }
    let ended = as_etcd(args);
    let exit = ended.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        crate::outcome::exit_of(&error)
    });
    ExitCode::from(exit.code())
}

fn as_etcd(args: Vec<String>) -> anyhow::Result<Exit> {
    let text = |word: std::ffi::OsString| word.into_string().ok();
    let environment =
        std::env::vars_os().filter_map(|(name, value)| Some((text(name)?, text(value)?)));
    let given = etcd_flags::Given::read(args, environment)?;
    crate::daemon::log_to_stderr(given.get("log-level"));
    for note in &given.notes {
        tracing::info!("without effect: {note}");
    }
    run::run(&etcd::config(&given)?, None)
}

/// Whether the program was started under the name `etcd`.
pub(crate) fn is_called_etcd() -> bool {
    let name = std::env::args_os().next().map(std::path::PathBuf::from);
    name.is_some_and(|name| name.file_name().is_some_and(|name| name == "etcd"))
}

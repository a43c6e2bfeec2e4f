//! The entry point of the binary when it is started under the name `etcd`.

mod config;
mod flags;

use std::io::Write;
use std::process::ExitCode;

use synod_term::Exit;

/// Runs the program when it was started as `etcd`.
pub fn run_as_etcd() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if matches!(args.first().map(String::as_str), Some("--version" | "-version")) {
        println!("{}", config::version());
        return ExitCode::SUCCESS;
    }
    if args.iter().any(|arg| matches!(&**arg, "--help" | "-help" | "--h" | "-h")) {
        // Ignore a closed pipe.
        let _ = std::io::stdout().write_all(flags::help().as_bytes());
        return ExitCode::SUCCESS;
    }
    let result = serve(args);
    let exit = result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        synod_operation::kind_of(&error).into()
    });
    ExitCode::from(exit.code())
}

fn serve(args: Vec<String>) -> anyhow::Result<Exit> {
    let to_utf8 = |value: std::ffi::OsString| value.into_string().ok();
    let environment =
        std::env::vars_os().filter_map(|(name, value)| Some((to_utf8(name)?, to_utf8(value)?)));
    let flags = flags::EtcdFlags::parse(args, environment)?;
    synod_process::log_to_stderr(flags.get("log-level"));
    for note in &flags.ignored {
        tracing::info!("ignoring {note}");
    }
    crate::server::serve(&config::from_flags(&flags)?, None)
}

pub fn is_invoked_as_etcd() -> bool {
    let name = std::env::args_os().next().map(std::path::PathBuf::from);
    name.is_some_and(|name| name.file_name().is_some_and(|name| name == "etcd"))
}

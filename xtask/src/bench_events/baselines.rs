//! Starts Redis, PostgreSQL and NATS, configured to sync each event before acknowledging it.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use super::BenchServer;
use crate::build::find_program;
use crate::child::ChildGuard;

/// The user `nobody`: PostgreSQL does not run as root.
const NOBODY: u32 = 65_534;

/// Starts the servers that are installed.
pub(super) fn start_all(dir: &Path) -> anyhow::Result<Vec<BenchServer>> {
    let mut all = Vec::new();
    for (name, program, start) in [
        ("redis", find_program("redis-server"), start_redis as fn(&Path, &Path) -> _),
        ("postgres", find_postgres(), start_postgres),
        ("nats", find_program("nats-server"), start_nats),
    ] {
        match program {
            Some(program) => all.push(start(&dir.join(name), &program)?),
            None => eprintln!("SKIPPED: {name} is not installed; install it to include it"),
        }
    }
    Ok(all)
}

/// Starts Redis Streams, with the log synced before each response.
fn start_redis(dir: &Path, program: &Path) -> anyhow::Result<BenchServer> {
    fs::create_dir_all(dir)?;
    let port = free_port()?;
    let mut command = Command::new(program);
    command.arg("--dir").arg(dir).args(["--port", &port, "--bind", "127.0.0.1", "--save", ""]);
    command.args(["--appendonly", "yes", "--appendfsync", "always", "--loglevel", "warning"]);
    start_server("redis", true, &port, command)
}

/// Starts PostgreSQL, where a table serves as the outbox.
fn start_postgres(dir: &Path, program: &Path) -> anyhow::Result<BenchServer> {
    fs::create_dir_all(dir)?;
    let port = free_port()?;
    let is_root = rustix::process::geteuid().is_root();
    if is_root {
        // The parent directory is private to our user, so PostgreSQL is started inside `dir`.
        chown(dir, Some(NOBODY), Some(NOBODY))?;
    }
    let as_nobody = |program: PathBuf| {
        let mut command = Command::new(program);
        command.current_dir(dir);
        if is_root {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    };
    let initdb = program.with_file_name("initdb");
    let output = as_nobody(initdb)
        .args(["-D", "data", "-U", "postgres", "-A", "trust", "--no-instructions"])
        .output()
        .context("failed to start initdb")?;
    ensure!(output.status.success(), "initdb: {}", String::from_utf8_lossy(&output.stderr));
    let mut command = as_nobody(program.to_owned());
    command.args(["-D", "data", "-p", &port, "-c", "listen_addresses=127.0.0.1"]);
    command.args(["-c", "unix_socket_directories=", "-c", "max_connections=1100"]);
    start_server("postgres", false, &port, command)
}

/// Starts JetStream, overriding its default of syncing only every two minutes.
fn start_nats(dir: &Path, program: &Path) -> anyhow::Result<BenchServer> {
    fs::create_dir_all(dir)?;
    let port = free_port()?;
    let config = dir.join("nats.conf");
    let store = serde_json::json!({ "store_dir": dir.join("data"), "sync_interval": "always" });
    fs::write(&config, format!("listen: \"127.0.0.1:{port}\"\njetstream: {store}\n"))?;
    let mut command = Command::new(program);
    command.arg("--config").arg(config);
    start_server("nats", true, &port, command)
}

fn start_server(
    name: &'static str,
    can_replay: bool,
    port: &str,
    mut command: Command,
) -> anyhow::Result<BenchServer> {
    let address = format!("127.0.0.1:{port}");
    let child = ChildGuard::start_and_connect(&mut command, &address)?;
    let (secret, pids) = ("-".to_owned(), child.id().to_string());
    Ok(BenchServer {
        name,
        protocol: name,
        address,
        secret,
        pids,
        can_replay,
        _guard: Box::new(child),
    })
}

/// Finds `postgres`, which Debian installs outside `PATH`.
fn find_postgres() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = versions.map(|version| version.path().join("bin/postgres")).max();
    newest.filter(|file| file.is_file()).or_else(|| find_program("postgres"))
}

/// Returns a port that is currently free.
fn free_port() -> anyhow::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").context("no free port")?;
    Ok(listener.local_addr()?.port().to_string())
}

//! Runs the two commands that open README.md, exactly as they are written there.

use std::io::{self, BufRead, BufReader, PipeReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::{Context, ensure};

use crate::child::ChildGuard;
use crate::daemon::PrivateDaemon;
use crate::outcome::CheckOutcome;
use crate::{cargo, git, interop};

const EXAMPLE_HOST: &str = "hello.localhost";
/// The time for building Synod and printing the example's URL.
const START_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the README's `cargo test` command. The tests that need etcd run too, if etcd is installed.
pub(crate) fn run_tests(root: &Path) -> anyhow::Result<CheckOutcome> {
    let etcd = interop::etcd(root).filter(|_| env::var_os("SYNOD_ETCD").is_none());
    CheckOutcome::from_command(command(root, "test")?.envs(etcd.map(|etcd| ("SYNOD_ETCD", etcd))))
}

/// Runs the README's `cargo run` command until the example responds, then stops it with SIGINT.
pub(crate) fn run_example(root: &Path) -> anyhow::Result<CheckOutcome> {
    let status = || git::output(root, &["status", "--porcelain"]).unwrap_or_default();
    let before = status();
    let dir = tempfile::tempdir()?;
    let daemon = PrivateDaemon::new(&cargo::target_dir(root).join("debug/synod"), dir.path())?;
    let (reader, writer) = io::pipe()?;
    let started = Instant::now();
    let mut up = ChildGuard::start(
        command(root, "run")?.envs(daemon.env()).stdout(writer.try_clone()?).stderr(writer),
    )?;
    let port = forward_output(reader).recv_timeout(START_TIMEOUT);
    wait_for_greeting(port.context("the command did not print the example's URL")?)?;
    eprintln!("the example responded after {} s", started.elapsed().as_secs());
    let exit = up.interrupt()?;
    ensure!(matches!(exit.code(), Some(0 | 130)), "Ctrl-C ended the command with {exit}");
    let after = status();
    ensure!(after == before, "the command changed the clone:\n{after}");
    Ok(CheckOutcome::Passed)
}

fn command(root: &Path, subcommand: &str) -> anyhow::Result<Command> {
    let readme = fs::read_to_string(root.join("README.md")).context("failed to read README.md")?;
    let args = cargo_args(&readme, subcommand).with_context(|| {
        format!("the first code block of README.md has no `cargo {subcommand}`")
    })?;
    eprintln!("cargo {args}");
    let mut command = cargo::command();
    command.args(args.split_whitespace()).current_dir(root);
    Ok(command)
}

/// Finds `cargo SUBCOMMAND ...` in the first code block, and returns the text after `cargo`.
fn cargo_args<'a>(readme: &'a str, subcommand: &str) -> Option<&'a str> {
    let lines = readme.split("```").nth(1)?.lines();
    let commands = lines.filter_map(|line| line.strip_prefix("cargo ")?.split(" #").next());
    commands.map(str::trim).find(|args| args.split(' ').next() == Some(subcommand))
}

/// Copies `output` to stderr, and sends the port of the example's URL when it appears.
fn forward_output(output: PipeReader) -> Receiver<u16> {
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            eprintln!("{line}");
            if let Some(port) = example_port(&line) {
                // Only the first URL is needed.
                let _ = sender.try_send(port);
            }
        }
    });
    receiver
}

fn example_port(line: &str) -> Option<u16> {
    let (_, rest) = line.split_once(&format!("{EXAMPLE_HOST}:"))?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn wait_for_greeting(port: u16) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let response = get(port).unwrap_or_else(|error| error.to_string());
        if response.contains("Hello from api-") {
            return Ok(());
        }
        ensure!(started.elapsed() < RESPONSE_TIMEOUT, "the example sent no greeting: {response}");
        thread::sleep(Duration::from_millis(100));
    }
}

fn get(port: u16) -> io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    write!(stream, "GET / HTTP/1.1\r\nHost: {EXAMPLE_HOST}:{port}\r\nConnection: close\r\n\r\n")?;
    io::read_to_string(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readmes_start_with_run_and_test_commands() {
        for name in ["README.md", "README.zh-CN.md"] {
            let readme = fs::read_to_string(synod_manual::repository().join(name)).unwrap();
            assert_eq!(cargo_args(&readme, "run"), Some("run -- up examples/hello"));
            assert_eq!(cargo_args(&readme, "test"), Some("test --workspace"));
            assert_eq!(cargo_args(&readme, "install"), None);
        }
    }

    #[test]
    fn parses_port_from_example_url_only() {
        assert_eq!(example_port("ready  http://hello.localhost:4321/"), Some(4321));
        assert_eq!(example_port("console: http://synod.localhost:1234/"), None);
    }
}
